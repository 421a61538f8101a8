"""The access log of the proxy: a line for each request, whatever becomes of it."""

import asyncio
import contextlib
import json
import socket
from dataclasses import replace

import pytest

from gslb.common.metrics import CLASSES
from gslb.http import region_hop
from gslb.http.listeners.client_socket import RESET_ON_CLOSE
from gslb.http.probe_token import check_signature
from gslb.model import RequestLogRule, Respond, Retries, Route, Status, Timeouts, World
from tests.support.clocks.async_wait import until
from tests.support.measuring.counters import server_stats
from tests.support.proxy.proxy_harness import (
    FAST,
    OK,
    one_response,
    parsed,
    plan_of,
    pool_of,
    read_head,
    talk,
)

pytestmark = pytest.mark.quick_clock

CLOSING = b"GET %b HTTP/1.1\r\nHost: www.example.com\r\nConnection: close\r\n%b\r\n"


@pytest.fixture
def logged(tmp_path):
    """Adds a log to a plan, and reads its lines."""
    file = tmp_path / "access.log"

    class Logged:
        path = file

        def __call__(self, plan, template="json", sample=1.0):
            return replace(plan, access_log=RequestLogRule(str(file), template, sample))

        async def lines(self, count: int) -> list[dict]:
            await until(lambda: file.exists() and file.read_bytes().count(b"\n") >= count)
            await asyncio.sleep(0.05)  # no more than these
            entries = [json.loads(line) for line in file.read_text().splitlines()]
            assert len(entries) == count
            return entries

    return Logged()


def counted(running, pool="web"):
    """The requests of a pool in `gslb_http_requests_total`, by their code."""
    codes = (*CLASSES, "499")
    counts = {
        code: running.count("gslb_http_requests_total", pool=pool, code=code) for code in codes
    }
    return {code: count for code, count in counts.items() if count}


@pytest.mark.parametrize("has_server", [True, False])
async def test_only_a_signed_check_is_left_out(start, backend, logged, has_server):
    plan = plan_of(pool_of([await backend()] if has_server else []))
    running = await start(logged(replace(plan, session_secret=b"secret")))
    running.proxy.runtime.clients.probe_tokens = (b"token",)
    signature = check_signature(b"secret", b"GET", "www.example.com", b"/health")
    fields = b"%b: %b\r\nX-Gslb-Probe: token" % (region_hop.FIELD, region_hop.CHECK)
    for target, suffix in ((b"/health", signature), (b"/admin", signature), (b"/health", b"")):
        await talk(running.port, CLOSING % (target, fields + suffix + b"\r\n"))
    assert [line["target"] for line in await logged.lines(2)] == ["/admin", "/health"]


async def test_a_served_request(start, backend, logged):
    """On the fast path, with a body in pieces, with chunks, and with an id from a trusted proxy."""

    async def varied(backend, reader, writer):
        for reply in (OK, OK[:-2], b"HTTP/1.1 404 No\r\nTransfer-Encoding: chunked\r\n\r\n", OK):
            backend.heads.append(await read_head(reader))
            writer.write(reply)
            await asyncio.sleep(0.05)
            writer.write(
                b"ok"
                if reply == OK[:-2]
                else b"2\r\nno\r\n0\r\n\r\n"
                if b"chunked" in reply
                else b""
            )

    server = await backend(varied)
    running = await start(logged(plan_of(pool_of([server]), trusted_proxies=("127.0.0.0/8",))))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    sizes = []
    for number in range(4):
        fields = b"X-Request-Id: its-own\r\nX-Forwarded-For: 192.0.2.9\r\n" if number == 2 else b""
        writer.write(
            b'GET /%d?q="x" HTTP/1.1\r\nHost: WWW.example.com\r\n%b\r\n' % (number, fields)
        )
        status, _, body = await one_response(reader)
        sizes.append((status, len(body)))
    writer.close()
    lines = await logged.lines(4)
    assert [(line["status"], line["target"]) for line in lines] == [
        (status, f'/{number}?q="x"') for number, (status, _) in enumerate(sizes)
    ]
    same = {
        "method": "GET",
        "host": "www.example.com",
        "pool": "web",
        "server": "web-1",
        "tries": 1,
        "reason": "",
    }
    assert all(line.items() >= same.items() for line in lines)
    assert [line["client"] for line in lines] == [
        "127.0.0.1",
        "127.0.0.1",
        "192.0.2.9",
        "127.0.0.1",
    ]
    for line, head in zip(lines, server.heads, strict=True):  # the id that the server saw, too
        assert f"X-Request-Id: {line['request_id']}\r\n".encode() in head
    assert lines[0]["bytes"] == lines[1]["bytes"] == len(OK)
    assert lines[2]["request_id"] == "its-own"
    assert all(0 <= line["seconds"] < 60 for line in lines)


async def test_why_gslb_has_answered_itself(start, backend, logged, refusing_port):
    async def hangs(backend, reader, writer):
        await read_head(reader)
        await reader.read()

    pools = [
        pool_of([refusing_port], "gone"),
        pool_of([await backend(hangs)], "slow"),
        pool_of([await backend()]),
    ]
    routes = (
        Route("gone", path="/gone"),
        Route("slow", path="/slow"),
        Route("", path="/fixed", action=Respond(410)),
        Route("web", hosts=("www.example.com",)),
    )
    running = await start(logged(plan_of(*pools, routes=routes, timeouts=FAST), sample=0.0))
    wanted = {
        CLOSING % (b"/gone", b""): ("/gone", 502, "connect_failed", "gone", "gone-1"),
        CLOSING % (b"/slow", b""): ("/slow", 504, "first_byte_timeout", "slow", "slow-1"),
        CLOSING.replace(b"www", b"no") % (b"/x", b""): ("/x", 404, "no_route", "", ""),
        b"GET /a b HTTP/1.1\r\nHost: a\r\n\r\n": ("GET /a b HTTP/1.1", 400, "bad_target", "", ""),
        b"GET /late HTTP/1.1\r\nHost": ("GET /late HTTP/1.1", 408, "request_timeout", "", ""),
        CLOSING % (b"/late", b"Content-Length: 9\r\n"): (
            "/late",
            408,
            "request_timeout",
            "web",
            "",
        ),
    }
    for number, (request, (target, status, reason, pool, server)) in enumerate(wanted.items(), 1):
        answer = parsed(await talk(running.port, request))
        line = (await logged.lines(number))[-1]
        assert (line["target"], line["status"], line["reason"]) == (target, status, reason)
        assert (line["pool"], line["server"]) == (pool, server)
        assert (line["request_id"], line["reason"]) == (
            answer.getheader("X-Request-Id"),
            answer.getheader("X-Gslb-Error"),
        )
        assert line["bytes"] > 100
    for path in (b"/fixed", b"/fine", b"/.well-known/gslb"):  # no errors, and not in the sample
        await talk(running.port, CLOSING % (path, b""))
    await asyncio.sleep(0.4)
    await logged.lines(len(wanted))


async def test_tries_and_clients_that_leave(start, backend, logged):
    async def breaks_off(backend, reader, writer):
        await read_head(reader)

    async def truncates(backend, reader, writer):
        await read_head(reader)
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nhalf")
        await writer.drain()

    async def hangs(backend, reader, writer):
        await read_head(reader)
        await reader.read()

    retries = Retries(3, frozenset({"reset"}))
    pools = [
        pool_of([await backend(truncates)], "cut"),
        pool_of([await backend(hangs)], "slow"),
        pool_of([await backend(breaks_off), await backend()], retries=retries),
    ]
    running = await start(logged(plan_of(*pools)))
    for _ in range(2):
        assert parsed(await talk(running.port, CLOSING % (b"/", b""))).status == 200
    lines = await logged.lines(2)
    assert {line["server"] for line in lines} == {"web-2"}
    assert lines[0]["tries"] == 2
    assert all((line["retry_seconds"] > 0) == (line["tries"] == 2) for line in lines)
    with contextlib.suppress(ConnectionError):
        await talk(running.port, CLOSING % (b"/cut/", b""))
    _, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(CLOSING % (b"/slow/", b""))
    await until(lambda: running.proxy.pools["slow"].state.active("slow-1") == 1)
    # after a normal end it would still get its response
    writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
    writer.transport.abort()
    lines = (await logged.lines(4))[2:]
    assert [(line["status"], line["reason"], line["server"]) for line in lines] == [
        (200, "truncated", "cut-1"),
        (499, "client_closed", "slow-1"),
    ]
    assert [counted(running, pool) for pool in ("cut", "slow")] == [{"2xx": 1}, {"499": 1}]
    successes = running.count("gslb_service_requests_total", service="other", result="ok")
    assert successes == 3, "a request without any response is none"


@pytest.mark.parametrize("closed_by", ["client", "server", "timeout"])
async def test_a_websocket_is_logged_with_101_when_it_ends(start, backend, logged, closed_by):
    upgrade = b"Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n"

    async def switches(_, reader, writer):
        await read_head(reader)
        writer.write(b"HTTP/1.1 101 Switching Protocols\r\n" + upgrade)
        if closed_by != "server":
            await reader.read()

    timeouts = Timeouts(tunnel_s=1 if closed_by == "timeout" else 600)
    running = await start(logged(plan_of(pool_of([await backend(switches)]), timeouts=timeouts)))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(b"GET / HTTP/1.1\r\nHost: www.example.com\r\n" + upgrade)
    await read_head(reader)
    if closed_by != "client":
        await reader.read()
    writer.close()

    [line] = await logged.lines(1)
    assert (line["status"], line["reason"], line["server"]) == (101, "", "web-1")
    assert counted(running) == {"1xx": 1}


async def test_a_client_that_leaves_is_not_logged_with_the_reason_of_its_previous_request(
    start, backend, logged
):
    async def never_answers(_, reader, writer):
        await reader.read()

    pool = pool_of([await backend(never_answers)])
    running = await start(logged(plan_of(pool, timeouts=Timeouts(total_s=2.0))))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(b"GET / HTTP/1.1\r\nHost: www.example.com\r\n\r\n")
    assert (await one_response(reader))[0] == 504

    # Without the timeout, only the client can end the second request.
    running.proxy.swap(World(logged(plan_of(pool)), Status()))
    writer.write(b"POST / HTTP/1.1\r\nHost: www.example.com\r\nContent-Length: 9\r\n\r\n")
    [connection] = running.proxy.connections
    await until(lambda: connection.request.body_left == 9)
    writer.close()
    lines = await logged.lines(2)
    assert [line["reason"] for line in lines] == ["total_timeout", "client_closed"]
    assert counted(running) == {"5xx": 1, "499": 1}


@pytest.mark.parametrize(
    ("timeouts", "reason"),
    [(Timeouts(idle_s=1.0), "client_idle_timeout"), (Timeouts(total_s=5.0), "total_timeout")],
)
@pytest.mark.slow
async def test_a_reader_that_is_cut_off_is_logged_with_the_timeout(
    start, backend, logged, timeouts, reason
):
    async def sends_much(_, reader, writer):
        await read_head(reader)
        writer.write(b"HTTP/1.1 200 OK\r\n\r\n" + bytes(32 << 20))
        await reader.read()

    running = await start(logged(plan_of(pool_of([await backend(sends_much)]), timeouts=timeouts)))
    with socket.create_connection(("127.0.0.1", running.port)) as sock:
        sock.sendall(CLOSING % (b"/", b""))
        [line] = await logged.lines(1)
    assert (line["status"], line["reason"]) == (200, reason)
    assert counted(running) == {"2xx": 1}


@pytest.mark.parametrize(
    ("status", "code", "result"),
    [(200, "2xx", "ok"), (503, "5xx", "failed"), (999, "5xx", "failed")],
)
async def test_an_abandoned_download_is_counted_also_without_a_log(
    start, backend, status, code, result
):
    server = await backend(reply=b"HTTP/1.1 %d -\r\nContent-Length: 100\r\n\r\nhalf" % status)
    running = await start(plan_of(pool_of([server])))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(CLOSING % (b"/", b""))
    await read_head(reader)
    writer.close()
    await until(lambda: not running.proxy.active)
    assert counted(running) == {code: 1}
    assert running.count("gslb_service_requests_total", service="other", result=result) == 1

    # It says nothing about the server.
    stats = server_stats(running.counters, "web/web-1")
    assert (stats.total, stats.failed) == (0, 0)


async def test_a_reload_starts_and_ends_the_log_on_open_connections(start, backend, logged):
    plan = plan_of(pool_of([await backend()]))
    running = await start(plan)
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    status = running.proxy._world.status
    for number, (generation, wanted) in enumerate(
        [(plan, 0), (logged(plan, "{target}"), 1), (plan, 1), (logged(plan), 2)]
    ):
        running.proxy.swap(World(replace(generation, generation=number + 2), status))
        writer.write(b"GET /%d HTTP/1.1\r\nHost: a\r\n\r\n" % number)
        assert (await one_response(reader))[0] == 200
        if wanted:
            await until(
                lambda wanted=wanted: (
                    logged.path.exists() and logged.path.read_text().count("\n") == wanted
                )
            )
    writer.close()
    first, second = logged.path.read_text().splitlines()
    assert (first, json.loads(second)["target"]) == ("/1", "/3")


async def test_a_request_with_an_invalid_body_is_logged_with_its_own_host(start, backend, logged):
    running = await start(logged(plan_of(pool_of([await backend()]))))
    invalid = b"POST / HTTP/1.1\r\nHost: second\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n"
    await talk(running.port, b"GET / HTTP/1.1\r\nHost: first\r\n\r\n" + invalid)
    assert [line["host"] for line in await logged.lines(2)] == ["first", "second"]
