"""The data plane of an edge's workers that answer DNS, over UDP and TCP."""

import asyncio
import math
import random
import socket
import time
from functools import partial

from gslb.common.limit_log import LimitLog
from gslb.common.request_logs.request_log import RequestLog, renewed
from gslb.common.tasks import keep_running
from gslb.common.telemetry import Counters
from gslb.edge.dns.floods.guard import REPORT_INTERVAL_S, FloodGuard
from gslb.edge.dns.floods.rate_limit import ResponseRateLimiter
from gslb.edge.dns.query_lines import QueryLines, QueryRecord
from gslb.edge.dns.responder import Responder
from gslb.edge.dns.server import SendAnswer, TcpConnections, TcpServer, UdpServer
from gslb.model import Plan, World
from gslb.model.routes import UNLIMITED_BYTES
from gslb.node.worker.client_limits import dns_connections_max
from gslb.node.worker.data_plane import DataPlane, Send
from gslb.node.worker.geo_locator import GeoLocator
from gslb.node.worker.source_sorter import SourceSorter
from gslb.node.worker.update_relay import UpdateRelay
from gslb.node.worker.witness_relay import WitnessRelay
from gslb.node.worker.zone_transfers import ZoneTransfers
from gslb.runtime.context import NodeContext
from gslb.runtime.messages import (
    DnsSources,
    DnsUpdateAnswer,
    KnownResolvers,
    Message,
    NewTables,
    RecentNetworks,
    WitnessAnswer,
)
from gslb.runtime.shared_memory import Row
from gslb.steering.geo.locate import Locator

NETWORKS_INTERVAL_S = 10.0


class DnsPlane(DataPlane):
    """Answers DNS on all sockets of one worker. They share one Responder and its cache."""

    def __init__(self, context: NodeContext, index: int, row: Row, send: Send) -> None:
        self._context = context
        self._send = send
        self._index = index
        self._row = row
        self._plan: Plan | None = None
        self._geo = GeoLocator(row.title)
        self._responder: Responder | None = None
        self._servers: list[UdpServer | TcpServer] = []
        self._relay: UpdateRelay | None = None
        self._witness_relay: WitnessRelay  # initialized in `_open`
        self._transfers = ZoneTransfers(context.unix_s)
        self._limit_log = LimitLog(at_edge=True)
        self._connections: TcpConnections  # initialized in `_open`
        self._query_log: RequestLog[QueryLines, QueryRecord] | None = None
        self._workers = max(context.workers, 1)
        self._limiter = ResponseRateLimiter()
        self._guard: FloodGuard  # initialized in `_open`
        self._sorter = SourceSorter(self._workers, self._limit_log)
        self._tasks = [keep_running("the report of recent clients", self._report_networks)]

    async def swap(self, world: World) -> None:
        """Use `world` from now on.

        A new Plan replaces the counters, the Locator and the answers. A new Status replaces only
        the answers.
        """
        is_new_plan = world.plan is not self._plan
        self._plan = world.plan
        locator = self._geo.locator(world.plan, world.plan.services)
        counters = Counters(self._row.cells, world.plan.counters)
        if self._responder is None or self._relay is None:
            self._open(world, locator, counters)
        else:
            self._responder.swap(world, locator, counters)
            if is_new_plan:
                self._relay.configure(world.plan)
        self._transfers.swap(world)
        if is_new_plan:
            self._configure_query_log(world.plan, counters)
            self._limit_log.configure(counters, at_edge=True)
            # An attacker reaches all workers by varying the source port.
            limit_bytes = world.plan.dns_rate_limit_bytes
            is_unlimited = limit_bytes == UNLIMITED_BYTES
            self._limiter.limit_bytes = math.inf if is_unlimited else limit_bytes / self._workers

    def _configure_query_log(self, plan: Plan, counters: Counters) -> None:
        """Start, change or stop the query log."""
        log = renewed(self._query_log, "query", plan.query_log, counters, QueryLines)
        self._query_log = log
        if log is not None:
            log.lines.regions = plan.regions_by_address
        for server in self._servers:
            server.log_to(log)

    def _open(self, world: World, locator: Locator, counters: Counters) -> None:
        """Create the Responder for the first World, and start reading from the sockets."""
        responder = self._responder = Responder(
            world,
            locator,
            counters,
            node_id=self._context.node.encode(),
            cookie_secret=self._context.cookie_secret,
            unix_s=self._context.unix_s,
        )
        relay = self._relay = UpdateRelay(
            responder, world.plan, self._send, self._context.unix_s, self._transfers.answer
        )
        self._witness_relay = WitnessRelay(responder, self._send)
        sockets = self._context.sockets
        index = self._index
        shares_process = self._context.workers == 0 and bool(self._context.listeners)
        self._connections = TcpConnections(
            dns_connections_max(shares_process=shares_process), self._limit_log
        )
        self._guard = FloodGuard(
            responder, self._limit_log, self._limiter, lambda report: self._send(DnsSources(report))
        )
        self._tasks.append(keep_running("the report of DNS sources", self._report_sources))
        if index == 0:
            self._tasks.append(keep_running("the known resolvers", self._sorter.run))

        udp = sockets.of_worker("dns_udp", index)
        tcp = sockets.of_worker("dns_tcp", index)
        for of_address in zip(udp[::2], udp[1::2], tcp, strict=True):
            self._serve_address(responder, relay, *of_address)

    async def _report_sources(self) -> None:
        while True:
            await asyncio.sleep(REPORT_INTERVAL_S)
            self._guard.report()

    async def _report_networks(self) -> None:
        """Send control a sample of recent client networks. A new Plan empties their caches."""
        while True:
            await asyncio.sleep(NETWORKS_INTERVAL_S)
            if self._responder is None:
                continue
            networks = self._responder.recent_networks(random.random())
            if networks:
                self._send(RecentNetworks(networks))

    def _serve_address(
        self,
        responder: Responder,
        relay: UpdateRelay,
        udp: socket.socket,
        known_udp: socket.socket,
        tcp: socket.socket,
    ) -> None:
        """Answer DNS on one address."""

        def forward(transport: str, wire: bytes, source: str, reply: SendAnswer) -> None:
            if not self._witness_relay.forward(transport, wire, source, reply):
                relay.forward(transport, wire, source, reply)

        self._sorter.add(udp)
        udp_servers = [
            UdpServer(
                sock,
                responder,
                time.monotonic,
                self._limit_log,
                relay=partial(forward, "udp"),
                guard=self._guard,
                is_for_known=sock is known_udp,
            )
            for sock in (udp, known_udp)
        ]
        servers: tuple[UdpServer | TcpServer, ...] = (
            *udp_servers,
            TcpServer(
                tcp,
                responder,
                time.monotonic,
                self._connections,
                relay=partial(forward, "tcp"),
                on_query=self._guard.verified,
            ),
        )
        for server in servers:
            server.log_to(self._query_log)
            server.start(asyncio.get_running_loop())
            self._servers.append(server)

    def take(self, message: Message) -> None:
        if isinstance(message, NewTables):
            self._geo.take(message)
        elif isinstance(message, KnownResolvers):
            self._limiter.verified = message.verified
            self._sorter.update(message.networks)
        elif isinstance(message, DnsUpdateAnswer) and self._relay is not None:
            self._relay.answered(message)
        elif isinstance(message, WitnessAnswer):
            self._witness_relay.answered(message)

    def linked(self) -> None:
        if self._relay is not None:
            self._relay.linked()

    def listen(self, udp: socket.socket, known_udp: socket.socket, tcp: socket.socket) -> None:
        if self._responder is not None and self._relay is not None:
            self._serve_address(self._responder, self._relay, udp, known_udp, tcp)
        else:  # there is no World yet, so leave the sockets for `_open`
            self._context.sockets.dns_udp[self._index] += (udp, known_udp)
            self._context.sockets.dns_tcp[self._index].append(tcp)

    def drain(self, grace_s: float, *, handover: bool) -> None:
        del grace_s, handover
        for task in self._tasks:
            task.cancel()
        for server in self._servers:
            server.close()

    def close(self) -> None:
        if self._query_log is not None:
            self._query_log.close(wait=True)
