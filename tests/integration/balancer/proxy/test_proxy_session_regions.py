"""A session lives where it lives: regions forward its requests there, and move it only if that region is lost."""

import asyncio
import json
import math
import ssl
from dataclasses import replace
from functools import partial

import pytest

from gslb.balancer.sessions.session import Session, seal, tag, unseal
from gslb.http.region_hop import RegionHop, sign
from gslb.http.tls.material import TlsSecrets
from gslb.model import RegionStatus, RequestLogRule, State, Status, World
from gslb.model.drills import DrillStep
from tests.integration.balancer.proxy.session_region_plans import (
    ALIAS,
    HOST,
    NAMES,
    SECRET,
    region_plan,
    status,
)
from tests.integration.balancer.proxy.sticky_sessions import Browser, heard, sending
from tests.support.clocks.async_wait import until
from tests.support.clusters.sandbox import free_port
from tests.support.proxy.proxy_harness import fields_of, open_listener, parsed, talk
from tests.support.tls.certificates import Authority

pytestmark = pytest.mark.quick_clock


class Cluster:
    """Two regions with two servers each. Each knows the port of the other one."""

    def __init__(self, start, backend, **options):
        self.start = start
        self.backend = backend
        self.options = options

    async def run(self):
        self.servers = {name: [await self.backend() for _ in range(2)] for name in NAMES[:2]}
        self.nodes = {
            name: await self.start(self.plan(name, {}), status(), free_port()) for name in NAMES[:2]
        }
        self.ports = {name: node.port for name, node in self.nodes.items()}
        for name in self.nodes:
            self.see(name)
        return self

    def plan(self, name, ports):
        return region_plan(name, self.servers[name], ports, **self.options)

    def see(self, name, other=State.UP, **more):
        """What a region knows from now on of the other one."""
        node = self.nodes[name]
        if not hasattr(node, "last"):
            node.last = self.plan(name, self.ports)
        node.proxy.swap(World(node.last, status(other, **more)))

    def heard(self, name):
        return sorted(heard(self.servers[name]))

    def away(self, name, result="forwarded"):
        return self.nodes[name].count("gslb_remote_session_requests_total", result=result)


@pytest.fixture
def cluster(start, backend):
    async def run(**options):
        return await Cluster(start, backend, **options).run()

    return run


async def ask(port, cookies=None, line=b"GET / HTTP/1.1", more=b"", body=b"", host=HOST):
    """The status, and the cookies that a response sets."""
    fields = sending(cookies) if cookies else b""
    data = b"%b\r\nHost: %b\r\nConnection: close\r\n%b%b\r\n%b" % (
        line,
        host.encode(),
        fields,
        more,
        body,
    )
    reply = parsed(await talk(port, data))
    lines = [
        cookie.partition(";")[0].partition("=") for cookie in reply.msg.get_all("Set-Cookie") or ()
    ]
    return reply.status, {name: value for name, _, value in lines}


# Where it lives


async def test_a_request_is_served_where_its_session_lives(cluster):
    both = await cluster()
    _, cookies = await ask(both.ports["eu-west"])
    for _ in range(4):
        assert await ask(both.ports["us-east"], cookies) == (200, {})
    assert (both.heard("eu-west"), both.heard("us-east")) == ([0, 5], [0, 0])
    assert both.away("us-east") == 4
    head = next(server.heads[-1] for server in both.servers["eu-west"] if server.heads)
    assert fields_of(head)["x-forwarded-for"] == "127.0.0.1"
    assert fields_of(head)["x-gslb-via"] == "us-east/www.example.com"
    assert b"gslb" not in head.lower().replace(b"x-gslb-via", b"")


async def test_only_requests_for_services_are_forwarded(cluster):
    """The other region may not know another host, or serve something else for it."""
    both = await cluster()
    _, cookies = await ask(both.ports["eu-west"])
    port = both.ports["us-east"]
    assert (await ask(port, cookies, host="intranet.example.org"))[1]
    assert both.heard("us-east") == [0, 1]
    assert both.away("us-east", "unknown_host") == 1
    # and this region's own, after a redirect
    for host, shown in {ALIAS: ALIAS, f"127.0.0.1:{port}": ALIAS}.items():
        assert await ask(port, cookies, host=host) == (200, {})
        assert (
            fields_of(next(server.heads[-1] for server in both.servers["eu-west"] if server.heads))[
                "host"
            ]
            == shown
        )


async def test_the_access_log_names_the_region(cluster, tmp_path):
    both = await cluster()
    file = tmp_path / "access.log"
    both.nodes["us-east"].last = replace(
        both.plan("us-east", both.ports), access_log=RequestLogRule(str(file), "json", 1.0)
    )
    both.see("us-east")
    _, cookies = await ask(both.ports["eu-west"])
    await ask(both.ports["us-east"], cookies)
    await until(lambda: file.exists() and file.read_bytes().endswith(b"\n"))
    assert (
        json.loads(file.read_text()).items()
        >= {"pool": "@sessions", "server": "eu-west", "status": 200}.items()
    )


async def test_a_body_is_forwarded_too(cluster):
    both = await cluster()
    _, cookies = await ask(both.ports["eu-west"])
    result = await ask(
        both.ports["us-east"], cookies, b"POST /buy HTTP/1.1", b"Content-Length: 5\r\n", b"hello"
    )
    assert result == (200, {})
    assert b"hello" in [body for server in both.servers["eu-west"] for body in server.bodies]


async def test_a_websocket_is_forwarded_too(cluster):
    async def chat(origin, reader, writer):
        while b"Upgrade: websocket" not in await reader.readuntil(b"\r\n\r\n"):
            writer.write(origin.reply)
        writer.write(
            b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
        )
        writer.write((await reader.readline()).upper())

    both = await cluster()
    for server in both.servers["eu-west"]:
        server.handler = chat
    _, cookies = await ask(both.ports["eu-west"])
    reader, writer = await asyncio.open_connection("127.0.0.1", both.ports["us-east"])
    writer.write(
        b"GET /ws HTTP/1.1\r\nHost: www.example.com\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
    )
    writer.write(sending(cookies) + b"\r\nhello\n")
    assert b" 101 " in await reader.readline()
    assert (await reader.read()).endswith(b"HELLO\n")
    writer.close()


def pass_time(node, seconds):
    """The clock of a node shows a later time, and stops."""
    runtime = node.proxy.runtime
    then = node.proxy.runtime.wall_s + seconds
    runtime.wall_s = then
    runtime.wall_clock = lambda: then


async def test_the_cookie_that_its_region_renews_reaches_the_client(cluster):
    both = await cluster(ttl_s=100.0)
    _, cookies = await ask(both.ports["eu-west"])
    pass_time(both.nodes["eu-west"], 80)
    _, renewed = await ask(both.ports["us-east"], cookies)
    assert renewed.keys() == cookies.keys()
    assert renewed != cookies
    assert await ask(both.ports["us-east"], renewed) == (200, {})
    assert both.heard("us-east") == [0, 0]


async def test_learned_session_is_forwarded_to_its_region(cluster):
    both = await cluster(by="learned:SID")
    for server in both.servers["eu-west"]:
        server.reply = b"HTTP/1.1 200 OK\r\nSet-Cookie: SID=7\r\nContent-Length: 0\r\n\r\n"
    _, cookies = await ask(both.ports["eu-west"])
    assert set(cookies) == {"SID", "gslb"}
    for server in both.servers["eu-west"]:
        server.reply = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
    assert await ask(both.ports["us-east"], cookies) == (200, {})
    assert (both.heard("eu-west"), both.heard("us-east")) == ([0, 2], [0, 0])


async def test_a_draining_region_keeps_its_sessions(cluster):
    both = await cluster()
    _, cookies = await ask(both.ports["eu-west"])
    both.see("us-east", State.DRAINING)
    both.see("eu-west", draining=True)
    assert await ask(both.ports["us-east"], cookies) == (200, {})
    assert both.heard("us-east") == [0, 0]


async def test_a_draining_region_sends_requests_to_their_sessions_not_to_the_nearest_region(
    cluster,
):
    both = await cluster()
    nearest = await both.backend()
    node = both.nodes["eu-west"]
    node.last = both.plan("eu-west", {"us-east": nearest.port, "ap-south": both.ports["us-east"]})
    both.see("eu-west", draining=True)
    session = Session(b"i" * 9, "ap-south", tag(SECRET, "web", "web-1"), node.proxy.runtime.wall_s)
    cookies = {"gslb": seal(session, SECRET, "web").decode()}
    assert (await ask(node.port, cookies))[0] == 200
    assert (both.heard("us-east"), nearest.connections) == ([0, 1], 0)
    regions = {"us-east": RegionStatus(State.UP), "ap-south": RegionStatus(State.DOWN)}
    node.proxy.swap(World(node.last, Status(draining=True, regions=regions)))
    assert (await ask(node.port, cookies))[0] == 200
    assert (both.heard("eu-west"), nearest.connections) == ([0, 0], 1), (
        "it is lost: the nearest region takes it"
    )


async def test_without_forward_the_session_moves(cluster):
    both = await cluster(forward=False)
    _, cookies = await ask(both.ports["eu-west"])
    _, moved = await ask(both.ports["us-east"], cookies)
    assert moved.keys() == cookies.keys()
    assert both.heard("us-east") == [0, 1]


# Lost regions, and back


@pytest.mark.parametrize("failback_s", [0.0, 600.0, math.inf])
async def test_a_lost_regions_session_moves_once_and_returns_by_failback(cluster, failback_s):
    both = await cluster(failback_s=failback_s)
    _, cookies = await ask(both.ports["eu-west"])
    both.see("us-east", State.DOWN)
    _, cookies = await ask(both.ports["us-east"], cookies)
    assert cookies
    assert await ask(both.ports["us-east"], cookies) == (200, {}), "it has moved once"
    assert both.heard("us-east") == [0, 2]
    both.see("us-east")  # eu-west is back
    _, new_cookies = await ask(both.ports["us-east"], cookies)
    assert bool(new_cookies) is (failback_s == 0.0), "it returned to where it began"
    cookies |= new_cookies
    assert await ask(both.ports["eu-west"], cookies) == (200, {}), "by this region it is the same"
    assert both.heard("us-east") == ([0, 2] if new_cookies else [0, 4])
    if failback_s == 600.0:
        for node in both.nodes.values():
            pass_time(node, 601)
        assert (await ask(both.ports["us-east"], cookies))[1]
        assert both.heard("us-east") == [0, 4]


async def test_an_unreachable_region_gets_its_session_back(cluster):
    """Until health has judged the region, a request of its sessions is served here, and they stay."""
    both = await cluster()
    _, cookies = await ask(both.ports["eu-west"])
    both.nodes["eu-west"].listener.close()
    for connection in tuple(both.nodes["eu-west"].proxy.connections):
        connection.transport.abort()
    post = b"POST /buy HTTP/1.1", b"Content-Length: 5\r\n", b"hello"
    assert await ask(both.ports["us-east"], cookies, *post) == (200, {})
    assert await ask(both.ports["us-east"], cookies) == (200, {})
    assert both.heard("us-east") == [0, 2], "both on one server"
    assert (both.away("us-east", "failed"), both.away("us-east", "busy")) == (1, 1)
    both.see("us-east", State.DOWN)
    _, moved = await ask(both.ports["us-east"], cookies)
    assert moved
    assert both.heard("us-east") == [0, 3], "it moves to the same server"


async def test_an_unreachable_region_loses_its_session_if_health_checks_cannot_decide(cluster):
    """Of two regions without a store, neither can tell the loss of the other from its own isolation."""
    both = await cluster()
    _, cookies = await ask(both.ports["eu-west"])
    both.nodes["eu-west"].listener.close()
    both.see("us-east", stale=True)
    assert await ask(both.ports["us-east"], cookies) == (200, {})
    assert (await ask(both.ports["us-east"], cookies))[1]
    assert both.heard("us-east") == [0, 2]


async def test_a_region_that_is_far_away_is_not_avoided_at_the_first_contact(cluster, monkeypatch):
    """Over TLS, a new connection from Europe to Australia takes a second."""
    both = await cluster()
    _, cookies = await ask(both.ports["eu-west"])
    node = both.nodes["us-east"]
    both.see("us-east")
    connect = node.proxy.connector._open

    async def connect_far(*args):
        await asyncio.sleep(0.9)
        await connect(*args)

    async def later(wait_s):
        await asyncio.sleep(wait_s)
        return await ask(node.port, cookies)

    monkeypatch.setattr(node.proxy.connector, "_open", connect_far)
    assert await asyncio.gather(*(later(0.3 * i) for i in range(4))) == [(200, {})] * 4
    assert both.heard("eu-west") == [0, 5]


async def test_a_region_without_servers_leaves_its_requests_to_the_one_that_has_forwarded_them(
    cluster,
):
    """Until its own state is known there."""
    both = await cluster()
    _, cookies = await ask(both.ports["eu-west"])
    both.see("eu-west", servers={"web/web-1": State.DOWN, "web/web-2": State.DOWN})
    post = b"POST /buy HTTP/1.1", b"Content-Length: 5\r\n", b"hello"
    assert await ask(both.ports["us-east"], cookies, *post) == (200, {})
    assert await ask(both.ports["us-east"], cookies) == (200, {})
    assert (both.away("us-east"), both.away("us-east", "failed"), both.heard("us-east")) == (
        2,
        2,
        [0, 2],
    )


async def test_a_session_stays_while_its_servers_cannot_be_reached_for_a_moment(cluster):
    """Another region serves its requests, and it moves only once the checks say that its servers are down."""
    both = await cluster()
    _, cookies = await ask(both.ports["eu-west"])
    servers = both.servers["eu-west"]
    for server in servers:
        await server.stop()
    post = b"POST /buy HTTP/1.1", b"Content-Length: 5\r\n", b"hello"
    assert await ask(both.ports["eu-west"], cookies, *post) == (200, {})
    assert await ask(both.ports["eu-west"], cookies) == (200, {})
    assert both.heard("us-east") == [0, 2], "both on one server"
    both.see("eu-west", servers={"web/web-1": State.DOWN, "web/web-2": State.DOWN})
    _, moved = await ask(both.ports["eu-west"], cookies)
    assert moved
    assert both.heard("us-east") == [0, 3], "it moves to the same server"
    both.see("eu-west")
    for server in servers:
        await server.start(server.port)
    assert await ask(both.ports["eu-west"], cookies) == (200, {})
    assert both.heard("eu-west") == [0, 2]


# Never in clear


async def test_a_request_that_came_by_tls_is_not_forwarded_in_clear(cluster):
    both = await cluster()
    node = both.nodes["us-east"]
    _, cookies = await ask(both.ports["eu-west"])
    secure = await asyncio.get_running_loop().create_server(
        partial(node.proxy.protocol, b"https"), "127.0.0.1", 0
    )
    _, moved = await ask(secure.sockets[0].getsockname()[1], cookies)
    assert moved
    assert (both.away("us-east", "no_tls"), both.heard("us-east")) == (1, [0, 1])
    balancer = replace(node.last.balancer, trusted_proxies=("127.0.0.0/8",))
    node.last = replace(node.last, balancer=balancer)
    both.see("us-east")
    assert (await ask(node.port, cookies, more=b"X-Forwarded-Proto: https\r\n"))[1], (
        "TLS ends at the proxy before us"
    )
    assert both.away("us-east", "no_tls") == 2
    assert (await ask(node.port, cookies, more=b"X-Forwarded-Proto: http\r\n")) == (200, {})
    secure.close()


async def test_over_tls_a_request_reaches_its_region_by_tls(cluster, tmp_path):
    both = await cluster()
    authority = Authority(tmp_path)
    issued = authority.issue("127.0.0.1")
    here = both.nodes["us-east"]
    there = both.nodes["eu-west"].proxy
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(issued.certificate, issued.key)
    serve = asyncio.get_running_loop().create_server
    other = await open_listener(there.protocol, context)
    secure = await serve(partial(here.proxy.protocol, b"https"), "127.0.0.1", 0)
    ports = {"eu-west": other.sockets[0].getsockname()[1]}
    here.last = region_plan(
        "us-east", both.servers["us-east"], ports, scheme="https", ca=str(authority.file)
    )
    both.see("us-east")
    here.proxy.certify(TlsSecrets(authorities={str(authority.file): authority.file.read_bytes()}))
    _, cookies = await ask(both.ports["eu-west"])
    assert await ask(secure.sockets[0].getsockname()[1], cookies) == (200, {})
    assert both.heard("us-east") == [0, 0]
    head = next(server.heads[-1] for server in both.servers["eu-west"] if server.heads)
    assert fields_of(head)["x-forwarded-proto"] == "https"
    for listener in (other, secure):
        listener.close()


async def test_a_cookie_is_secure_if_the_client_uses_tls_and_not_if_only_the_regions_do(cluster):
    both = await cluster()
    node = both.nodes["us-east"].proxy
    secure = await asyncio.get_running_loop().create_server(
        partial(node.protocol, b"https"), "127.0.0.1", 0
    )
    request = b"GET / HTTP/1.1\r\nHost: www.example.com\r\nConnection: close\r\n\r\n"
    for scheme in (b"http", b"https"):
        hop = sign(
            request, "eu-west", RegionHop(b"203.0.113.9", scheme), SECRET, node.runtime.wall_s
        )
        for port in (both.ports["us-east"], secure.sockets[0].getsockname()[1]):
            reply = parsed(await talk(port, hop))
            assert ("Secure" in reply.headers["Set-Cookie"]) is (scheme == b"https")
    secure.close()


@pytest.mark.parametrize(
    ("percents", "sender", "regions", "is_marked"),
    [
        pytest.param((0, 10), "eu-west", NAMES, True, id="forwarded"),
        pytest.param((0, 10, 0), "eu-west", NAMES, True, id="as it stops"),
        pytest.param((0,), "eu-west", NAMES, False, id="baseline"),
        pytest.param((0, 10), "ap-south", NAMES, False, id="another sender"),
        pytest.param((0, 10), "eu-west", NAMES[1:], False, id="not drilled"),
    ],
)
async def test_a_drill_marks_only_its_own_sessions(
    start, backend, percents, sender, regions, is_marked
):
    plan = region_plan("us-east", [await backend()], {})
    service = replace(plan.services[HOST], regions=tuple(plan.regions[one] for one in regions))
    plan = replace(plan, services={HOST: service})
    node = await start(plan, status())
    for percent in percents:
        node.proxy.swap(World(plan, status(drill=DrillStep("1" * 16, "eu-west", percent))))
    request = b"GET / HTTP/1.1\r\nHost: www.example.com\r\nConnection: close\r\n\r\n"
    client = RegionHop(b"203.0.113.9", b"http", keeps_session=True)
    reply = await talk(node.port, sign(request, sender, client, SECRET, node.proxy.runtime.wall_s))
    cookie = parsed(reply).headers["Set-Cookie"].partition(";")[0].partition("=")[2]
    assert unseal(cookie.encode(), SECRET, "web").is_from_drill is is_marked


# Limits


async def test_while_its_region_cannot_be_reached_requests_are_served_here(cluster):
    both = await cluster()
    _, cookies = await ask(both.ports["eu-west"])
    regions = both.nodes["us-east"].proxy.failover.pools["@sessions"].state
    regions.suspect("eu-west", math.inf)
    assert await ask(both.ports["us-east"], cookies) == (200, {})
    assert (both.heard("us-east"), both.away("us-east", "busy")) == ([0, 1], 1)
    regions.trust("eu-west")
    assert await ask(both.ports["us-east"], cookies) == (200, {})
    assert both.heard("eu-west") == [0, 2]


async def test_open_connection_returns_to_session_region_once_it_is_reachable_again(cluster):
    both = await cluster()
    _, cookies = await ask(both.ports["eu-west"])
    pool = both.nodes["us-east"].proxy.failover.pools["@sessions"]
    pool.state.suspect("eu-west", math.inf)
    browser = await Browser().open(both.ports["us-east"])
    assert await browser.ask(cookies, 3) == {}
    pool.state.trust("eu-west")
    assert await browser.ask(cookies, 3) == {}
    assert (both.heard("us-east"), both.heard("eu-west")) == ([0, 3], [0, 4])
    browser.close()


async def test_errors_of_servers_are_no_reason_to_avoid_their_region(cluster):
    both = await cluster()
    _, cookies = await ask(both.ports["eu-west"])
    for server in both.servers["eu-west"]:
        server.reply = b"HTTP/1.1 500 Oops\r\nContent-Length: 0\r\n\r\n"
    assert [(await ask(both.ports["us-east"], cookies))[0] for _ in range(7)] == [500] * 7


async def test_lost_requests_are_no_reason_to_avoid_a_region(cluster):
    async def lose(origin, reader, writer):
        del origin, writer
        await reader.readuntil(b"\r\n\r\n")

    both = await cluster()
    _, cookies = await ask(both.ports["eu-west"])
    there = await both.backend(lose)
    node = both.nodes["us-east"]
    node.last = both.plan("us-east", {"eu-west": there.port})
    both.see("us-east")
    post = b"POST / HTTP/1.1", b"Content-Length: 0\r\n"
    assert [(await ask(node.port, cookies, *post))[0] for _ in range(7)] == [502] * 7
    assert there.connections == 7


async def test_a_safe_request_that_its_region_loses_is_repeated_here(cluster):
    async def lose(origin, reader, writer):
        del origin, writer
        await reader.readuntil(b"\r\n\r\n")

    both = await cluster()
    _, cookies = await ask(both.ports["eu-west"])
    node = both.nodes["us-east"]
    node.last = both.plan("us-east", {"eu-west": (await both.backend(lose)).port})
    both.see("us-east")
    assert await ask(node.port, cookies) == (200, {})
    assert both.heard("us-east") == [0, 1]


# Bad input


async def test_two_regions_that_each_send_a_session_to_the_other_make_no_loop(cluster):
    """A third region's address leads each of them to the other."""
    both = await cluster()
    for name, other in (NAMES[:2], NAMES[1::-1]):
        both.nodes[name].last = both.plan(name, {"ap-south": both.ports[other]})
        both.see(name)
    now = both.nodes["us-east"].proxy.runtime.wall_s
    there = seal(
        Session(b"i" * 9, "ap-south", tag(SECRET, "web", "web-1"), now), SECRET, "web"
    ).decode()
    code, moved = await ask(both.ports["eu-west"], {"gslb": there})
    assert (code, set(moved)) == (200, {"gslb"})
    assert (both.heard("eu-west"), both.heard("us-east")) == ([0, 0], [0, 1])
    assert [both.away(name) for name in NAMES[:2]] == [1, 0]


@pytest.mark.parametrize("region", ["gone", "eu-west\r\n", ""])
async def test_a_session_that_names_no_region_of_the_service_moves_here(cluster, region):
    both = await cluster()
    session = Session(
        b"i" * 9, region, tag(SECRET, "web", "web-1"), both.nodes["us-east"].proxy.runtime.wall_s
    )
    _, moved = await ask(both.ports["us-east"], {"gslb": seal(session, SECRET, "web").decode()})
    assert moved
    assert both.heard("us-east") == [0, 1]


async def test_forged_foreign_and_expired_cookies_are_not_forwarded(cluster):
    both = await cluster(ttl_s=100.0)
    now = both.nodes["us-east"].proxy.runtime.wall_s
    session = Session(b"i" * 9, "eu-west", tag(SECRET, "web", "web-1"), now)
    good = seal(session, SECRET, "web").decode()
    bad = [
        good[:-1] + ("A" if good[-1] != "A" else "B") if len(good) % 4 == 0 else good[:-2] + "AA",
        seal(session, b"another cluster's secret", "web").decode(),
        seal(session, SECRET, "another pool").decode(),
        seal(replace(session, issued=now - 101), SECRET, "web").decode(),
    ]
    for value in bad:
        status_, begun = await ask(both.ports["us-east"], {"gslb": value})
        assert (status_, set(begun)) == (200, {"gslb"})
    assert both.heard("eu-west") == [0, 0]
    assert await ask(both.ports["us-east"], {"gslb": good}) == (200, {})
    assert both.heard("eu-west") == [0, 1]


# Drains


@pytest.mark.parametrize(("share", "heard_by"), [(1.0, "eu-west"), (0.0, "us-east")])
async def test_a_session_stays_in_a_region_that_drains_until_it_has_to_leave(
    cluster, share, heard_by
):
    both = await cluster()
    _, cookies = await ask(both.ports["eu-west"])
    both.see("eu-west", draining=True, session_share=share)
    drains = {
        "eu-west": RegionStatus(State.DRAINING, session_share=share),
        "us-east": RegionStatus(State.UP),
    }
    here = both.nodes["us-east"]
    here.proxy.swap(World(here.last, Status(regions=drains)))
    before = sum(both.heard(heard_by))
    for name in ("eu-west", "us-east", "us-east"):
        status_, new = await ask(both.ports[name], cookies)
        cookies |= new
        assert status_ == 200
    assert sum(both.heard(heard_by)) == before + 3


async def test_a_region_that_drains_forwards_requests_to_the_region_of_their_session(cluster):
    both = await cluster()
    _, cookies = await ask(both.ports["us-east"])
    both.see("eu-west", draining=True)
    assert await ask(both.ports["eu-west"], cookies) == (200, {})
    assert both.away("eu-west") == 1
    both.see("eu-west", State.DOWN, draining=True)
    assert (await ask(both.ports["eu-west"], cookies))[0] == 200
    assert sum(both.heard("eu-west")) == 1, "nobody else can serve it"
