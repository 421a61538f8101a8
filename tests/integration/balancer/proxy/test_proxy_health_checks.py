"""Requests of gslb's health checks are served like those of clients, but they count nowhere."""

import asyncio

import pytest

from gslb.common.metrics import CLASSES, TIMES
from gslb.health.checks.http import HttpCheck
from gslb.health.probing.probes import ProbeNotes, ProbeTarget, send_request
from gslb.health.services.probes import ServiceHttpCheck
from gslb.model import State, Status
from tests.support.proxy.proxy_harness import one_response, plan_of, pool_of

FAILS = b"HTTP/1.1 500 Internal Server Error\r\nContent-Length: 4\r\n\r\noops"
BROKEN = b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nok"
TOKEN = "gslb-0123456789abcdef01234567"


@pytest.fixture
def start(start):
    async def with_token(*args):
        running = await start(*args)
        running.proxy.runtime.clients.probe_tokens = (TOKEN.encode(),)
        return running

    return with_token


async def send_check(port, check=None, token=TOKEN):
    """The status that a service's check gets, as the prober sends it."""
    target = ProbeTarget(
        check or ServiceHttpCheck(path="/healthz"),
        f"http://127.0.0.1:{port}",
        1.0,
        1.0,
        5.0,
        token=token,
    )
    return (await send_request(target, target.check.request(), None, ProbeNotes())).status


def counted(proxy):
    """Requests by class of their status, requests in the histogram, tries at the server, and failures for control."""
    codes = {
        code: proxy.count("gslb_http_requests_total", pool="web", code=code) for code in CLASSES
    }
    cells = proxy.counters.cells
    servers = proxy.proxy.pools["web"].servers
    tries = sum(cells[servers["web-1"] : servers["web-1"] + 6])
    first = proxy.counters.index("gslb_http_request_seconds", pool="web")
    timed = sum(cells[first : first + len(TIMES) + 1])
    failures = sum(count for _, count in proxy.proxy.runtime.failures.take())
    return {code: count for code, count in codes.items() if count}, timed, tries, failures


async def test_service_health_check_is_excluded_from_request_counters(start, backend):
    server = await backend()
    proxy = await start(plan_of(pool_of([server], attempts=1)))
    nothing = {}, 0, 0, 0
    assert await send_check(proxy.port) == 200
    assert b"GET /healthz" in server.heads[0]
    server.reply = FAILS
    assert await send_check(proxy.port) == 500
    server.reply = BROKEN
    assert await send_check(proxy.port) == 502
    await server.stop()
    assert await send_check(proxy.port) == 421
    assert counted(proxy) == nothing
    assert proxy.proxy.pools["web"].state.running.get("web-1", 0) == 0, (
        "its server has no request left"
    )


async def test_without_a_server_a_check_is_no_failed_request(start, backend):
    proxy = await start(
        plan_of(pool_of([await backend()])), Status(servers={"web/web-1": State.DOWN})
    )
    assert await send_check(proxy.port) == 421
    assert counted(proxy) == ({}, 0, 0, 0)
    assert proxy.count("gslb_http_upstream_errors_total", pool="web", reason="no_server") == 0


async def test_a_client_is_counted_also_after_a_check_on_the_same_connection(start, backend):
    """A balancer before the region may send both on one connection. Then it needs a new one after the check."""
    proxy = await start(plan_of(pool_of([await backend(reply=FAILS)])))
    reader, writer = await asyncio.open_connection("127.0.0.1", proxy.port)
    for mark in (b"", b"X-Gslb-Hop: check\r\nX-Gslb-Probe: %b\r\n" % TOKEN.encode()):
        writer.write(b"GET / HTTP/1.1\r\nHost: www.example.com\r\n" + mark + b"\r\n")
        status, fields, _ = await one_response(reader)
        assert (status, fields.get("connection")) == (500, "close" if mark else None)
    assert await reader.read() == b""
    writer.close()
    assert counted(proxy) == ({"5xx": 1}, 1, 1, 1)


@pytest.mark.parametrize("token", ["", "gslb-" + "0" * 24])
async def test_a_client_that_imitates_a_check_is_counted(start, backend, token):
    proxy = await start(plan_of(pool_of([await backend()])))
    assert await send_check(proxy.port, token=token) == 200
    assert counted(proxy)[0] == {"2xx": 1}


async def test_third_party_health_check_is_counted_as_a_client_request(start, backend):
    """Such as that of a balancer which has this region as its server: only the mark is ours."""
    proxy = await start(plan_of(pool_of([await backend()])))
    assert await send_check(proxy.port, HttpCheck()) == 200
    assert counted(proxy)[0] == {"2xx": 1}
