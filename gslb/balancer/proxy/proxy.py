"""The HTTP proxy of one worker.

This module builds the components of the proxy, applies new configurations, checks deadlines, and
drains connections. The docstring of the package describes the life of a request.
"""

import asyncio
import contextlib
import math
import time
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import cast

from gslb.balancer.failed_requests import FailureCounts
from gslb.balancer.limits.buffers import MEMORY_DEFAULT_BYTES
from gslb.balancer.limits.table import CounterTable, private_table
from gslb.balancer.pool import PoolState
from gslb.balancer.proxy.auth.logins import Logins
from gslb.balancer.proxy.auth.passwords import PasswordChecker
from gslb.balancer.proxy.bodies.mirror import RequestMirroring
from gslb.balancer.proxy.bodies.spool import SpoolStorage
from gslb.balancer.proxy.connection import Connection, HeldConnection
from gslb.balancer.proxy.handler import RequestHandler, SharedComponents
from gslb.balancer.proxy.limiter import Limiter
from gslb.balancer.proxy.long_connections import LongConnections
from gslb.balancer.proxy.maintenance import MaintenanceGate
from gslb.balancer.proxy.phases import QUEUED, STREAMING
from gslb.balancer.proxy.reconnects import Reconnects
from gslb.balancer.proxy.regions.pauses import Pauses
from gslb.balancer.proxy.regions.primary import PrimaryGate
from gslb.balancer.proxy.regions.region_failover import RegionFailover
from gslb.balancer.proxy.regions.region_retry import RegionRetries
from gslb.balancer.proxy.regions.spillover import SpilloverForwarder
from gslb.balancer.proxy.reports.channel import NO_CONTROL, ControlChannel
from gslb.balancer.proxy.reports.outcome_reporter import OutcomeReporter
from gslb.balancer.proxy.reports.sessions import SessionLookups, SessionSender, UsedSessionSender
from gslb.balancer.proxy.request_meter import RequestMeter
from gslb.balancer.proxy.resources import ResourceGuard
from gslb.balancer.proxy.rules import Rules
from gslb.balancer.proxy.runtime import Runtime
from gslb.balancer.proxy.servers.connector import Connector
from gslb.balancer.proxy.servers.pool import ProxyPool
from gslb.balancer.proxy.servers.protocols import protocols_of
from gslb.balancer.proxy.servers.server_connections import ConnectionSettings, ServerConnections
from gslb.balancer.proxy.servers.sni import ConnectionsByName
from gslb.balancer.proxy.service_cells import ServiceCells
from gslb.balancer.proxy.spans import SpanRecorder
from gslb.balancer.proxy.sticky import StickySessions
from gslb.balancer.proxy.streams import release_if_new_stream, report_blocking_streams
from gslb.balancer.proxy.traced_handler import TracedHandler, change_class
from gslb.balancer.selection.inflight import InflightCounters
from gslb.balancer.self_report import self_report
from gslb.balancer.server_stats import clear_loads
from gslb.balancer.sessions.stickiness import StickTable
from gslb.common.telemetry import Cells, Counters
from gslb.http.customer_domains import CustomerDomains
from gslb.http.listeners.client_connections import ClientConnections
from gslb.http.listeners.client_socket import DRAIN_IDLE_S
from gslb.http.listeners.http_server import BUSY, DEFERRED, IDLE, TUNNEL
from gslb.http.scheduler import TurnWatch
from gslb.http.sweeper import Sweep, surviving
from gslb.http.tls.material import TlsSecrets
from gslb.model import Balancer, Plan, Pool, Status, World
from gslb.model.tracing import Tracing

# Deadlines are checked at this interval, so a timeout is late by this much at most, plus the time
# that the sweep takes.
SWEEP_INTERVAL_S = 0.25

# If the sweep is this late twice in a row, the turns of the event loop are too long: a health probe
# needs six turns, and has 800 ms by default.
CONGESTED_LAG_S = 0.06

# The run queues cost up to 15 % of the CPU time, so they stay in use only while work waits this
# long in them. Without them, a turn would take half as long.
BACKLOG_S = 2 * CONGESTED_LAG_S

# The worker stays congested for this long after the last sign of congestion.
CONGESTED_S = 1.0

# This replaces DRAIN_IDLE_S for the connections of another balancer, unless the node stops. If that
# balancer is just sending a request when its connection closes, it counts this node as failed.
BALANCER_IDLE_S = 10.0

# The running requests, the loads of servers and the outcomes of requests are published for control at this interval.
LOADS_INTERVAL_S = 1.0


class Proxy:
    """The HTTP reverse proxy of one worker.

    Create it in a running event loop, and use `protocol` as the protocol factory of a listener.
    Call `swap` whenever the configuration or the health of servers changes. To shut down, call
    `drain`, and then `close` when the grace period is over.

    Requests have no timers of their own. Instead, a periodic sweep checks all deadlines, measures
    the load of the worker, and publishes its metrics. Whatever visits all connections or servers
    runs in small steps: see `http/sweeper.py`.

    Args:
        plan: The first Plan. It must have a balancer.
        counters: The counters of this worker.
        clock: Returns monotonic seconds.
        wall_clock: Returns Unix time, as other nodes have it.
        others: The cells of the other workers.
        rate_limits: The counters of the node's rate limits.
        wake: Makes another worker, by its index in `others`, call `wake_up` soon.
        default_buffer_bytes: `buffers.memory`, if that isn't configured.
        spool_directory: The place for the temporary files of bodies; by default, the system's.
        clients: The connections of all listeners of the worker; by default, only the proxy's.
        control: Sends reports and requests to control.
        keys: The certificates and authorities that the first Plan needs. See `certify`.
        domains: The worker's; by default, there are none.
    """

    def __init__(  # noqa: PLR0913 - all but two are optional
        self,
        plan: Plan,
        counters: Counters,
        *,
        clock: Callable[[], float] = time.monotonic,
        wall_clock: Callable[[], float] = time.time,
        others: Sequence[Cells] = (),
        rate_limits: CounterTable | None = None,
        wake: Callable[[int], None] = lambda _: None,
        default_buffer_bytes: int = MEMORY_DEFAULT_BYTES,
        spool_directory: Path | None = None,
        clients: ClientConnections | None = None,
        control: ControlChannel = NO_CONTROL,
        keys: TlsSecrets | None = None,
        domains: CustomerDomains | None = None,
    ) -> None:
        assert plan.balancer is not None
        self._cells = counters.cells
        self._slots = counters.slots
        self._others = others
        turn = TurnWatch(self._queue_transfers)
        runtime = Runtime(clock, wall_clock, wake, turn, clients, domains)
        self.runtime = runtime

        self.pools: dict[str, ProxyPool] = {}
        # The servers of these pools are the other regions.
        self._region_pools: dict[str, ProxyPool] = {}
        self._server_connections: dict[ConnectionSettings, ServerConnections] = {}

        self._handover = False
        self._sweep_due = 0.0
        self._loads_due = 0.0
        self._stream_suspects: set[int] = set()  # see `report_blocking_streams`
        # This records whether the previous sweep was late. See `_measure_load`.
        self._is_late = False
        self._congested_until = 0.0
        self._default_buffer_bytes = default_buffer_bytes
        # These are the cells of the gauges for connections, requests and tunnels.
        self._active_cells: list[int] = []

        self.guard = ResourceGuard(runtime, len(others) + 1)
        self.spools = SpoolStorage(runtime, self.guard.memory, self.guard.disk, spool_directory)
        self.limiter = Limiter(runtime, others, rate_limits or private_table(), control.send_usage)
        self.sessions = SessionSender(
            runtime.loop, self._stick_tables, runtime.wall_clock, control.send_sessions
        )
        self.lookups = SessionLookups(runtime, self._stick_tables, control.look_up_sessions)
        self.reporter = OutcomeReporter(runtime.loop, clock, control.send_outcomes)
        self.report_failures: Callable[[FailureCounts], object] = control.send_failures
        self.connector = Connector(runtime, self._close_idle, len(others) + 1)
        self.connector.certify(keys or TlsSecrets())
        self.failover = RegionFailover(runtime)
        self._reconnects = Reconnects()
        self._mirroring = RequestMirroring(self.connector.context)
        self.used_sessions = UsedSessionSender(control.send_used_sessions)
        self.sticky = StickySessions(runtime, self.sessions, self.lookups, self.used_sessions)
        self.meter = RequestMeter(clock, self.sticky.session_of, len(others) + 1)
        self._send_request_samples = control.send_request_samples
        self._send_unreachable = control.send_unreachable
        self._send_drill_samples = control.send_drill_samples
        self._metered_at = clock()
        self.spillover = SpilloverForwarder(runtime, self.meter, self.sticky, self.failover)
        self._region_retries = RegionRetries(
            runtime, self.meter, self.sticky, self.failover, self.connector
        )
        self._pauses = Pauses(clock, self.meter, control.send_pause_progress)
        self.primary_gate = PrimaryGate(runtime, self.failover, self._pauses)
        self.passwords = PasswordChecker(runtime.limit_log, clock)
        self.maintenance = MaintenanceGate(runtime)
        self._rules = self._new_rules()
        self._rules.logins = Logins(runtime, self.connector, self.failover, self.passwords)
        self._spans = SpanRecorder(runtime, control.send_spans)
        self._shared = SharedComponents(
            runtime,
            self._rules,
            self.sticky,
            self.failover,
            self.connector,
            self._mirroring,
            self.spools,
            self.meter,
            self._region_retries,
            self.primary_gate,
            self._spans,
            self._handler_type(is_traced=False),
        )
        self._long_connections = LongConnections(self._shared)
        runtime.domains.changed.connect(self._follow_domains)

        clear_loads(self._cells, self._counters(plan).slots)
        self._world = World(plan, Status())
        self.swap(self._world)
        self._sweep()

    def _new_rules(self) -> Rules:
        return Rules(
            self.runtime,
            self.limiter,
            self.sticky,
            self.failover,
            self.guard,
            self.spillover,
            self.primary_gate,
        )

    def _handler_type(self, *, is_traced: bool) -> type[RequestHandler]:
        return TracedHandler if is_traced else RequestHandler

    def _stick_tables(self) -> dict[str, StickTable]:
        return {
            name: pool.stickiness
            for name, pool in self.pools.items()
            if isinstance(pool.stickiness, StickTable)
        }

    # Configuration and status

    def swap(self, world: World) -> None:
        """Apply a new Plan or Status.

        Servers that remain in the configuration keep their connections and counters.
        """
        balancer = world.plan.balancer
        status = world.status
        assert balancer is not None

        # Note which pools have been sending their sessions to other regions until now.
        failed_over = {name for name in self._stick_tables() if not self._serves_locally(name)}

        old_pools = self.pools
        old_primaries = self._primaries()

        # A new Plan reconfigures everything, while a new Status only changes the servers' health.
        if world.plan is not self._world.plan or not self.pools:
            self._configure(world.plan, balancer, status)
        else:
            now = self.runtime.clock()
            statuses = status.for_pools(self.pools)
            for name, pool in self.pools.items():
                pool.update_status(pool.state.pool, statuses[name], now)
            self.reporter.update(status.breakers)

        self._follow_maintenance(world, balancer)
        self.meter.update(status)
        self.spillover.update(status.spillover_key, status.drill)
        self.sticky.session_share = status.session_share
        self.sticky.follow_drill(self.meter.drill, status.passed_drills)
        self.failover.swap(world, self._region_pools, self._counters(world.plan))
        self._long_connections.follow_drain()

        # When a pool serves requests again, its sessions may have moved to other regions in the
        # meantime, so its stick table can't be trusted.
        for name, table in self._stick_tables().items():
            table.drains = self.failover.draining
            if name in failed_over and self._serves_locally(name):
                table.mark_stale(self.runtime.wall_s)

        self._pauses.update(status.paused)
        self.primary_gate.update(status.leaders)
        self._choose_inspection()
        self._world = world
        if self._closes_connections:
            self.runtime.sweeper.start(self._close_after_response)
        self._report_region()
        if self._primaries() != old_primaries:
            self._long_connections.leave_standbys(self._routed(self.connections))
        self._close_on_down()
        for name in old_pools.keys() - self.pools.keys():
            old_pools[name].resume_parked(all_of_them=True)
        self._sweep_waits()
        self.serve_queues()

    def trace(self, tracing: Tracing | None) -> None:
        """Apply `tracing` from the next request on, also to open connections."""
        self._spans.share = tracing.sample if tracing else 0.0
        kind = self._handler_type(is_traced=tracing is not None)
        if kind is not self._shared.handler_type:
            self._shared = self._shared._replace(handler_type=kind)
            for connection in self.connections:
                change_class(connection.handler, kind)

    def _follow_domains(self) -> None:
        self._rules.own_paths = self.runtime.domains.own_paths
        for connection in self.connections:
            connection.forget_host()

    def _follow_maintenance(self, world: World, balancer: Balancer) -> None:
        """Compile the routes again when the first maintenance begins, and when the last one ends."""
        self.maintenance.update(world, self._counters(world.plan))
        if self.maintenance.step != self._rules.maintenance_step:
            self._rules.maintenance_step = self.maintenance.step
            secrets = world.plan.session_secret, *world.plan.old_session_secrets
            self._rules.configure(balancer, self.pools, secrets)

    def _primaries(self) -> tuple[object, ...]:
        """Return the facts that decide which regions may execute a service's writes."""
        failover = self.failover
        held = self._world.status.held
        return self.primary_gate.leaders, held, failover.moved_services, failover.foreign_table

    def _serves_locally(self, pool: str) -> bool:
        """Whether a pool serves its requests; otherwise they go to other regions."""
        return not self.failover.draining and bool(self.pools[pool].state.usable)

    def _close_idle(self) -> None:
        """Close all idle connections to servers.

        After a shift of load, the connections to other servers need their descriptors.
        """
        for connections in self._server_connections.values():
            connections.close_idle()

    def _counters(self, plan: Plan) -> Counters:
        return Counters(self._cells, plan.counters or self._slots)

    def _configure(self, plan: Plan, balancer: Balancer, status: Status) -> None:
        """Apply a new Plan to all components, and close the connections to removed servers."""
        counters = self._counters(plan)
        self._slots = counters.slots
        self.runtime.configure(plan, balancer, counters)
        self.runtime.sweep_schedule.wake_all()  # a timeout may have become shorter
        self.guard.memory.limit_bytes = balancer.buffers.memory_bytes or self._default_buffer_bytes
        self.guard.memory.body_bytes_max = balancer.buffers.body_bytes
        self.guard.disk.limit_bytes = balancer.buffers.disk_bytes
        self.guard.disk.file_bytes_max = balancer.buffers.file_bytes
        self._active_cells = [
            counters.index(name)
            for name in (
                "gslb_http_active_connections",
                "gslb_http_active_requests",
                "gslb_http_tunnels",
            )
        ]
        self.trace(plan.tracing)
        self._mirroring.configure(counters)
        self.lookups.configure(counters)
        self.meter.configure(plan)
        self._region_retries.configure(plan, counters)

        # Update the pools, and collect the server connections that they still use.
        in_use: dict[ConnectionSettings, ServerConnections] = {}
        for name in self.pools.keys() - balancer.pools.keys():
            self.pools[name].leave()
        for name in self._region_pools.keys() - balancer.region_failover.pools.keys():
            self._region_pools[name].leave()
        statuses = status.for_pools(balancer.pools)
        self.pools = {
            name: self._update_pool(pool, statuses[name], in_use, plan, self.pools)
            for name, pool in balancer.pools.items()
        }

        # The front door has no region, and doesn't count by service.
        services = ServiceCells(counters, plan if balancer.region else None)
        for pool in self.pools.values():
            pool.services = services

        self._region_pools = {
            name: self._update_pool(pool, Status(), in_use, plan, self._region_pools)
            for name, pool in balancer.region_failover.pools.items()
        }

        # Close the connections that no pool uses any more.
        for address, connections in self._server_connections.items():
            if address not in in_use:
                self.connector.retire(connections)
        self._server_connections = in_use
        self.connector.configure(balancer)

        # Connect the circuit breakers of the pools to the reporter.
        for pool in self.pools.values():
            pool.record_outcomes(self.reporter)
        recorders = {
            name: pool.recorder for name, pool in self.pools.items() if pool.recorder is not None
        }
        self.reporter.configure(recorders, status.breakers)

        # Compile the routes last, because they refer to the pools and limits.
        self.limiter.configure(balancer, counters)
        secrets = plan.session_secret, *plan.old_session_secrets
        self.sticky.configure(balancer, self.pools)
        self.failover.configure(plan)
        self._rules.configure(balancer, self.pools, secrets)
        self._tick()

    def _update_pool(
        self,
        pool: Pool,
        status: Status,
        in_use: dict[ConnectionSettings, ServerConnections],
        plan: Plan,
        previous: dict[str, ProxyPool],
    ) -> ProxyPool:
        """Return the updated pool of this name, or a new one.

        Pools with the same server share its connections if their connection settings are equal.
        """
        settings = pool.proxy_protocol, pool.wants_reports, pool.connections
        connections: dict[str, ServerConnections] = {}
        protocol, alternative = protocols_of(pool)
        for server in pool.servers:
            address = (server.host, server.port, pool.tls_to(server), *settings, server.addresses)
            host_field = pool.host_for(server).encode()
            connections[server.id] = self._connections_for((*address, protocol, host_field), in_use)
            if alternative is not None:
                connections[server.id].alternative = self._connections_for(
                    (*address, alternative, host_field), in_use
                )

        counters = self._counters(plan)
        proxy_pool = previous.get(pool.name) or ProxyPool(
            self.runtime,
            PoolState(pool, status.servers),
            counters,
            InflightCounters(self._cells, self._others),
            self._send_unreachable,
        )
        proxy_pool.update(pool, status, connections, counters, plan)
        return proxy_pool

    def _connections_for(
        self, key: ConnectionSettings, in_use: dict[ConnectionSettings, ServerConnections]
    ) -> ServerConnections:
        """Return the connections for `key`, and add them to `in_use`.

        If the previous Plan had connections with the same address and settings, they are reused.
        """
        if key not in in_use:
            in_use[key] = self._server_connections.get(key) or self._new_connections(key)
        return in_use[key]

    def _new_connections(self, key: ConnectionSettings) -> ServerConnections:
        _, _, tls, *_ = key
        if tls is not None and tls.sni_from_host:
            return ConnectionsByName(self.runtime.limit_log, *key)
        return ServerConnections(*key)

    def _report_region(self) -> None:
        """Rebuild the self-report, which the region serves at its well-known URL."""
        world = self._world
        runtime = self.runtime
        leaving = runtime.draining and not self._handover
        report = partial(self_report, runtime.balancer, world.status, leaving)
        runtime.is_ready = not (leaving or world.status.is_withdrawn or world.status.awaits_servers)
        runtime.self_report = report()
        has_more = world.status.pool_spillover or runtime.balancer.tcp_pools
        runtime.full_self_report = report(with_pools=True) if has_more else b""

    # For the worker

    def protocol(
        self, scheme: bytes = b"http", source: str = "", listener_address: str = ""
    ) -> asyncio.Protocol:
        """Create the protocol for a client connection. See Connection for the arguments."""
        if self.runtime.start_hold.is_active:
            return HeldConnection(self._shared, scheme, source, listener_address)
        return Connection(self._shared, scheme, source, listener_address)

    @property
    def active(self) -> int:
        """The number of open client connections."""
        return len(self.runtime.connections)

    def serve_queues(self) -> None:
        """Send waiting requests to servers that have free slots by now."""
        for pool in self.pools.values():
            if pool.queue is not None:
                pool.queue.serve()

    def wake_up(self) -> None:
        """Take the free slots, or the room under a concurrency limit, that another worker has left."""
        for pool in self.pools.values():
            if pool.queue is not None and pool.queue.has_parked:
                pool.resume_parked()
        self.serve_queues()

    def certify(self, keys: TlsSecrets) -> None:
        """Use these certificates and authorities for new connections to servers."""
        self.connector.certify(keys)

    # Periodic work

    @property
    def connections(self) -> set[Connection]:
        return cast("set[Connection]", self.runtime.connections)

    @property
    def _awake(self) -> set[Connection]:
        """The connections that don't rest: see `Connection.may_rest`."""
        return cast("set[Connection]", self.runtime.sweep_schedule.awake)

    def _choose_inspection(self) -> None:
        """Give the routes their additional steps while requests may leave or be refused."""
        is_passive = self.failover.is_held or self.failover.is_standby
        may_leave = self.failover.draining or is_passive or self.spillover.is_moving
        may_leave = may_leave or self.primary_gate.needs_steps
        self._rules.is_shedding = self.guard.restricts_clients or may_leave

    def _routed(self, connections: Iterable[Connection]) -> list[Connection]:
        """Return the connections with a client's tunnel or request for a pool, oldest first."""
        routed = [
            connection
            for connection in connections
            if connection.phase in (BUSY, TUNNEL)
            and connection.handler.exchange.pool is not None
            and not connection.request.is_check
        ]
        return sorted(routed, key=lambda connection: connection.request.number)

    def _recall_queued(self, connections: Iterable[Connection]) -> None:
        """Park queued requests, too. Otherwise busy servers would never become quiet for a pause."""
        for connection in self._routed(connections):
            with connection.contained():
                if self.primary_gate.recalls(connection.handler.exchange):
                    connection.handler.park()

    def _sweep_waits(self) -> None:
        """Resume the requests whose wait is over, and account for the others."""
        for pool in self.pools.values():
            pool.time_outage()
            pool.resume_parked()

        waits = (pool.awaits_primary or pool.has_requests_in_outage for pool in self.pools.values())
        if self.primary_gate.has_waits or any(waits):
            self.runtime.sweeper.start(self._account_for_waits)

    def _account_for_waits(self) -> Sweep:
        paused = self._world.status.paused
        unanswered = []
        for connection in surviving(self.connections):
            if connection.phase == BUSY and connection.request.phase != STREAMING:
                unanswered.append(connection)
            yield

        # If a pause has begun meanwhile, the list may lack a request that has just reached a server.
        # Control would then be told that the servers are quiet.
        if self._world.status.paused != paused:
            return

        without_primary = {name for name, pool in self.pools.items() if pool.awaits_primary}
        is_database_missing = not without_primary.isdisjoint(self.runtime.balancer.tcp_pools)
        self._recall_queued(unanswered)
        exchanges = [each.handler.exchange for each in self._routed(unanswered)]
        self.meter.count_waiting(exchanges)
        self.primary_gate.excuse(exchanges, is_database_missing=is_database_missing)
        self._pauses.report(exchanges)

    def _measure_load(self, late_s: float, now: float) -> None:
        """Decide whether new requests wait in a run queue. `late_s` is how late the sweep is."""
        runtime = self.runtime
        scheduler = self.runtime.scheduler
        has_backlog = scheduler.requests.delay_s + scheduler.transfers.delay_s > BACKLOG_S
        was_late = self._is_late
        self._is_late = late_s > CONGESTED_LAG_S

        # A single late sweep may only have waited for another process. It takes two in a row to
        # start congestion, but one is enough to prolong it.
        if (self._is_late and (was_late or runtime.is_congested)) or has_backlog:
            self._congested_until = now + CONGESTED_S
        runtime.is_congested = now < self._congested_until or runtime.clients.has_overflow

        self.limiter.tick(max(late_s, scheduler.requests.delay_s))

        # New requests no longer queue, and make the turns long. The queued ones would fall behind
        # them, and their delay would start the congestion again.
        if not runtime.is_congested and scheduler.requests:
            scheduler.requests.run_all()

    def _queue_transfers(self) -> None:
        """Shorten an iteration of the event loop that is taking too long.

        The transfers that it hasn't read yet continue later, from a run queue.
        """
        self.runtime.is_congested = True
        self._congested_until = max(self._congested_until, self.runtime.clock() + CONGESTED_S)
        for connection in self.connections:
            connection.queue_transfer()

    def _tick(self) -> None:
        """Set the deadlines for everything that starts before the next sweep."""
        runtime = self.runtime
        runtime.tick()
        first_byte_s = runtime.balancer.timeouts.first_byte_s
        for pool in (*self.pools.values(), *self._region_pools.values()):
            pool.try_deadline = runtime.now + (pool.state.pool.retries.per_try_s or first_byte_s)

    def _sweep(self) -> None:
        """Do the periodic work. One timer for the worker replaces one for each request."""
        runtime = self.runtime
        # Schedule the next sweep first, so that an exception can't stop the sweeps.
        self._timer = runtime.loop.call_later(SWEEP_INTERVAL_S, self._sweep)
        self._tick()
        now = runtime.now

        # Measure the load by how late this sweep is.
        due = self._sweep_due
        self._sweep_due = now + SWEEP_INTERVAL_S
        self._measure_load(now - due if due else 0.0, now)
        self.guard.sweep(self._awake, now)
        self._choose_inspection()

        if self._closes_connections:
            runtime.sweeper.start(self._close_after_response)
        if runtime.draining or self.failover.draining:
            self.used_sessions.sweep(now)
            runtime.sweeper.start(
                self._long_connections.drain, self.connections, SWEEP_INTERVAL_S, now
            )
        runtime.sweeper.start(self._long_connections.end_unfinished, now)
        self._close_on_down()
        self._sweep_waits()

        # Enforce the deadlines, and then give the slots that became free to waiting requests.
        pools = (*self.pools.values(), *self._region_pools.values())
        runtime.sweeper.start(self._expire_overdue, now)
        runtime.sweeper.start(self._rules.logins.sweep)
        runtime.sweeper.start(self._sweep_server_connections)
        for pool in pools:
            restored = pool.state.sweep(now)
            if pool.recorder is not None:
                pool.recorder.forget(restored)
            if pool.queue is not None:
                pool.queue.remove_cancelled()
        self.serve_queues()

        if now >= self._loads_due:
            # Sweeps aren't exact, and the one after a second must not come a moment too early.
            self._loads_due = now + LOADS_INTERVAL_S - SWEEP_INTERVAL_S / 2
            runtime.sweeper.start(self._publish_loads, now)
            runtime.sweeper.start(self._reconnects.sweep, self.connections, self._world, now)
            if any(pool.timing_out for pool in self.pools.values()):
                runtime.sweeper.start(
                    report_blocking_streams, self.connections, self._stream_suspects
                )
            if any(pool.state.temporary_limits for pool in self.pools.values()):
                runtime.sweeper.start(self._release_new_streams)
            if failures := runtime.failures.take():
                self.report_failures(failures)
            if samples := self.maintenance.as_evidence(self.meter.take()):
                self._send_request_samples(samples, now - self._metered_at)
                self._region_retries.observe(samples, now)
            if (drill := self.meter.drill) and (counts := drill.take()):
                self._send_drill_samples(drill.step.id, counts)
            self._metered_at = now

        self.connector.test_suspects(pools, now)
        runtime.sweeper.start(self.connector.dead_peers.sweep, now)
        self.reporter.sweep(now)
        self._spans.flush()
        runtime.publish_bytes()

    def _publish_loads(self, now: float) -> Sweep:
        for pool in self.pools.values():
            yield from pool.publish_loads(now)

    def _release_new_streams(self) -> Sweep:
        for connection in surviving(self.connections):
            if connection.request.phase == STREAMING:
                with connection.contained():
                    release_if_new_stream(connection.handler.exchange)
            yield

    def _close_on_down(self) -> None:
        """End the requests and tunnels at servers that are down. TCP sessions have their own sweep."""
        for pool in self.pools.values():
            pool.servers_to_close = pool.state.servers_to_close()

        if any(pool.servers_to_close for pool in self.pools.values()):
            self.runtime.sweeper.start(self._close_at_down_servers)

    def _close_at_down_servers(self) -> Sweep:
        for connection in surviving(self.connections):
            if connection.phase in (BUSY, TUNNEL):
                with connection.contained():
                    connection.request.close_if_server_down()
            yield

    def _sweep_server_connections(self) -> Sweep:
        """Close expired idle connections, or all idle ones if clients need their descriptors."""
        open_count = 0
        # A new Plan replaces this dict, and doesn't change it.
        for connections in self._server_connections.values():
            # The sweep may have waited for others, and must still close before the server does.
            open_count += yield from connections.sweep(self.runtime.clock())
        for pool in self.pools.values():
            yield from pool.close_idle_if_timing_out()
        if open_count > self.runtime.clients.capacity:
            for connections in self._server_connections.values():
                connections.close_idle()
                yield

    def _expire_overdue(self, now: float) -> Sweep:
        """End connections and requests that are past their deadline, and count active ones."""
        schedule = self.runtime.sweep_schedule
        yield from schedule.wake_due(now)

        # Idle connections of another balancer that are about to close don't count as active,
        # because no client waits for their end.
        closing_idle = set()
        drains = self.runtime.draining or self.failover.draining
        allows_rest = not self._closes_connections

        counts = schedule.count_resting()
        for connection in surviving(self._awake):
            phase = connection.phase
            if drains and phase == IDLE and connection.writer.closing and connection.peer.trusted:
                closing_idle.add(connection)
            try:
                # Buffered uploads and downloads have no server, and neither do requests that wait.
                has_server = phase == BUSY and connection.request.server is not None
                group = phase, connection.request.pool if has_server else None
                counts[group] += 1
                due_at = self._check(connection, now)
                if allows_rest and connection.phase == phase and connection.may_rest(now):
                    schedule.rest(connection, group, due_at, now)
            except Exception:
                with connection.contained():
                    raise
            yield

        for pool in (*self.pools.values(), *self._region_pools.values()):
            pool.active = counts[BUSY, pool]
        gauges = (
            self.active - len(closing_idle & self.connections),
            sum(count for (phase, _), count in counts.items() if phase in (BUSY, DEFERRED)),
            counts[TUNNEL, None],
        )
        for index, value in zip(self._active_cells, gauges, strict=True):
            self._cells[index] = value

    def _check(self, connection: Connection, now: float) -> float:
        """Enforce the deadlines of a connection, and return the earliest one."""
        if connection.phase in (BUSY, TUNNEL) and (upstream := connection.request.upstream):
            upstream.ensure_keepalive()
        if connection.phase == BUSY:
            return self._check_request(connection, now)
        if connection.phase == DEFERRED:  # it waits for us, so its client can't be late
            return now

        deadline = connection.deadline
        if connection.phase == TUNNEL:
            # A tunnel always sets its deadline by the balancer's timeout.
            timeouts = connection.request.deadlines.timeouts
            deadline += timeouts.tunnel_s - self.runtime.timeouts.tunnel_s
        if deadline < now:
            connection.expire()
        return deadline

    def _check_request(self, connection: Connection, now: float) -> float:
        """Hedge a request that is slow, and end one that is overdue or abandoned. See `_check`."""
        request = connection.request
        exchange = connection.handler.exchange
        self.meter.watch(exchange, now)
        if self._count_if_slow(connection):
            connection.handler.hedge()

        is_running = request.server is not None or request.phase == STREAMING
        total_s = request.deadlines.timeouts.total_s
        total_deadline = request.started - request.collected_s + (total_s or math.inf)
        if is_running and total_deadline < now:
            request.expire_total()
        elif request.deadline < now:
            connection.expire()

        if connection.phase == BUSY and connection.socket.paused:
            connection.end_if_abandoned(now)
        return min(request.deadline, total_deadline, self.meter.stalls_at(exchange))

    def _count_if_slow(self, connection: Connection) -> bool:
        exchange = connection.handler.exchange
        if exchange.is_delay_excused and exchange.request.phase == QUEUED:
            exchange.delay_excused()  # the backlog of a wait for a primary is part of that wait
        if exchange.is_slow:
            self.meter.count_if_overdue(exchange)
        return self.meter.count_if_slow(exchange)

    # Draining and closing

    def drain(self, grace_s: float, *, handover: bool = False) -> None:
        """Close each connection after its next response.

        Idle connections are closed after DRAIN_IDLE_S or BALANCER_IDLE_S.

        Args:
            grace_s: The time until `close` is called.
            handover: Another process of this node takes over, so the region's self-report doesn't
                say "draining".
        """
        self.runtime.draining = True
        self._handover = handover
        self._long_connections.tunnels.stop(grace_s, self.runtime.clock())
        self._report_region()
        self.runtime.sweeper.start(self._close_after_response)

    @property
    def _closes_connections(self) -> bool:
        """Whether clients should connect again, to another worker, node or region."""
        return self.runtime.draining or self._world.status.is_withdrawn or self.failover.draining

    def _close_after_response(self) -> Sweep:
        for connection in surviving(self.connections):
            if not self._closes_connections:
                return  # the drain was cancelled
            self.runtime.sweep_schedule.wake(connection)
            self._drain_connection(connection)
            yield

    def _drain_connection(self, connection: Connection) -> None:
        """Make the next response of a connection its last one.

        If only the region drains, connections with a login stay: it would be lost, or never succeed
        (see PrivateConnections). So do those that may have a sticky session, about which their next
        request decides. Most HTTP/2 connections stay for a minute: see regions/goaway_delay.py.
        """
        runtime = self.runtime
        request = connection.request
        if not (runtime.draining or self._world.status.is_withdrawn):
            if request.private is not None or self.failover.delays_goaway(connection):
                return

            # A connection without a method hasn't sent a request yet, so it may have a session.
            is_sticky = request.pool is not None and request.pool.stickiness
            if self.failover.session_share > 0 and (not request.method or is_sticky):
                return

        stopping = runtime.draining and not self._handover
        idle_s = BALANCER_IDLE_S if connection.peer.trusted and not stopping else DRAIN_IDLE_S
        connection.drain(runtime.clock() + idle_s)

    def close(self) -> None:
        """Abort all connections, and stop the periodic work."""
        self._timer.cancel()
        self.runtime.start_hold.close()
        self.runtime.sweeper.close()
        if self.runtime.access_log is not None:
            self.runtime.access_log.close(wait=True)
        self._spans.flush()
        self.reporter.close()
        self.connector.close()
        self._mirroring.close()
        self._rules.logins.close()
        self.passwords.close()

        for connection in tuple(self.connections):
            # Aborting raises RuntimeError if the event loop is already closing.
            with contextlib.suppress(RuntimeError):
                connection.abort()
        for connections in self._server_connections.values():
            connections.retire()
