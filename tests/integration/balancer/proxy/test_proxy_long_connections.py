"""One table of events against all kinds of connections, on each way to a server.

The regions have a clock that only the test advances. Their servers keep everything open.
"""

import asyncio
import contextlib
from dataclasses import replace

import pytest

from gslb.balancer.proxy.long_connections import FINISH_S, RESPONSE_WAIT_S
from gslb.health.services.leadership import find_leader
from gslb.http.websocket import CLOSE
from gslb.model import RegionStatus, RequestLogRule, State
from tests.integration.balancer.proxy.frontdoor_cluster import NAMES, WWW, request
from tests.integration.balancer.proxy.grpc_cluster import CALL, GrpcCluster
from tests.support.clocks.async_wait import until
from tests.support.http.http2_client import Http2Client
from tests.support.http.http2_server import serving
from tests.support.proxy.proxy_harness import read_head

pytestmark = pytest.mark.quick_clock

UPGRADE = b"HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: %b\r\n\r\n"
CHUNKED = b"HTTP/1.1 200 OK\r\nContent-Type: %b\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n\n\n\r\n"
EVENTS = CHUNKED % b"text/event-stream"

# The method and fields of each request, and how its response begins.
HTTP_KINDS = {
    "websocket": (("GET", "Connection: Upgrade", "Upgrade: websocket"), UPGRADE % b"websocket"),
    "tunnel": (("GET", "Connection: Upgrade", "Upgrade: chat"), UPGRADE % b"chat"),
    "events": (("GET",), EVENTS),
    "events-without-head": (("GET", "Accept: text/event-stream"), b""),
    "generated-text": (("POST", "Accept: text/event-stream", "Content-Length: 0"), EVENTS),
    "download": (("GET",), CHUNKED % b"application/zip"),
    "long-poll": (("GET",), b""),
}
GRPC_KINDS = ("server-stream", "two-way-stream", "two-way-without-head", "unary")

TUNNELS = {"websocket": "1012", "tunnel": "closed"}
STREAMS = {"events": "closed", "events-without-head": "closed"}
STREAMS |= {kind: "UNAVAILABLE" for kind in GRPC_KINDS if kind != "unary"}
UNARY = {"unary": "UNAVAILABLE"}


def led_by(region):
    checks = {name: RegionStatus(State.UP if name == region else State.DOWN) for name in NAMES}
    return {"leaders": {WWW: find_leader("", checks)}}


NO_SERVERS = {"web/s": State.DOWN, "grpc/s": State.DOWN}
END_OF_DRAIN = {"draining": True, "session_share": 0.0}  # `force down` begins with it
LEADER_SERVICE = {"steering": ["leader"], "check": {"type": "http", "path": "/primary"}}
FOR_STREAMS = {"route_timeouts": {"slow": "1h", "first_byte": "1h", "idle": "1h"}}
OWN_IN_SERVICE = FOR_STREAMS | {"http": {}}
INHERITED = {"http": {"timeouts": FOR_STREAMS["route_timeouts"]}}
FOR_SLOW_CALLS = {"route_timeouts": {"slow": "10m", "first_byte": "10m"}}

# What eu learns, and whether long connections then leave it.
TABLE = {
    "change of leader": (led_by("us"), True),
    "hold": ({"held": {WWW: frozenset({"eu"})}, "session_share": 0.0}, True),
    "force down, or the deadline of a drain": (END_OF_DRAIN, True),
    "drain": ({"draining": True}, False),
    "force down of the last region": (
        END_OF_DRAIN | {"regions": dict.fromkeys(NAMES, RegionStatus(State.DOWN))},
        False,
    ),
    "server down": ({"servers": NO_SERVERS}, False),
    "server drained": ({"servers": {"web/s": State.DRAINING, "grpc/s": State.DRAINING}}, False),
}


class Clients(GrpcCluster):
    """`ended` has each kind of connection that has ended, and how its client saw that."""

    now = 1000.0

    async def begin(self, route_timeouts=None, **service):
        self.accepted = {name: [] for name in self.ports}
        self.writers, self.ended = {}, {}
        self.exits = contextlib.AsyncExitStack()
        http, grpc = await self.backend(self._serve), await self.backend(serving(self._serve_call))
        pools = {
            "web": {"servers": [{"id": "s", "host": "127.0.0.1", "port": http.port}]},
            "grpc": {"servers": [{"id": "s", "host": "127.0.0.1", "port": grpc.port}]},
        }
        pools["grpc"]["http2"] = True
        routes = [{"match": {"path": "/a.B/*"}, "pool": "grpc"}, {"match": {}, "pool": "web"}]
        if route_timeouts:
            routes = [route | {"timeouts": route_timeouts} for route in routes]
        if "http" in service:
            service["http"] = service["http"] | {"routes": routes}
            routes = routes[-1:]
        timeouts = {"idle": "1h", "first_byte": "1h"}
        await self.run(
            clock=lambda: self.now,
            service={"frontdoor": {"mode": "proxy"}, **service},
            door={"listen": [{"address": "127.0.0.1:8080", "http2": True}]},
            balancer={"pools": pools, "routes": routes, "upgrades": ["websocket", "chat"]}
            | {"timeouts": timeouts},
        )

    async def _serve(self, _, reader, writer):
        kind = (await read_head(reader)).split()[1][1:].decode()
        writer.write(HTTP_KINDS[kind][1])
        self._received(kind, writer)
        await reader.read()

    async def _serve_call(self, call):
        kind = call.fields[":path"].rpartition("/")[2]
        if kind.endswith("-stream"):
            call.head(fields=[("content-type", "application/grpc")])
        self._received(kind, call)

    def _received(self, kind, writer):
        if kind in self.writers:
            self.ended[kind] = "sent again"
        self.writers[kind] = writer

    async def open_all(self, at):
        """Open one connection of each kind at this node."""
        for kind, (head, start) in HTTP_KINDS.items():
            reader, writer = await asyncio.open_connection("127.0.0.1", self.ports[at])
            writer.write(request(*head, target=f"/{kind}"))
            if start:
                await read_head(reader)
            self.stops += [writer.close, asyncio.create_task(self._listen_to(kind, reader)).cancel]

        client = await self.exits.enter_async_context(Http2Client(self.ports[at]))
        for kind in GRPC_KINDS:
            stream = client.h2.get_next_available_stream_id()
            client.h2.send_headers(stream, [*(dict(CALL) | {":path": f"/a.B/{kind}"}).items()])
            client.h2.send_data(stream, bytes(5), end_stream=not kind.startswith("two-way"))
            client.flush()
            self.stops.append(asyncio.create_task(self._await_status(kind, client, stream)).cancel)

        def have_all_arrived():
            self.now += 0.01  # a region waits that long for the end of a call's request
            return len(self.writers) == len(HTTP_KINDS) + len(GRPC_KINDS)

        await until(have_all_arrived)

    async def _listen_to(self, kind, reader):
        data = b""
        with contextlib.suppress(ConnectionResetError):
            while data != CLOSE and not data.startswith(b"HTTP/1.1 5"):
                if not (data := await reader.read(1000)):
                    break
        self.ended[kind] = {CLOSE: "1012", b"": "closed"}.get(data, data[:12])

    async def _await_status(self, kind, client, stream):
        reply = await client.reply(stream)
        status = (reply.fields | reply.trailers).get("grpc-status")
        self.ended[kind] = "UNAVAILABLE" if status == "14" else status or reply

    async def advance(self, seconds, expected):
        """Let time pass in the regions, and check what has ended by then."""
        self.now += seconds
        eu, _ = self.regions["eu"]
        await until(lambda: eu.runtime.now == self.now)
        with contextlib.suppress(AssertionError):  # the comparison says more
            await until(lambda: self.ended.keys() >= expected.keys(), 20)
        await self.call_elsewhere()
        assert self.ended == expected

    async def call_elsewhere(self):
        """Take a longer way through the nodes than any end of a connection would."""
        for port in 2 * [*self.ports.values()]:
            async with Http2Client(port) as client:
                await client.get("/.well-known/gslb")


@pytest.fixture
async def clients(tmp_path, backend, request):
    cluster = Clients(tmp_path, backend)
    await cluster.begin(**getattr(request, "param", {}))
    yield cluster
    await cluster.exits.aclose()
    for stop in cluster.stops:
        stop()
    await until(lambda: not any(proxy.active for proxy, _ in cluster.regions.values()))


@pytest.mark.rule(27, 34)
@pytest.mark.parametrize("at", ["eu", "edge", "us"], ids=["direct", "front door", "other region"])
@pytest.mark.parametrize("event", TABLE)
async def test_each_kind_of_connection_leaves_or_stays(clients, event, at):
    status, must_leave = TABLE[event]
    clients.region_sees("us", servers=NO_SERVERS)  # so it forwards to eu
    await clients.open_all(at)
    clients.region_sees("eu", **status)

    # A node that has forwarded a GET repeats it, as long as its client has got nothing.
    streams = STREAMS if at == "eu" else STREAMS | {"events-without-head": "sent again"}
    at_once, in_the_end = (TUNNELS, TUNNELS | streams) if must_leave else ({}, {})
    await clients.advance(0, at_once)
    await clients.advance(FINISH_S - 1, at_once)
    await clients.advance(1, in_the_end)
    await clients.advance(RESPONSE_WAIT_S - 1, in_the_end)
    await clients.advance(1, in_the_end | UNARY if must_leave else {})


@pytest.mark.rule(27, 34)
@pytest.mark.parametrize("clients", [FOR_STREAMS, OWN_IN_SERVICE], indirect=True)
@pytest.mark.parametrize("event", TABLE)
async def test_on_a_route_for_streams_a_silent_call_leaves_and_a_slow_get_stays(clients, event):
    status, must_leave = TABLE[event]
    await clients.open_all("eu")
    clients.region_sees("eu", **status)

    at_once, in_the_end = (TUNNELS, TUNNELS | STREAMS | UNARY) if must_leave else ({}, {})
    await clients.advance(0, at_once)
    await clients.advance(FINISH_S - 1, at_once)
    await clients.advance(1, in_the_end)
    await clients.advance(RESPONSE_WAIT_S, in_the_end)


@pytest.mark.parametrize("clients", [LEADER_SERVICE], indirect=True)
async def test_a_region_ends_what_it_has_forwarded_to_a_former_leader(clients):
    clients.region_sees("us", **led_by("eu"))
    await clients.open_all("us")
    clients.region_sees("us", **led_by("us"))
    await clients.advance(FINISH_S, TUNNELS | STREAMS)


async def test_the_access_log_says_why_a_stream_was_ended(clients, tmp_path):
    file = tmp_path / "access.log"
    proxy, plan = clients.regions["eu"]
    rule = RequestLogRule(str(file), "{path} {reason}", 1.0)
    clients.regions["eu"] = proxy, replace(plan, access_log=rule)
    clients.region_sees("eu")
    await clients.open_all("eu")
    clients.region_sees("eu", **led_by("us"))
    await clients.advance(FINISH_S, TUNNELS | STREAMS)

    def moved():
        clients.now += 0.1  # the log is written by a sweep
        lines = file.read_text().splitlines() if file.exists() else ()
        return {line.split()[0].rpartition("/")[2] for line in lines if "stream_moved" in line}

    await until(lambda: moved() == STREAMS.keys())


async def test_a_call_can_finish_in_its_time(clients):
    await clients.open_all("eu")
    clients.region_sees("eu", **led_by("us"))
    await clients.advance(FINISH_S - 1, TUNNELS)
    await clients.writers["server-stream"].send(b"", trailers=[("grpc-status", "0")])
    await clients.advance(0, TUNNELS | {"server-stream": "0"})


@pytest.mark.parametrize("clients", [{}, FOR_SLOW_CALLS, INHERITED], indirect=True)
@pytest.mark.parametrize("status", [led_by("us"), END_OF_DRAIN])
async def test_a_slow_unary_call_finishes(clients, status):
    await clients.open_all("eu")
    clients.region_sees("eu", **status)
    await clients.advance(0, TUNNELS)
    await clients.advance(RESPONSE_WAIT_S - 1, TUNNELS | STREAMS)
    clients.writers["unary"].head(fields=[("content-type", "application/grpc")])
    await clients.advance(0, TUNNELS | STREAMS)
    await clients.advance(FINISH_S - 1, TUNNELS | STREAMS)
    await clients.writers["unary"].send(bytes(5), trailers=[("grpc-status", "0")])
    await clients.advance(0, TUNNELS | STREAMS | {"unary": "0"})


async def test_a_stream_whose_response_begins_late_leaves_then(clients):
    await clients.open_all("eu")
    clients.region_sees("eu", **led_by("us"))
    await clients.advance(60, TUNNELS | STREAMS)
    clients.writers["unary"].head(fields=[("content-type", "application/grpc")])
    await clients.advance(0, TUNNELS | STREAMS)
    await clients.advance(FINISH_S, TUNNELS | STREAMS | UNARY)


@pytest.mark.parametrize("status", [led_by("us"), END_OF_DRAIN])
async def test_streams_stay_if_their_reason_to_leave_has_gone(clients, status):
    await clients.open_all("eu")
    clients.region_sees("eu", **status)
    await clients.advance(1, TUNNELS)
    clients.region_sees("eu", **led_by("eu"))
    await clients.advance(FINISH_S, TUNNELS)


async def test_an_event_stream_that_is_recognized_late_leaves_too(clients):
    await clients.open_all("eu")
    clients.region_sees("eu", **led_by("us"))
    await clients.advance(FINISH_S, TUNNELS | STREAMS)
    clients.writers["long-poll"].write(EVENTS)
    await clients.advance(0, TUNNELS | STREAMS)
    await clients.advance(FINISH_S, TUNNELS | STREAMS | {"long-poll": "closed"})


async def test_what_begins_after_the_deadline_stays_until_the_next_drain(clients):
    """Its client has no other way, and would be cut off again and again."""
    clients.region_sees("eu", **END_OF_DRAIN)
    await clients.open_all("eu")
    await clients.advance(1, {})
    await clients.advance(FINISH_S, {})

    clients.region_sees("eu")
    clients.region_sees("eu", **END_OF_DRAIN)
    await clients.advance(1, TUNNELS)
    await clients.advance(FINISH_S, TUNNELS | STREAMS)


async def test_only_websockets_leave_before_a_restart(clients):
    await clients.open_all("eu")
    clients.regions["eu"][0].drain(3000, handover=True)
    await clients.advance(60, {"websocket": "1012"})
    await clients.advance(FINISH_S, {"websocket": "1012"})


@pytest.mark.parametrize("status", [led_by("us"), END_OF_DRAIN])
async def test_a_stream_that_is_older_than_any_idle_timeout_still_gets_its_status(clients, status):
    await clients.open_all("eu")
    await clients.advance(600, {})
    clients.region_sees("eu", **status)
    await clients.advance(0, TUNNELS)
    await clients.advance(FINISH_S, TUNNELS | STREAMS)


async def test_a_call_that_is_moved_is_no_error_of_its_pool(clients):
    await clients.open_all("eu")
    eu, _ = clients.regions["eu"]
    samples = []
    take = eu.meter.take
    eu.meter.take = lambda: samples.extend(take()) or ()
    clients.region_sees("eu", **led_by("us"))
    await clients.advance(FINISH_S, TUNNELS | STREAMS)
    eu.meter.take()
    assert sum(one.counts.failed for one in samples if one.group.pool == "grpc") == 0
