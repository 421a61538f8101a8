"""The data plane of a region's worker: the proxy."""

import asyncio
import contextlib
import os
import time
from collections.abc import Generator, Mapping
from functools import partial

from gslb.balancer.proxy.proxy import Proxy
from gslb.balancer.proxy.regions.local_service import closed_tcp_pools, must_all_clients_leave
from gslb.balancer.proxy.reports.channel import ControlChannel
from gslb.balancer.proxy.tcp.forwarder import Forwarder
from gslb.balancer.routing.prepared import prepare_routes
from gslb.common.socket_watch import SocketWatch
from gslb.common.telemetry import Counters
from gslb.http.tls.material import TlsSecrets
from gslb.model import Plan, World
from gslb.model.passwords import Users
from gslb.node.worker.data_plane import DataPlane, Send
from gslb.node.worker.geo_locator import GeoLocator
from gslb.node.worker.listeners import Listeners
from gslb.runtime.context import NodeContext
from gslb.runtime.messages import (
    ChangedDomains,
    CheckedLoads,
    DrillSamples,
    FailedRequests,
    FoundSessions,
    LimitUsage,
    Message,
    NewDomains,
    NewKeys,
    NewSpans,
    NewUsers,
    Outcomes,
    PauseProgress,
    Permit,
    PoolUnreachable,
    RequestSamples,
    Sessions,
    UsedSessions,
    WantSessions,
)
from gslb.runtime.shared_memory import Row


class RegionPlane(DataPlane):
    """Runs the proxy and the TCP forwarder in one worker of a region node.

    Both are created when the first World arrives. Keys, users and sessions that control sends earlier
    are kept until then.
    """

    def __init__(self, context: NodeContext, index: int, row: Row, send: Send) -> None:
        self._context = context
        self._send = send
        self._row = row
        self._plan: Plan | None = None
        self._proxy: Proxy | None = None
        self._forwarder: Forwarder | None = None
        self._wakeups: SocketWatch | None = None
        self._listeners = Listeners(context, index)
        self._geo = GeoLocator(row.title)
        self._keys = TlsSecrets()
        self._users: Mapping[str, Users] = {}
        # By pool, the sessions that arrived before the first Plan.
        self._early_sessions: dict[str, tuple[tuple[bytes, str], ...]] = {}

    def prepare(self, plan: Plan) -> Generator[None]:
        return prepare_routes(plan)

    async def swap(self, world: World) -> None:
        self._listeners.domains.follow(world)
        if self._proxy is None:
            counters = Counters(self._row.cells, world.plan.counters)
            others = [row for row in self._context.scoreboard.workers if row is not self._row]
            proxy = self._proxy = Proxy(
                world.plan,
                counters,
                clock=time.monotonic,
                wall_clock=self._context.unix_s,
                others=[row.cells for row in others],
                rate_limits=self._context.scoreboard.rate_limits.table,
                wake=lambda index: others[index].wake(),
                default_buffer_bytes=self._listeners.default_buffer_bytes,
                # Unlike /tmp, this is on a disk, and writable in a container with a read-only root.
                spool_directory=self._context.directory.disk_path,
                clients=self._listeners.clients,
                control=self._control_channel(),
                keys=self._keys,
                domains=self._listeners.domains,
            )
            self._wakeups = SocketWatch(
                asyncio.get_running_loop(), self._row.event, self._on_wakeup
            )
            proxy.passwords.set_users(self._users)
            proxy.swap(world)
            proxy.runtime.start_hold.follow(world)
            # This must precede the first request: fences don't apply to clients without a location.
            self._update_locator(proxy, world.plan)
            for pool, entries in self._early_sessions.items():
                proxy.sessions.store_initial(pool, entries)
            self._early_sessions.clear()
            head_s = proxy.runtime.balancer.timeouts.head_s
            forwarder = self._forwarder = Forwarder(
                lambda: proxy.pools,
                self._listeners.clients,
                proxy.meter,
                lambda: closed_tcp_pools(proxy.failover.regions),
                lambda: must_all_clients_leave(proxy.failover.regions),
            )
            # Its access rules must apply to the first connection.
            forwarder.swap(world.plan, Counters(self._row.cells, world.plan.counters))
            await self._listeners.open(
                world.plan,
                lambda address: partial(proxy.protocol, listener_address=address),
                proxy.runtime.count_refused,
                head_s,
                forwarder,
            )
        else:
            self._proxy.swap(world)
            self._proxy.runtime.start_hold.follow(world)
        if world.plan is not self._plan and self._proxy is not None and self._forwarder is not None:
            self._plan = world.plan
            self._update_locator(self._proxy, world.plan)
            self._forwarder.swap(world.plan, Counters(self._row.cells, world.plan.counters))
            self._listeners.swap(world.plan)
            self._listeners.log_to(self._proxy.runtime.access_log)

    def _update_locator(self, proxy: Proxy, plan: Plan) -> None:
        proxy.failover.locate(
            self._geo.locator(plan, proxy.runtime.balancer.region_failover.steered)
        )

    def _control_channel(self) -> ControlChannel:
        """Turn the proxy's reports and requests into messages to control."""
        send = self._send
        return ControlChannel(
            send_outcomes=lambda outcomes: send(Outcomes(outcomes)),
            send_request_samples=lambda samples, seconds: send(RequestSamples(samples, seconds)),
            send_failures=lambda failures: send(FailedRequests(failures)),
            send_unreachable=lambda pool: send(PoolUnreachable(pool)),
            send_usage=lambda usage: send(LimitUsage(usage)),
            send_sessions=lambda pool, entries: send(Sessions(pool, entries)),
            look_up_sessions=lambda pool, keys: send(WantSessions(pool, keys)),
            send_used_sessions=lambda ids: send(UsedSessions(ids)),
            send_pause_progress=lambda *progress: send(PauseProgress(*progress)),
            send_drill_samples=lambda drill_id, counts: send(DrillSamples(drill_id, counts)),
            send_spans=lambda *spans: send(NewSpans(*spans)),
        )

    def _on_wakeup(self) -> None:
        """Serve the queued requests, because another worker has signalled that a server is free."""
        os.eventfd_read(self._row.event)
        if self._proxy is not None:
            self._proxy.wake_up()

    def take(self, message: Message) -> None:
        proxy = self._proxy
        if isinstance(message, NewKeys):
            self._keys = message.keys
            self._listeners.certify(message.keys)
            if proxy is not None:
                proxy.certify(message.keys)
        elif isinstance(message, NewDomains | ChangedDomains):
            self._listeners.take_domains(message)
        elif isinstance(message, NewUsers):
            self._users = message.files
            if proxy is not None:
                proxy.passwords.set_users(message.files)
        elif proxy is None:
            if isinstance(message, Sessions):
                self._early_sessions[message.pool] = message.entries
        elif isinstance(message, Sessions):
            proxy.sessions.take(message.pool, message.entries)
        elif isinstance(message, FoundSessions):
            proxy.lookups.take(message.pool, message.entries)
        elif isinstance(message, Permit):
            proxy.reporter.accept_permit(
                message.pool, message.server, message.epoch, message.permit
            )
        elif isinstance(message, CheckedLoads):
            for (pool, server_id), load in message.loads.items():
                if pool in proxy.pools:
                    proxy.pools[pool].take_checked_load(server_id, load)

    def drain(self, grace_s: float, *, handover: bool) -> None:
        self._listeners.drain()
        if self._proxy is not None:
            self._proxy.drain(grace_s, handover=handover)

    @property
    def active(self) -> int:
        return self._listeners.active

    @property
    def internal_connections(self) -> Mapping[str, int]:
        return self._forwarder.internal_connections if self._forwarder is not None else {}

    def close(self) -> None:
        if self._wakeups is not None:
            self._wakeups.cancel()
        self._listeners.close()
        if self._forwarder is not None:
            self._forwarder.close()
        if self._proxy is not None:
            with contextlib.suppress(RuntimeError):  # the event loop is already closing
                self._proxy.close()
