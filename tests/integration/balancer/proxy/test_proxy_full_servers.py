"""All servers of a pool are at `max_connections`, and it has no queue, or that refuses requests."""

import asyncio
from dataclasses import replace

import pytest

from gslb.model import (
    Destination,
    PoolSpillover,
    Queue,
    RequestLogRule,
    Retries,
    ServicePool,
    Spillover,
    Status,
)
from tests.support.clocks.async_wait import until
from tests.support.proxy.proxy_harness import OK, parsed, plan_of, pool_of, read_head, talk
from tests.support.proxy.region_failover_plans import BOTH_UP, region_plan

pytestmark = pytest.mark.quick_clock

GET = b"GET /%b HTTP/1.1\r\nHost: www.example.com\r\nConnection: close\r\n\r\n"


class Busy:
    """A server that holds `/held` until `release` is set, and answers other paths with 503."""

    def __init__(self) -> None:
        self.release = asyncio.Event()

    async def __call__(self, backend, reader, writer):
        while True:
            backend.heads.append(await read_head(reader))
            is_held = backend.heads[-1].startswith(b"GET /held")
            if is_held:
                await self.release.wait()
            writer.write(OK if is_held else b"HTTP/1.1 503 No\r\nContent-Length: 0\r\n\r\n")


async def hold(running, server):
    """Fills the only server with a request."""
    before = len(server.heads)
    held_request = asyncio.create_task(talk(running.port, GET % b"held"))
    await until(lambda: len(server.heads) == before + 1)
    return held_request


async def test_the_response_the_log_and_the_metrics_name_full_servers(start, backend, tmp_path):
    busy = Busy()
    log = tmp_path / "access.log"
    server = await backend(busy)
    plan = replace(
        plan_of(pool_of([server], max_connections=1)),
        access_log=RequestLogRule(str(log), "json", 1.0),
    )
    running = await start(plan)
    held_request = await hold(running, server)
    refused = parsed(await talk(running.port, GET % b""))
    assert (refused.status, refused.getheader("X-Gslb-Error")) == (503, "servers_full")
    assert refused.getheader("Retry-After") == "1"
    assert running.count("gslb_http_upstream_errors_total", pool="web", reason="servers_full") == 1
    assert running.count("gslb_http_upstream_errors_total", pool="web", reason="no_server") == 0
    await until(lambda: log.exists() and '"reason":"servers_full"' in log.read_text())
    busy.release.set()
    assert parsed(await held_request).status == 200


async def retried(start, backend, queue=None):
    """A request whose first try got a 503; before the second one, another request fills the server."""
    busy = Busy()
    server = await backend(busy)
    retries = Retries(2, frozenset({"status"}), frozenset({503}), backoff_s=0.3)
    running = await start(
        plan_of(replace(pool_of([server], retries=retries, max_connections=1), queue=queue))
    )
    running.proxy.runtime.random = lambda: 1.0
    request = asyncio.create_task(talk(running.port, GET % b""))
    await until(
        lambda: len(server.heads) == 1 and running.proxy.pools["web"].state.active("web-1") == 0
    )
    return busy, running, await hold(running, server), request


async def test_a_retry_that_finds_all_servers_full_says_so(start, backend):
    busy, _, held_request, request = await retried(start, backend)
    assert parsed(await request).getheader("X-Gslb-Error") == "servers_full"
    busy.release.set()
    assert parsed(await held_request).status == 200


async def test_a_retry_that_finds_all_servers_full_waits_in_the_queue(start, backend):
    busy, running, held_request, request = await retried(start, backend, Queue(10, 5.0))
    await until(lambda: len(running.proxy.pools["web"].queue) == 1)
    busy.release.set()
    assert parsed(await held_request).status == 200
    reply = parsed(await request)
    # the server's own, of the second try
    assert (reply.status, reply.getheader("X-Gslb-Error")) == (503, None)
    assert running.count("gslb_http_queued_total", pool="web", result="served") == 1


async def test_another_region_takes_the_request_or_says_that_it_is_full_too(start, backend):
    busy = Busy()
    there = await backend()
    servers = [await backend(busy) for _ in range(2)]
    free = await start(region_plan("us-east", [there], {"eu-west": 1}))
    full = await start(
        region_plan("us-east", [], {"eu-west": 1}, pool=pool_of(servers[1:], max_connections=1))
    )
    held_requests = [await hold(full, servers[1])]
    for other, wanted in ((free, (200, None)), (full, (503, "servers_full"))):
        pool = pool_of(servers[:1], max_connections=1)
        ports = {"us-east": other.port, "ap-south": 1}
        here = await start(region_plan("eu-west", [], ports, pool=pool), Status(regions=BOTH_UP))
        held_requests.append(await hold(here, servers[0]))
        reply = parsed(await talk(here.port, GET % b""))
        assert (reply.status, reply.getheader("X-Gslb-Error")) == wanted
    busy.release.set()
    await asyncio.gather(*held_requests)


TO_US_EAST = {"us-east": Destination()}


@pytest.mark.parametrize(
    ("setting", "spillover", "error"),
    [
        (Spillover.OFF, PoolSpillover(), "queue_timeout"),
        (Spillover.OUTAGE, PoolSpillover(), "queue_timeout"),
        (Spillover.OUTAGE, PoolSpillover(destinations=TO_US_EAST, is_trial=True), "queue_timeout"),
        (Spillover.OUTAGE, PoolSpillover(destinations=TO_US_EAST), None),
        (
            Spillover.OUTAGE,
            PoolSpillover(destinations={"us-east": Destination(0)}),
            "queue_timeout",
        ),
        (Spillover.ALWAYS, PoolSpillover(), None),
    ],
)
async def test_a_write_that_the_queue_refuses_leaves_only_as_spillover(
    start, backend, setting, spillover, error
):
    busy = Busy()
    server = await backend(busy)
    other = await start(region_plan("us-east", [await backend()], {"eu-west": 1}))
    pool = replace(pool_of([server], max_connections=1), queue=Queue(timeout_s=0.1))
    here = await start(
        region_plan("eu-west", [], {"us-east": other.port}, pool=pool, spillover=setting),
        Status(regions=BOTH_UP, pool_spillover={ServicePool("www.example.com", "web"): spillover}),
    )
    held_request = await hold(here, server)
    reply = parsed(await talk(here.port, GET.replace(b"GET", b"POST") % b""))
    assert reply.getheader("X-Gslb-Error") == error
    busy.release.set()
    await held_request
