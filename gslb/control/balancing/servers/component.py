"""The registry of servers that are added or changed at run time.

Changes are saved in a database, merged into the Plan, and shared with the region's other nodes.
changes.py computes the effect of a change, plans/pools.py the resulting pools, and replication.py
what the nodes share.

The database (database.py) is accessed from a dedicated thread. While it is unavailable, the rows in
memory stay in use, changes are refused with the reason, and control tries to open it every second.
The changes of other nodes still apply, and are saved later.
"""

import asyncio
import contextlib
import logging
import time
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from gslb.balancer.own_address import is_own_address
from gslb.common.json_documents import json_fields
from gslb.common.signals import Signal
from gslb.common.tasks import SerialExecutor, run_once
from gslb.common.text import some_names
from gslb.control.balancing.servers.changes import (
    change_server,
    not_found,
    register_server,
    remove_server,
)
from gslb.control.balancing.servers.database import FILE, ServerTable
from gslb.control.balancing.servers.models import validation_error
from gslb.control.balancing.servers.overlay import (
    ServerListing,
    find_server,
    list_servers,
    preview_change,
)
from gslb.control.balancing.servers.replication import SERVERS, RegistryCopy, ServerEntry
from gslb.control.balancing.servers.responses import (
    PartialSettings,
    RegistryEntry,
    RegistryState,
    RegistryStatus,
    ServerDetails,
    ServerPreview,
)
from gslb.control.cluster.members import DISCOVERY_S, Member, Members
from gslb.control.health.responses import MonitoredServer
from gslb.control.health.servers.monitor import ServerMonitor
from gslb.control.plans.component import Plans
from gslb.control.plans.pools import Rows
from gslb.control.traffic.models import TrafficSummary
from gslb.control.traffic.sampler import TrafficSampler
from gslb.errors import ChangeRefused, DatabaseUnavailable
from gslb.health.probing.runner import TARGETS_MAX
from gslb.model import INACTIVE, Balancer, Registration, ServerKey, State
from gslb.model.units import iso_time
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext
from gslb.runtime.publisher import Publisher

# How long startup waits for the rows. If they arrive later, a new Plan is built.
LOAD_TIMEOUT_S = 1.0
# How long readiness waits for the rows of the region's other nodes, of which there may be none.
FIRST_ROWS_MAX_S = DISCOVERY_S
CHECK_INTERVAL_S = 10.0  # of the database file
# The interval for attempts to open the database.
TICK_S = 1.0
# The minimum time between two Plans. Changes in between are batched.
PLAN_INTERVAL_S = 0.2
# How long shutdown waits for the database to close.
CLOSE_TIMEOUT_S = 2.0
# How long a change waits for earlier ones.
LOCK_TIMEOUT_S = 3.0
# `/status` lists at most this many corrupt files.
CORRUPT_FILES_MAX = 10

# A pending change: given the Unix time, it returns the server's new row, or None to delete the row.
PendingChange = Callable[[float], Registration | None]
log = logging.getLogger("gslb.registry")


class ServerRegistry(Component):
    """Stores the servers that are added to a region, or changed, at run time.

    The admin API and the autoscaler call `register`, `change` and `remove`. A change is written to
    the database before it takes effect, and reaches the workers with the next Plan. For a dry run,
    pass the result of `registration`, `modification` or `removal` to `preview`.

    Args:
        is_new_start: Whether the whole node has started, and not only its control process.

    Attributes:
        reason: Why the database is unavailable; "" if it is available.
        removed: A signal that is sent after rows have been removed, at this node or another.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        publisher: Publisher,
        monitor: ServerMonitor,
        traffic: TrafficSampler,
        members: Members,
        *,
        is_new_start: bool,
    ) -> None:
        self._context = context
        self._plans = plans
        self._publisher = publisher
        self._monitor = monitor
        self._traffic = traffic
        self._members = members

        # Until the database is open, use the rows of the previous control process.
        self._copy = RegistryCopy(context.node, plans.registry_rows, context.now_ms())
        # The last result of `report`, with the inputs from which it was computed.
        self._report_cache: tuple[object, list[object]] = None, []
        self.reason = "not open yet"
        self.removed: Signal[[Collection[ServerKey]]] = Signal()

        self._table = ServerTable(Path(context.directory.path) / FILE)
        self._executor = SerialExecutor("registry")
        self._lock = asyncio.Lock()
        self._corrupt_files: deque[str] = deque(maxlen=CORRUPT_FILES_MAX)
        self._plan_timer: asyncio.TimerHandle | None = None
        self._planned_at = 0.0
        self._check_at = time.monotonic()
        self._open_task: asyncio.Task[None] | None = None
        section = plans.config.regions[context.region].balancer
        is_alone = not members.has_store or (section is not None and section.nodes == 1)
        self._awaits_first_rows = is_new_start and not is_alone
        self._started_at = time.monotonic()
        members.watch(self._merge, SERVERS)

    @property
    def rows(self) -> Rows:
        """The current rows. The mapping is replaced, never modified."""
        return self._copy.rows

    # Lifecycle

    async def prepare(self) -> None:
        """Load the rows for the first Plan, waiting at most LOAD_TIMEOUT_S."""
        self._open_task = run_once("opening the registry", self._open())
        await asyncio.wait({self._open_task}, timeout=LOAD_TIMEOUT_S)

        if self.rows is not self._plans.registry_rows:
            self._plans.set_registry_rows(self.rows)

    async def run(self) -> None:
        """Save the changes of other nodes, and reopen the database after a failure, until it is cancelled."""
        while True:
            if not self._table.is_open and (self._open_task is None or self._open_task.done()):
                self._open_task = run_once("opening the registry", self._open())

            if self._table.is_open and (self._copy.unsaved or time.monotonic() >= self._check_at):
                await self._save_unsaved()

            # The rows may have been replaced when the database was opened.
            if self.rows is not self._plans.registry_rows:
                self._schedule_plan()

            await asyncio.sleep(TICK_S)

    async def stop(self) -> None:
        """Save what is left, and close the database, waiting at most CLOSE_TIMEOUT_S."""
        if self._plan_timer is not None:
            self._plan_timer.cancel()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_TIMEOUT_S):
                if self._table.is_open and self._copy.unsaved:
                    await self._save_unsaved()
                await self._run_in_thread(self._table.close)
        self._executor.shutdown(wait=False)

    @property
    def _balancer(self) -> Balancer:
        balancer = self._plans.plan.balancer
        assert balancer is not None
        return balancer

    async def _run_in_thread[T](self, work: Callable[..., T], *args: Any) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._executor, lambda: work(*args))

    async def _open(self) -> None:
        """Open the database and read its rows. A corrupt file is set aside and replaced."""
        async with self._lock:
            try:
                entries = await self._run_in_thread(self._table.open)
            except DatabaseUnavailable as error:
                self._mark_unavailable(error)
                if error.corrupt:
                    # `_replace_file` logs its failure, and the next tick retries.
                    with contextlib.suppress(DatabaseUnavailable):
                        await self._replace_file(error)
                return

            self._mark_available()
            usable = [entry for entry in entries if not self._is_invalid(entry.row)]
            self._copy.restore(usable, self._context.now_ms())

    def _is_invalid(self, row: Registration) -> bool:
        """Validate a row. An invalid row stays in the database, and is logged."""
        problem = validation_error(row)
        if problem:
            log.error(
                "ignoring the invalid row %s of the server registry",
                row.key,
                extra={"reason": problem},
            )
        return bool(problem)

    async def _replace_file(self, error: DatabaseUnavailable) -> None:
        """Rename a corrupt file, and create a new one from the rows in memory.

        Raises:
            DatabaseUnavailable: If that fails too.
        """
        entries = {entry.key: entry for entry in self._copy.entries()}

        def replace() -> Path:
            renamed = self._table.set_aside()
            self._table.open()
            self._table.save(entries)
            return renamed

        try:
            renamed = await self._run_in_thread(replace)
        except DatabaseUnavailable as new_error:
            self._mark_unavailable(new_error)
            raise

        self._corrupt_files.append(str(renamed))
        self._mark_available()
        log.error(
            "%s; renamed it to %s, and created a new one with the %d servers in memory",
            error,
            renamed.name,
            len(self.rows),
        )

    def _mark_unavailable(self, error: DatabaseUnavailable) -> None:
        # The database is retried every second, so log only when the reason changes.
        if str(error) != self.reason:
            log.error(
                "the server registry is unavailable; changes are refused, traffic is unaffected",
                extra={"reason": str(error)},
            )
        self.reason = str(error)

    def _mark_available(self) -> None:
        if self.reason:
            log.info("opened the server registry: %s", self._table.path)
        self.reason = ""

    # Changes

    async def register(
        self,
        key: ServerKey,
        host: str,
        port: int,
        changes: PartialSettings,
        *,
        from_driver: bool = False,
    ) -> bool:
        """Add or update a server, and return whether it is new. See ServerEntry for `from_driver`.

        Raises:
            ChangeRefused: If the registration is invalid, or exceeds a limit.
            DatabaseUnavailable: If it can't be saved.
        """
        is_new = find_server(self._plans.declared_pools, self.rows, key) is None
        await self._change(
            key, self.registration(key, host, port, changes), from_driver=from_driver
        )
        return is_new

    async def change(self, key: ServerKey, changes: PartialSettings) -> None:
        """Change the settings of a server.

        Raises:
            ChangeRefused: If the server doesn't exist, or the registry is full.
            DatabaseUnavailable: If the change can't be saved.
        """
        await self._change(key, self.modification(key, changes))

    async def remove(self, key: ServerKey) -> None:
        """Remove a registered server. Its active requests are allowed to finish.

        Raises:
            ChangeRefused: If the server doesn't exist, or is configured or discovered.
            DatabaseUnavailable: If the change can't be saved.
        """
        await self._change(key, self.removal(key))
        self.removed.send([key])

    def registration(
        self, key: ServerKey, host: str, port: int, changes: PartialSettings
    ) -> PendingChange:
        """Return a pending change that registers a server.

        Raises:
            ChangeRefused: If the address is this node's own, or there are too many servers.
        """
        pools = self._plans.declared_pools
        if is_own_address(host, port, self._plans.own_addresses):
            raise ChangeRefused(f"gslb itself listens at {host} port {port}", 400, "port")

        # The limit applies only to new servers. An existing one may always register again.
        count = sum(len(pool.servers) for pool in self._balancer.pools.values())
        if count >= TARGETS_MAX and find_server(pools, self.rows, key) is None:
            raise ChangeRefused(f"a node checks at most {TARGETS_MAX} servers", 409)

        return lambda now: register_server(pools, self.rows, key, host, port, changes, now)

    def modification(self, key: ServerKey, changes: PartialSettings) -> PendingChange:
        """Return a pending change to the settings of a server."""
        return lambda now: change_server(self._plans.declared_pools, self.rows, key, changes, now)

    def removal(self, key: ServerKey) -> PendingChange:
        """Return a pending change that removes a server."""

        def decide(_now: float) -> None:
            # This only checks the removal, and raises ChangeRefused if it isn't allowed.
            remove_server(self._plans.declared_pools, self.rows, key)

        return decide

    def preview(self, key: ServerKey, change: PendingChange) -> ServerPreview:
        """Return the effect of a pending change, without applying it.

        Raises:
            ChangeRefused: If the change would be refused.
            DatabaseUnavailable: If the database isn't open.
        """
        if not self._table.is_open:
            raise DatabaseUnavailable(self.reason)

        new = change(self._context.unix_s())
        pools = self._plans.declared_pools

        # The preview describes only this server, so the other rows aren't needed.
        rows = {} if new is None else {key: new}
        return preview_change(find_server(pools, self.rows, key), find_server(pools, rows, key))

    async def _change(
        self, key: ServerKey, change: PendingChange, *, from_driver: bool = False
    ) -> None:
        """Apply one change at a time. Cancelling the caller doesn't interrupt a commit."""
        try:
            async with asyncio.timeout(LOCK_TIMEOUT_S):
                await self._lock.acquire()
        except TimeoutError:
            raise DatabaseUnavailable("other changes are in progress: try again") from None

        # Shield the commit, or else a cancellation could leave a row on disk that isn't in memory.
        await asyncio.shield(
            asyncio.create_task(self._commit(key, change, from_driver=from_driver))
        )

    async def _commit(self, key: ServerKey, change: PendingChange, *, from_driver: bool) -> None:
        """Compute, save and apply a change, and release the lock that the caller acquired."""
        try:
            new_row = change(self._context.unix_s())

            # Write to the database first, so that a failure leaves the rows in memory unchanged.
            if new_row is not self.rows.get(key):
                pools = self._plans.declared_pools
                now_ms = self._context.now_ms()
                entry = self._copy.new_entry(key, new_row, pools, now_ms, from_driver=from_driver)
                await self._write(key, entry)
                self._copy.put(key, entry, now_ms)
                if entry is None:  # the local row may have hidden one of the other nodes
                    for member in self._members.known.values():
                        self._merge(member)
                self._schedule_plan()
        finally:
            self._lock.release()

    async def _write(self, key: ServerKey, entry: ServerEntry | None) -> None:
        """Save or delete an entry. If it raises DatabaseUnavailable, nothing has changed."""
        if not self._table.is_open:
            raise DatabaseUnavailable(self.reason)

        try:
            await self._run_in_thread(self._table.save, {key: entry})
        except DatabaseUnavailable as error:
            if not error.corrupt:
                self._mark_unavailable(error)
                raise

            # The new file is created from the rows in memory, which don't include this change. The
            # caller has to repeat it.
            await self._replace_file(error)
            raise DatabaseUnavailable(
                f"{error}; it is renamed, and a new one is created: try again"
            ) from error

        self._mark_available()

    def _schedule_plan(self) -> None:
        """Schedule a new Plan, no earlier than PLAN_INTERVAL_S after the last one."""
        if self._plan_timer is None:
            wait_s = max(0.0, self._planned_at + PLAN_INTERVAL_S - time.monotonic())
            self._plan_timer = asyncio.get_running_loop().call_later(wait_s, self._update_plan)

    def _update_plan(self) -> None:
        """Build a new Plan, unless the current one already has the current rows."""
        self._plan_timer = None
        if self.rows is self._plans.registry_rows:
            return

        self._planned_at = time.monotonic()
        self._plans.set_registry_rows(self.rows)
        log.info("the changes of the server registry are applied")

    async def _save_unsaved(self) -> None:
        """Save the changes of other nodes.

        Even without any, this replaces a lost file while its rows are in memory.
        """
        self._check_at = time.monotonic() + CHECK_INTERVAL_S
        async with self._lock:
            entries = {key: self._copy.get(key) for key in self._copy.unsaved}
            try:
                await self._run_in_thread(self._table.save, entries)
            except DatabaseUnavailable as error:
                self._mark_unavailable(error)
                if error.corrupt:
                    # `_replace_file` logs its own failure.
                    with contextlib.suppress(DatabaseUnavailable):
                        await self._replace_file(error)
                return

            self._copy.mark_saved(entries)
            self._mark_available()

    # The other nodes of the region

    def awaits_first_rows(self, now: float) -> bool:
        """Return whether the Plan of a node that has just started may lack the others' changes."""
        if not self._awaits_first_rows:
            return False
        others = self._members.of_region(self._context.region, now)
        has_arrived = bool(others) and all(other.has_values for other in others)
        if has_arrived and self.rows is self._plans.registry_rows:
            self._awaits_first_rows = False
        elif now - self._started_at >= FIRST_ROWS_MAX_S:
            self._awaits_first_rows = False
            log.info("no other node has sent its list of servers within %g s", FIRST_ROWS_MAX_S)
        return self._awaits_first_rows

    def report(self) -> Mapping[str, object]:
        pools = self._plans.declared_pools
        inputs = self._copy.version, pools
        if inputs != self._report_cache[0]:
            self._report_cache = inputs, [entry.to_json() for entry in self._copy.shared(pools)]
        return {SERVERS.name: self._report_cache[1]}

    def _merge(self, member: Member) -> None:
        before = self.rows
        self._copy.merge(member.get(SERVERS), self._plans.declared_pools, self._context.now_ms())
        keys = before.keys() | self.rows.keys()
        if changed := [str(key) for key in keys if self.rows.get(key) != before.get(key)]:
            log.info("%s has passed on changes of %s", member.node, some_names(changed))
            self._schedule_plan()
        if removed := before.keys() - self.rows.keys():
            self.removed.send(removed)

    def unconfirmed(self, key: ServerKey, nodes: Iterable[str]) -> list[str]:
        """Return those of the region's other nodes that may lack the last change of a server."""
        entry = self._copy.get(key)
        if entry is None or entry not in self._copy.shared(self._plans.declared_pools):
            return []
        known = self._members.known
        return [
            node for node in nodes if node not in known or not entry.is_in(known[node].get(SERVERS))
        ]

    def is_from_driver(self, key: ServerKey) -> bool:
        entry = self._copy.get(key)
        return entry is not None and entry.from_driver

    # Status and metrics

    def active_servers(self) -> dict[str, int]:
        """Return the number of servers that accept new requests, by pool."""
        states = self._publisher.status.servers
        counts = dict.fromkeys(self._balancer.pools, 0)
        for name, pool in self._balancer.pools.items():
            for server in pool.servers:
                state = states.get(f"{name}/{server.id}", State.UP)
                if server.weight > 0 and state in {State.UP, State.UNKNOWN}:
                    counts[name] += 1
        return counts

    def summary(self) -> TrafficSummary:
        """Return the traffic of the region and of each pool (control/traffic/summary.py)."""
        return self._traffic.summary(active=self.active_servers())

    def servers(self) -> Iterator[ServerDetails]:
        """Yield the settings, state and counters of every declared or registered server.

        The set of servers is fixed at the time of the call.
        """
        states = self._monitor.rows()
        listings = tuple(list_servers(self._plans.declared_pools, self.rows))
        return (self._describe_server(listing, states) for listing in listings)

    def server(self, key: ServerKey) -> ServerDetails:
        """Return one entry of `servers`. Raises ChangeRefused if the server doesn't exist."""
        listing = find_server(self._plans.declared_pools, self.rows, key)
        if listing is None:
            raise not_found(key)
        return self._describe_server(listing, self._monitor.rows())

    def _describe_server(
        self, listing: ServerListing, states: Mapping[str, MonitoredServer]
    ) -> ServerDetails:
        row = listing.row
        unused_state = "inactive" if listing.effective.status == INACTIVE else "unused"
        health = states.get(str(listing.key))
        stats = self._traffic.of(listing.key)
        average_s = stats.average_s

        return ServerDetails(
            **json_fields(listing.effective),
            pool=listing.pool,
            server_id=listing.server_id,
            origin=listing.origin,
            state=str(health.state) if health else unused_state,
            reason=health.reason if health else listing.note,
            overloaded=health is not None and health.overloaded,
            temporary_limit=health.temporary_limit if health else None,
            check_age_s=health.age_s if health else None,
            since_s=health.since_s if health else None,
            declared=listing.declared,
            differs=tuple(listing.differs),
            note=listing.note,
            created_at=iso_time(row.created_at) if row is not None else None,
            updated_at=iso_time(row.updated_at) if row is not None else None,
            active_connections=stats.active,
            total_requests=stats.total,
            failed_requests=stats.failed,
            average_response_time=None if average_s is None else round(average_s, 6),
            cpu_usage=stats.cpu,
            memory_usage=stats.memory,
        )

    def gauge(self, put: Callable[..., None]) -> None:
        put("gslb_registry_ok", not self.reason)

    def describe(self) -> RegistryStatus:
        """Return the state of the database, and the servers that have a row in it."""
        servers = {
            str(listing.key): RegistryEntry(listing.origin, listing.note, listing.differs)
            for listing in list_servers(self._plans.declared_pools, self.rows)
            if listing.row is not None
        }
        registry = RegistryState(
            ok=not self.reason,
            reason=self.reason,
            rows=len(self.rows),
            corrupt_files=tuple(self._corrupt_files),
            servers=servers,
        )
        return RegistryStatus(registry)
