"""Sticky sessions over real sockets: the choice of the server, and what server and client see."""

import asyncio
import contextlib
import http.cookies
import math
import socket
from dataclasses import replace

import pytest

from gslb.balancer.sessions.session import Session, seal, tag
from gslb.balancer.sessions.stickiness import hashed
from gslb.model import Redirect, Route, ServerFlags, State, Status, Sticky, Timeouts, World
from tests.integration.balancer.proxy.sticky_sessions import SECRET, heard, plan, sending
from tests.support.clocks.async_wait import until
from tests.support.proxy.proxy_harness import Backend, parsed, plan_of, pool_of, talk

pytestmark = pytest.mark.quick_clock

GET = b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n%b\r\n"


async def ask(port: int, fields: bytes = b""):
    """The cookies that a response sets."""
    reply = parsed(await talk(port, GET % fields))
    assert reply.status == 200
    lines = map(http.cookies.SimpleCookie, reply.msg.get_all("Set-Cookie") or ())
    return {name: morsel.value for line in lines for name, morsel in line.items()}


async def test_a_cookie_keeps_a_client_on_its_server(start, backend):
    backends = [await backend() for _ in range(3)]
    running = await start(plan(backends))
    cookies = await ask(running.port)
    first = heard(backends)
    for _ in range(5):
        assert await ask(running.port, sending(cookies | {"a": "b"})) == {}
    assert heard(backends) == [6 * count for count in first]
    head = next(server for server in backends if server.heads).heads[-1]
    assert b"\r\nCookie: a=b\r\n" in head
    assert b"gslb=" not in head


async def test_clients_without_a_cookie_are_distributed(start, backend):
    backends = [await backend() for _ in range(3)]
    running = await start(plan(backends))
    for _ in range(6):
        await ask(running.port)
    assert heard(backends) == [2, 2, 2]


async def test_a_response_keeps_the_servers_own_cookies(start, backend):
    reply = b"HTTP/1.1 200 OK\r\nSet-Cookie: mine=1\r\nContent-Length: 2\r\n\r\nok"
    running = await start(plan([await backend(reply=reply)]))
    answer = parsed(await talk(running.port, GET % b""))
    assert answer.whole == b"ok"
    server_cookie, proxy_cookie = answer.msg.get_all("Set-Cookie")
    assert server_cookie == "mine=1"
    assert proxy_cookie.startswith("gslb=")
    assert proxy_cookie.endswith("; Path=/; Max-Age=3600; HttpOnly; SameSite=Lax")


async def test_a_session_begins_at_the_server_that_answers(start, backend, refusing_port):
    good = await backend()
    running = await start(plan([refusing_port, good]))
    cookies = [await ask(running.port) for _ in range(2)]
    failed = running.count("gslb_http_retries_total", pool="web")
    for cookie in cookies:
        await ask(running.port, sending(cookie))
    assert running.count("gslb_http_retries_total", pool="web") == failed >= 1


async def test_a_draining_server_keeps_its_sessions_and_a_lost_one_moves_them_once(start, backend):
    backends = [await backend() for _ in range(4)]
    served = plan(backends)
    running = await start(served)
    cookies = await ask(running.port)
    home = heard(backends).index(1)
    running.proxy.swap(World(served, Status(servers={f"web/web-{home + 1}": State.DRAINING})))
    assert await ask(running.port, sending(cookies)) == {}
    assert heard(backends)[home] == 2
    running.proxy.swap(World(served, Status(servers={f"web/web-{home + 1}": State.DOWN})))
    moved = await ask(running.port, sending(cookies))
    assert moved
    before = heard(backends)
    assert before[home] == 2
    again = await start(served, Status(servers={f"web/web-{home + 1}": State.DOWN}))  # another node
    assert await ask(again.port, sending(cookies)) != {}
    assert await ask(again.port, sending(moved)) == {}
    after = heard(backends)
    assert [now - then for now, then in zip(after, before, strict=True)].count(2) == 1


@pytest.mark.parametrize("failback_s", [0.0, math.inf])
async def test_failback(failback_s, start, backend):
    backends = [await backend() for _ in range(2)]
    served = plan(backends, failback_s=failback_s)
    running = await start(served)
    cookies = await ask(running.port)
    home = heard(backends).index(1)
    running.proxy.swap(World(served, Status(servers={f"web/web-{home + 1}": State.DOWN})))
    cookies = await ask(running.port, sending(cookies))
    running.proxy.swap(World(served, Status()))
    new_cookies = await ask(running.port, sending(cookies))
    assert (heard(backends)[home] == 2) is (failback_s == 0.0) is bool(new_cookies)


async def test_a_cookie_of_another_region_moves_the_session(start, backend):
    first = await start(plan([await backend()]))
    second = await start(plan([await backend()], region="us-east"))
    cookies = await ask(first.port)
    moved = await ask(second.port, sending(cookies))
    assert moved
    assert await ask(second.port, sending(moved)) == {}


@pytest.mark.parametrize(
    ("by", "fields"),
    [
        ("header:X-User", b"X-User: ann\r\n"),
        ("cookie:sid", b"Cookie: sid=7\r\n"),
        ("client_ip", b""),
    ],
)
async def test_a_key_keeps_to_its_server_and_sets_no_cookie(by, fields, start, backend):
    backends = [await backend() for _ in range(3)]
    running = await start(plan(backends, by=by))
    for _ in range(6):
        assert await ask(running.port, fields) == {}
    assert sorted(heard(backends)) == [0, 0, 6]


async def test_a_servers_own_cookie_is_learned(start, backend):
    replies = [
        b"HTTP/1.1 200 OK\r\nSet-Cookie: SID=s%d; Path=/\r\nContent-Length: 0\r\n\r\n" % i
        for i in range(3)
    ]
    backends = [await backend(reply=reply) for reply in replies]
    served = plan(backends, by="learned:SID")
    running = await start(served)
    cookies = await ask(running.port)
    home = heard(backends).index(1)
    assert cookies["SID"] == f"s{home}"
    for _ in range(4):
        await ask(running.port, sending(cookies))
    assert heard(backends)[home] == 5
    restarted = await start(served)  # its table is empty
    for _ in range(4):
        await ask(restarted.port, sending(cookies))
    assert heard(backends)[home] == 9
    # servers don't see ours
    assert f"\r\nCookie: SID=s{home}\r\n".encode() in backends[home].heads[-1]


async def test_a_learned_session_without_our_cookie_gets_one_once(start, backend):
    running = await start(plan([await backend()], by="learned:SID"))
    assert await ask(running.port) == await ask(running.port, b"Cookie: SID=unknown\r\n") == {}
    running.proxy.sessions.take("web", [(hashed(b"known"), "web-1")])
    ours = await ask(running.port, b"Cookie: SID=known\r\n")
    assert list(ours) == ["gslb"]
    assert await ask(running.port, sending({"SID": "known", **ours})) == {}


async def test_a_reload_keeps_sessions(start, backend):
    backends = [await backend() for _ in range(3)]
    running = await start(plan(backends, by="client_ip"))
    await ask(running.port)
    more = replace(plan(backends, by="client_ip"), generation=2)
    web = more.balancer.pools["web"]
    heavy = tuple(
        replace(server, weight=1 if heard(backends)[i] else 200)
        for i, server in enumerate(web.servers)
    )
    pools = {"web": replace(web, servers=heavy)}
    running.proxy.swap(World(replace(more, balancer=replace(more.balancer, pools=pools)), Status()))
    await ask(running.port)
    assert sorted(heard(backends)) == [0, 0, 2]


@pytest.mark.parametrize(("by", "fields"), [("cookie", b""), ("header:X-User", b"X-User: ann\r\n")])
@pytest.mark.parametrize("reason", ["it has died", "it is full"])
async def test_while_its_server_cannot_be_used_a_session_has_one_other_server(
    by, fields, reason, start, backend
):
    """Somebody who logs in again there stays logged in, also when the checks find that the first server is down."""
    release = asyncio.Event()

    async def serve(origin, reader, writer):
        while head := await reader.readuntil(b"\r\n\r\n"):
            origin.heads.append(head)
            if b"Wait" in head:
                await release.wait()
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")

    backends = [await backend(serve) for _ in range(5)]
    served = plan_of(
        replace(pool_of(backends, max_connections=1), sticky=Sticky(by=by)), session_secret=SECRET
    )
    running = await start(served)
    fields += sending(cookies) if (cookies := await ask(running.port, fields)) else b""
    home = heard(backends).index(1)
    waiting = (
        asyncio.create_task(ask(running.port, fields + b"Wait: 1\r\n"))
        if reason == "it is full"
        else None
    )
    if waiting is None:
        await backends[home].stop()
    else:
        await until(lambda: heard(backends)[home] == 2)
    for _ in range(6):
        assert await ask(running.port, fields) == {}
    others = [count for at, count in enumerate(heard(backends)) if at != home]
    assert sorted(others) == [0, 0, 0, 6]
    running.proxy.swap(World(served, Status(servers={f"web/web-{home + 1}": State.DOWN})))
    await ask(running.port, fields)
    assert max(heard(backends)) == 7
    release.set()
    if waiting is not None:
        await waiting


async def test_a_session_waits_for_a_server_that_is_slow_to_accept(start, backend):
    """It lives, and another one doesn't know the log-in."""
    with contextlib.ExitStack() as stack:
        full = stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=0))
        # they fill its queue: the kernel drops what comes next, and tries again after 1 s
        for _ in range(3):
            waiting = stack.enter_context(socket.socket())
            waiting.setblocking(False)
            waiting.connect_ex(full.getsockname())
        other = await backend()
        busy = Backend(port=full.getsockname()[1])
        pool = replace(pool_of([busy, other]), sticky=Sticky())
        running = await start(
            plan_of(pool, session_secret=SECRET, timeouts=Timeouts(connect_s=5.0))
        )
        session = Session(
            b"i" * 9, "eu-west", tag(SECRET, "web", "web-1"), running.proxy.runtime.wall_s
        )
        request = asyncio.create_task(
            ask(running.port, sending({"gslb": seal(session, SECRET, "web").decode()}))
        )
        await until(lambda: running.proxy.pools["web"].state.has_trusted(["web-2"]) is False)
        asyncio.get_running_loop().speed = 1.0  # the kernel has the real clock
        busy.server = await asyncio.start_server(busy._serve, sock=full)
        assert await request == {}
        assert heard([busy, other]) == [1, 0]
        await busy.stop()


@pytest.mark.parametrize(
    ("header", "fields", "secure"),
    [
        ("x-forwarded-for", b"X-Forwarded-Proto: https\r\n", True),
        ("x-forwarded-for", b"X-Forwarded-Proto: http\r\n", False),
        # perhaps the client's own
        ("x-forwarded-for", b"Forwarded: for=203.0.113.9;proto=https\r\n", False),
        ("forwarded", b"Forwarded: for=203.0.113.9;proto=https\r\n", True),
        (
            "forwarded",
            b"Forwarded: for=203.0.113.9;proto=https, for=127.0.0.2;proto=http\r\n",
            True,
        ),
        (
            "forwarded",
            b"Forwarded: for=10.9.9.9;proto=https, for=203.0.113.9;proto=http\r\n",
            False,
        ),
        ("x-forwarded-for", b"", False),
    ],
)
async def test_behind_a_proxy_that_ends_tls(header, fields, secure, start, backend):
    """Our cookie is `Secure`, and a redirect keeps the scheme: that of the client, by the field of a trusted proxy."""
    server = await backend()
    served = plan([server])
    routes = (Route(path="/old", action=Redirect("{scheme}://{host}/new")), *served.balancer.routes)
    scheme = b"https" if secure else b"http"
    for trusted in (("127.0.0.0/8",), ()):
        balancer = replace(
            served.balancer, routes=routes, trusted_proxies=trusted, real_ip_header=header
        )
        running = await start(replace(served, balancer=balancer))
        expected = secure and bool(trusted)
        reply = parsed(await talk(running.port, GET % fields))
        assert reply.getheader("Set-Cookie").endswith("; Secure") is expected
        assert (b"X-Forwarded-Proto: " + (scheme if trusted else b"http")) in server.heads[-1]
        moved = parsed(await talk(running.port, (GET % fields).replace(b"GET /", b"GET /old")))
        assert moved.getheader("Location") == ("https" if expected else "http") + "://a/new"


async def test_a_proxy_that_ends_tls_may_send_an_https_target(start, backend):
    served = plan([await backend()])
    request = (GET % b"").replace(b"GET /", b"GET https://a/")
    for trusted, status in ((("127.0.0.1",), 200), ((), 421)):
        running = await start(
            replace(served, balancer=replace(served.balancer, trusted_proxies=trusted))
        )
        assert parsed(await talk(running.port, request)).status == status


async def test_a_session_stays_with_its_server_during_load_shedding(start, backend):
    backends = [await backend() for _ in range(2)]
    running = await start(plan(backends))
    cookies = await ask(running.port)
    flags = {"web/web-1": ServerFlags(is_overloaded=True)}
    running.proxy.swap(World(running.plan, Status(server_flags=flags)))
    refused = parsed(await talk(running.port, GET % sending(cookies)))
    assert refused.getheader("X-Gslb-Error") == "servers_overloaded"
    await ask(running.port)
    assert heard(backends) == [1, 1]
