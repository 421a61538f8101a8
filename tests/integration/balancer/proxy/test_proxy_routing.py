"""Rules of routes over real sockets: conditions, splits, fixed responses, rewrites, mirrors."""

import asyncio
from dataclasses import replace

import pytest

from gslb.balancer.proxy.bodies import mirror
from gslb.model import (
    Condition,
    HeadEdits,
    Mirror,
    Redirect,
    Respond,
    Retries,
    Rewrite,
    Route,
    Split,
    State,
    Status,
    Sticky,
    World,
)
from tests.support.clocks.async_wait import until
from tests.support.proxy.proxy_harness import (
    fields_of,
    one_response,
    parsed,
    plan_of,
    pool_of,
    read_head,
    talk,
)


def get(
    path: str = "/", fields: str = "", method: str = "GET", host: str = "www.example.com"
) -> bytes:
    return f"{method} {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n{fields}\r\n".encode()


def lines(backend) -> list[str]:
    return [head.decode("latin-1").split("\r\n")[0] for head in backend.heads]


async def test_conditions_choose_the_route(start, backend):
    beta, posts, web = [await backend() for _ in range(3)]
    routes = (
        Route("beta", path="/app/*", conditions=(Condition("header", "x-beta", "exact", "1"),)),
        Route("posts", pattern="/app/[a-z]+", methods=("POST",)),
        Route("web", ("*.example.com",), "/app/**/x"),
        Route("web", ("*.example.com",)),
    )
    pools = pool_of([beta], "beta"), pool_of([posts], "posts"), pool_of([web], "web")
    running = await start(plan_of(*pools, routes=routes))
    assert parsed(await talk(running.port, get("/app/a", "X-Beta: 1\r\n"))).status == 200
    assert (
        parsed(await talk(running.port, get("/app/a", "Content-Length: 0\r\n", "POST"))).status
        == 200
    )
    assert parsed(await talk(running.port, get("/app/a", "X-Beta: 2\r\n"))).status == 200
    assert [len(server.heads) for server in (beta, posts, web)] == [1, 1, 1]
    missing = parsed(await talk(running.port, get("/app/a", host="example.org")))
    assert (missing.status, missing.getheader("X-Gslb-Error")) == (404, "no_route")


async def test_a_split_skips_a_pool_without_servers(start, backend):
    stable = await backend()
    canary = await backend()
    plan = plan_of(
        pool_of([stable], "stable"),
        pool_of([canary], "canary"),
        routes=(Route(action=Split((("stable", 3), ("canary", 1)))),),
    )
    running = await start(plan)
    for _ in range(8):
        await talk(running.port, get())
    assert (len(stable.heads), len(canary.heads)) == (6, 2)
    running.proxy.swap(World(plan, Status(servers={"canary/canary-1": State.DOWN})))
    for _ in range(4):
        assert parsed(await talk(running.port, get())).status == 200
    assert (len(stable.heads), len(canary.heads)) == (10, 2)
    assert running.count("gslb_http_requests_total", pool="canary", code="2xx") == 2


async def test_a_split_by_a_key_keeps_a_client_on_its_pool(start, backend):
    first = await backend()
    second = await backend()
    split = Split((("one", 1), ("two", 1)), "cookie:user")
    running = await start(
        plan_of(pool_of([first], "one"), pool_of([second], "two"), routes=(Route(action=split),))
    )
    for user in range(12):
        before = len(first.heads), len(second.heads)
        for _ in range(3):
            await talk(running.port, get(fields=f"Cookie: a=b; user=u{user}\r\n"))
        assert sorted((len(first.heads) - before[0], len(second.heads) - before[1])) == [0, 3]
    assert first.heads
    assert second.heads


@pytest.mark.parametrize(("method", "status"), [("GET", 308), ("HEAD", 308), ("POST", 308)])
async def test_a_redirect_needs_no_server(method, status, start, backend):
    server = await backend()
    routes = (
        Route(
            hosts=("www.example.com",),
            path="/old/*",
            action=Redirect("https://{host}{path}?{query}", 308, "/new/"),
        ),
        Route("web"),
    )
    running = await start(plan_of(pool_of([server]), routes=routes))
    fields = "Content-Length: 0\r\n" if method == "POST" else ""
    answer = parsed(await talk(running.port, get("/old/a?b=c", fields, method)), method)
    assert (answer.status, answer.getheader("Location")) == (
        status,
        "https://www.example.com/new/a?b=c",
    )
    assert answer.whole == b""
    assert answer.getheader("X-Request-Id")
    assert server.connections == 0
    assert running.count("gslb_http_refused_total", code=str(status)) == 1 or status == 308


async def test_fixed_responses_keep_the_connection(start, backend):
    routes = (
        Route(path="/teapot", action=Respond(418, b"short", fields=(("X-A", "1"),))),
        Route("web"),
    )
    running = await start(plan_of(pool_of([await backend()]), routes=routes))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    for _ in range(3):
        writer.write(b"GET /teapot HTTP/1.1\r\nHost: a\r\n\r\nGET / HTTP/1.1\r\nHost: a\r\n\r\n")
        status, fields, body = await one_response(reader)
        assert (status, fields["x-a"], body) == (418, "1", b"short")
        assert (await one_response(reader))[::2] == (200, b"ok")
    writer.close()


async def test_a_body_after_a_fixed_response_is_no_request(start, backend):
    server = await backend()
    running = await start(plan_of(pool_of([server]), routes=(Route(action=Respond(200, b"x")),)))
    smuggled = get("/smuggled")
    reply = await talk(
        running.port, b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 999\r\n\r\n" + smuggled
    )
    assert reply.count(b"HTTP/1.1 ") == 1
    assert parsed(reply).getheader("Connection") == "close"


@pytest.mark.parametrize("plain", [True, False])
async def test_rewrites_and_edits_reach_the_server_and_the_client(plain, start, backend):
    server = await backend(
        reply=b"HTTP/1.1 200 OK\r\nDate: Thu, 01 Jan 1970 00:00:00 GMT\r\nServer: secret\r\nContent-Length: 2\r\n\r\nok"
    )
    route = Route(
        "web",
        path="/old/*",
        rewrite=Rewrite("/new/"),
        forward_host="app.internal:8080",
        request_fields=HeadEdits(set=(("X-Team", "blue"),), remove=("X-Secret",)),
        response_fields=HeadEdits(add=(("X-Frame-Options", "DENY"),), remove=("server",)),
    )
    running = await start(plan_of(pool_of([server]), routes=(route,)))
    fields = "X-Secret: 1\r\nX-Team: red\r\n" + ("" if plain else "TE: trailers\r\n")
    answer = parsed(await talk(running.port, get("/old/a?b=c", fields)))
    assert (answer.status, answer.whole) == (200, b"ok")
    assert (answer.getheader("X-Frame-Options"), answer.getheader("Server")) == ("DENY", None)
    assert lines(server) == ["GET /new/a?b=c HTTP/1.1"]
    sent = fields_of(server.heads[0])
    assert (sent["host"], sent["x-team"], "x-secret" in sent) == (
        "app.internal:8080",
        "blue",
        False,
    )
    assert sent["x-forwarded-host"] == "www.example.com"


async def test_edits_apply_to_every_response_of_their_route_only(start, backend):
    server = await backend()
    routes = (Route("web", path="/a", response_fields=HeadEdits(set=(("X-A", "1"),))), Route("web"))
    running = await start(plan_of(pool_of([server]), routes=routes))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    for path in ("/a", "/", "/a", "/a", "/"):
        writer.write(f"GET {path} HTTP/1.1\r\nHost: a\r\n\r\n".encode())
        _, fields, _ = await one_response(reader)
        assert ("x-a" in fields) is (path == "/a")
    writer.close()


async def test_edits_work_with_retries_and_sessions(start, backend):
    async def busy(origin, reader, writer):
        while True:
            origin.heads.append(await read_head(reader))
            writer.write(b"HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n")

    from dataclasses import replace

    pool = pool_of(
        [await backend(busy), await backend()],
        retries=Retries(2, frozenset({"status"}), frozenset({503})),
    )
    route = Route("web", response_fields=HeadEdits(set=(("X-A", "1"),)), rewrite=Rewrite(path="/x"))
    running = await start(
        plan_of(replace(pool, sticky=Sticky()), routes=(route,), session_secret=b"x")
    )
    for _ in range(3):
        answer = parsed(await talk(running.port, get("/y")))
        assert (answer.status, answer.getheader("X-A")) == (200, "1")
        assert answer.getheader("Set-Cookie").startswith("gslb=")


async def test_a_rewrite_to_an_invalid_target_is_500(start, backend):
    server = await backend()
    route = Route("web", rewrite=Rewrite(regex="/a(.*)", substitute=r"\1"))
    running = await start(plan_of(pool_of([server]), routes=(route,)))
    answer = parsed(await talk(running.port, get("/ab")))
    assert (answer.status, answer.getheader("X-Gslb-Error")) == (500, "bad_rewrite")
    assert server.connections == 0


# Request mirroring


def mirrored(percent: float = 100.0) -> Route:
    return Route("web", mirror=Mirror("shadow", percent))


async def test_a_mirror_gets_copies_and_its_responses_are_discarded(start, backend):
    web = await backend()
    shadow = await backend(reply=b"HTTP/1.1 500 No\r\nContent-Length: 4\r\n\r\nevil")
    running = await start(
        plan_of(pool_of([web], "web"), pool_of([shadow], "shadow"), routes=(mirrored(50.0),))
    )
    body = b"x" * 5_000
    for number in range(6):
        head = f"POST /{number} HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: {len(body)}\r\n\r\n"
        answer = parsed(await talk(running.port, head.encode() + body))
        assert (answer.status, answer.whole) == (200, b"ok")
    await until(lambda: running.count("gslb_http_mirrored_requests_total", result="answered") == 3)
    assert len(web.heads) == 6
    assert shadow.bodies == [body] * 3
    assert lines(shadow) == [f"POST /{number} HTTP/1.1" for number in (1, 3, 5)]
    assert {fields_of(head)["connection"] for head in shadow.heads} == {"close"}


async def test_a_copy_is_sent_even_if_its_server_leaves_before_its_task_starts(start, backend):
    shadow = await backend()
    running = await start(plan_of(pool_of([shadow])))
    running.proxy._mirroring.send(running.proxy.pools["web"], b"GET / HTTP/1.1\r\n\r\n", 0.0)
    running.proxy.swap(World(plan_of(pool_of([]), generation=2), Status()))
    await until(lambda: shadow.heads, timeout_s=20)


async def test_a_mirror_that_hangs_or_is_down_does_not_delay_clients(start, backend, refusing_port):
    async def hangs(origin, reader, writer):
        origin.heads.append(await read_head(reader))
        await reader.read()

    hanging = await backend(hangs)
    running = await start(
        plan_of(
            pool_of([await backend()], "web"),
            pool_of([hanging, refusing_port], "shadow"),
            routes=(mirrored(),),
        )
    )
    for _ in range(8):
        assert parsed(await talk(running.port, get(), 2.0)).status == 200
    await until(lambda: running.count("gslb_http_mirrored_requests_total", result="failed") == 4)


async def test_a_mirror_without_a_healthy_server_gets_no_copy(start, backend):
    pools = pool_of([await backend()], "web"), pool_of([await backend()], "shadow")
    status = Status(servers={"shadow/shadow-1": State.DOWN})
    running = await start(plan_of(*pools, routes=(mirrored(),)), status)
    assert parsed(await talk(running.port, get())).status == 200
    assert running.count("gslb_http_mirrored_requests_total", result="no_server") == 1


async def test_a_mirror_gets_the_whole_of_a_streamed_upload(start, backend):
    web = await backend()
    shadow = await backend()
    pools = pool_of([web], "web"), pool_of([shadow], "shadow")
    running = await start(plan_of(*pools, routes=(replace(mirrored(), buffer=False),)))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(b"PUT / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n")
    await until(lambda: web.heads)
    writer.write(b"2\r\ncd\r\n0\r\n\r\n")
    assert (await one_response(reader))[0] == 200
    writer.close()
    await until(lambda: shadow.bodies)
    assert shadow.bodies == [b"abcd"]


@pytest.mark.parametrize(
    "pieces",
    [
        (b"HTTP/1.1 200 OK\r\nContent-", b"Length: 2\r\n\r\no", b"k"),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n", b"2\r\nok\r\n", b"0\r\n\r\n"),
        (b"HTTP/1.1 200 OK\r\n\r\n", b"x" * (mirror.RESPONSE_BYTES_MAX - 1), b"x"),
    ],
    ids=["split head", "chunked", "endless"],
)
async def test_a_mirrors_response_is_read_to_its_end_or_the_limit(
    start, backend, monkeypatch, pieces
):
    monkeypatch.setattr(mirror, "TIMEOUT_S", 3600)
    shadow = await backend(reply=b"")
    pools = pool_of([await backend()], "web"), pool_of([shadow], "shadow")
    running = await start(plan_of(*pools, routes=(Route("web", path="/plain"), mirrored())))
    await talk(running.port, get())
    await until(lambda: shadow.heads)
    [writer] = shadow.writers
    for piece in pieces:
        assert shadow.writers
        writer.write(piece)
        await talk(running.port, get("/plain"))  # meanwhile, the proxy reads the piece
    await until(lambda: not shadow.writers)
    assert running.count("gslb_http_mirrored_requests_total", result="answered") == 1


async def test_copies_are_limited(start, backend, monkeypatch):
    async def hangs(origin, reader, writer):
        await reader.read()

    monkeypatch.setattr(mirror, "IN_FLIGHT_MAX", 2)
    monkeypatch.setattr(mirror, "REQUEST_BYTES_MAX", 4_000)
    running = await start(
        plan_of(
            pool_of([await backend()], "web"),
            pool_of([await backend(hangs)], "shadow"),
            routes=(mirrored(),),
        )
    )
    for _ in range(5):
        await talk(running.port, get())
    assert running.count("gslb_http_mirrored_requests_total", result="busy") == 3
    head = b"POST / HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: 5000\r\n\r\n"
    assert parsed(await talk(running.port, head + b"x" * 5_000)).status == 200
    assert running.count("gslb_http_mirrored_requests_total", result="too_large") == 1
