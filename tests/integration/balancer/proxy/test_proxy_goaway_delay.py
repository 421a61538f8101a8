"""When a region that drains, or is held, tells its HTTP/2 clients to connect again.

The regions have a clock that only the test advances.
"""

import contextlib
import json
from dataclasses import replace

import pytest

from gslb.config.compile.plan import compile_plan
from gslb.config.load import load
from gslb.model import RegionStatus, State
from gslb.model.drills import DrillStep
from tests.integration.balancer.proxy.frontdoor_cluster import NAMES, WWW
from tests.integration.balancer.proxy.grpc_cluster import GrpcCluster
from tests.support.clocks.async_wait import until
from tests.support.http.http2_client import Http2Client
from tests.support.proxy.proxy_harness import read_head

pytestmark = pytest.mark.quick_clock

DRAIN = {"draining": True}
FORCE_DOWN = {"draining": True, "session_share": 0.0}
HOLD = {"held": {WWW: ("eu",)}, "session_share": 0.0}
ALONE = {"regions": dict.fromkeys(NAMES, RegionStatus(State.DOWN))}


class Regions(GrpcCluster):
    now = 1000.0

    async def begin(self, **options):
        self.accepted = {name: [] for name in self.ports}
        await self.run(clock=lambda: self.now, **options)
        self.eu, _ = self.regions["eu"]

    async def client(self):
        """Connect to eu, and wait until it has accepted that."""
        client = await self.exits.enter_async_context(Http2Client(self.ports["eu"]))
        await until(lambda: client.h2.remote_settings.max_concurrent_streams < 2**31)
        return client

    async def advance(self, seconds):
        """Let time pass, and wait for the end of a sweep that has begun after that."""
        for step_s in (seconds - 0.5, 0.25, 0.25):
            self.now += step_s
            await until(lambda: self.eu.runtime.now == self.now)


@pytest.fixture
async def regions(tmp_path, backend):
    cluster = Regions(tmp_path, backend)
    async with contextlib.AsyncExitStack() as cluster.exits:
        yield cluster
    for stop in cluster.stops:
        stop()


async def post(client, host=WWW, **more):
    """Return the region that has served a POST, or else the status."""
    stream = client.request(method="POST", host=host, scheme="http", end=False, **more)
    await client.send(stream, b"order")
    reply = await client.reply(stream)
    return reply.body.decode() if reply.status == 200 else reply.status


@pytest.mark.parametrize("status", [DRAIN, FORCE_DOWN, DRAIN | HOLD, HOLD])
async def test_an_old_connection_is_forwarded_for_a_minute(regions, status):
    await regions.begin()
    client = await regions.client()
    await regions.advance(50)
    assert await post(client) == "eu"

    regions.region_sees("eu", **status)
    for seconds in (1, 28, 30):
        await regions.advance(seconds)
        assert [await post(client), await post(client)] == ["ap", "ap"]
    assert not client.goaway

    await regions.advance(1)
    if status is HOLD:  # only a drain ends idle connections
        assert await post(client) == "ap"
    await until(lambda: client.goaway)


async def test_a_new_connection_has_its_own_minute(regions):
    await regions.begin()
    regions.region_sees("eu", **FORCE_DOWN)
    await regions.advance(100)
    client = await regions.client()
    await regions.advance(58)
    streams = [client.request(host=WWW, scheme="http") for _ in range(3)]
    assert [(await client.reply(stream)).body for stream in streams] == 3 * [b"ap"]
    await regions.advance(1)
    assert not client.goaway
    await regions.advance(1)
    await until(lambda: client.goaway)


async def test_a_long_ttl_has_passed_before_the_client_connects_again(regions):
    await regions.begin(service={"ttl": "40s"})
    client = await regions.client()
    assert await post(client) == "eu"
    regions.region_sees("eu", **DRAIN)
    await regions.advance(69)
    assert await post(client) == "ap"
    assert not client.goaway
    await regions.advance(1)
    await until(lambda: client.goaway)


@pytest.mark.parametrize("before", [DRAIN, {"held": {"other": ("eu",)}}])
async def test_an_earlier_drain_or_hold_does_not_use_up_the_minute(regions, before):
    await regions.begin()
    client = await regions.client()
    regions.region_sees("eu", **before)
    await regions.advance(50)
    still = {} if before is DRAIN else before
    regions.region_sees("eu", **still)
    regions.region_sees("eu", **DRAIN | still)
    assert await post(client) == "ap"
    await regions.advance(59)
    assert await post(client) == "ap"
    assert not client.goaway


async def test_a_drill_waits_only_for_the_ttl_but_spares_a_client_that_returns(regions):
    """Its DNS step lasts 40 s, and must show that clients arrive elsewhere."""
    await regions.begin()
    client = await regions.client()
    await regions.advance(1)
    regions.region_sees("eu", drill=DrillStep("1" * 16, "eu", 100, changes_dns=True), **DRAIN)
    await regions.advance(9)
    assert await post(client) == "ap"
    assert not client.goaway
    await regions.advance(1)
    await until(lambda: client.goaway)

    returned = await regions.client()
    assert await post(returned) == "ap"
    await regions.advance(30)
    assert not returned.goaway


async def test_a_drained_region_that_still_serves_its_clients_waits_too(regions):
    await regions.begin()
    regions.region_sees("eu", **DRAIN | ALONE)
    client = await regions.client()
    assert await post(client) == "eu"
    await regions.advance(59)
    assert not client.goaway


@pytest.mark.parametrize(
    ("options", "status", "result"),
    [
        ({"balancer": {"region_failover": "redirect"}}, DRAIN, 307),
        ({}, HOLD | ALONE, 503),
        ({}, DRAIN | ALONE | {"servers": {"web/s": State.DOWN}}, 503),
        ({}, {"standbys": {WWW: frozenset({"eu"})}}, "eu"),
    ],
    ids=["redirected", "held", "without servers", "standby"],
)
async def test_a_client_that_is_badly_served_gets_goaway_at_once(regions, options, status, result):
    await regions.begin(**options)
    client = await regions.client()
    regions.region_sees("eu", **status)
    assert await post(client) == result
    await until(lambda: client.goaway)


@pytest.mark.parametrize("cause", ["another balancer", "no secret"])
async def test_a_client_gets_goaway_at_once_if_the_other_region_would_not_see_its_address(
    regions, cause
):
    await regions.begin()
    if cause == "another balancer":
        file = regions.folder / "ap.yaml"
        ap = json.loads(file.read_text())
        ap |= {"targets": ap.pop("addresses"), "check": {"type": "tcp"}}
        del ap["balancer"]
        file.write_text(json.dumps(ap))
    else:
        file = regions.folder / "gslb.yaml"
        file.write_text(json.dumps(json.loads(file.read_text()) | {"secrets": {}}))
    plan = compile_plan(load(regions.folder, environment={"KEY": "s" * 32}), region="eu", geo=None)
    regions.regions["eu"] = regions.eu, replace(plan, session_secret=b"shared")
    client = await regions.client()
    regions.region_sees("eu", **DRAIN)
    assert await post(client) == "ap"
    await until(lambda: client.goaway)


async def test_clients_get_goaway_at_once_if_no_other_region_can_be_reached(regions):
    await regions.begin()
    client = await regions.client()
    regions.kill("ap")
    regions.kill("us")
    regions.region_sees("eu", **DRAIN)
    client.request(host=WWW, scheme="http")
    await regions.advance(5)
    await until(lambda: client.goaway)


async def test_a_grpc_client_gets_goaway_at_once(regions):
    await regions.begin()
    client = await regions.client()
    await post(client, headers=[("content-type", "application/grpc")])
    regions.region_sees("eu", **DRAIN)
    await until(lambda: client.goaway)


@pytest.mark.parametrize("stops", [False, True])
async def test_a_node_that_stops_or_is_withdrawn_sends_goaway_at_once(regions, stops):
    await regions.begin()
    client = await regions.client()
    regions.region_sees("eu", **DRAIN)
    assert await post(client) == "ap"
    if stops:
        regions.eu.drain(60)
    else:
        regions.region_sees("eu", is_withdrawn=True, **DRAIN)
    await until(lambda: client.goaway)


async def send_events(_backend, reader, writer):
    await read_head(reader)
    writer.write(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n\n")
    await reader.read()


async def subscribe(client):
    stream = client.request(host=WWW, scheme="http")
    await until(lambda: client.replies[stream].body)
    return client.replies[stream]


def has_ended(reply):
    return reply.ended or reply.reset is not None


async def test_an_event_stream_that_is_moved_does_not_return_on_its_old_connection(regions):
    await regions.begin(handlers={"eu": send_events})
    client = await regions.client()
    events = await subscribe(client)
    regions.region_sees("eu", **FORCE_DOWN)
    await regions.advance(9)
    assert not client.goaway
    await regions.advance(11)
    await until(lambda: has_ended(events))
    assert client.goaway


@pytest.mark.parametrize(("connects_after_s", "moves"), [(0, True), (61, False)])
async def test_a_stream_from_the_delay_moves_after_it_but_only_once(
    regions, connects_after_s, moves
):
    await regions.begin(handlers={"ap": send_events}, balancer={"timeouts": {"idle": "1h"}})
    regions.region_sees("eu", **FORCE_DOWN)
    await regions.advance(1 + connects_after_s)
    client = await regions.client()
    await regions.advance(35)
    events = await subscribe(client)
    await regions.advance(24)
    assert not has_ended(events)
    await regions.advance(1)
    await regions.advance(10)
    if moves:
        await until(lambda: has_ended(events))
    await regions.advance(20)
    assert has_ended(events) == moves
