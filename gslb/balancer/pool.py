"""The state of a pool in one worker: usable servers, active requests, the next pick.

The proxy uses it for every request. A PoolState lives as long as its pool: `update` applies a new
Plan or Status, and keeps what is known about each server (active requests, the state of the
algorithm) by its id. The proxy calls `sweep` periodically, for example to advance slow starts.

A server is *usable* if its health, its breaker and its settings let it get new requests. A usable
server is *full* at its `max_connections` or its temporary limit, or while it is overloaded, and
otherwise *free*. It is a *suspect* if this worker's last connect to it failed or was slow, which
shows before any check fails.

For example, a pool without a queue has four servers: a is down, b is full, c is a suspect, and d is
well. The algorithm's picker knows b, c and d, and is told to skip b and c. So the request goes to d.
If it fails there, the retry goes to c, because a suspect is better than no server.
"""

import itertools
from collections import Counter
from collections.abc import Callable, Collection, Container, Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import replace

from gslb.balancer.availability import EligibleServers, breaker_room, eligible, of_pool, without
from gslb.balancer.selection.algorithm import (
    PICK_TRIES_MAX,
    ObservingPicker,
    ReportingPicker,
    SharingPicker,
)
from gslb.balancer.selection.contained_picker import new_picker
from gslb.balancer.selection.hashed import KeyedPicker
from gslb.balancer.selection.inflight import ALONE, InflightCounters
from gslb.balancer.slow_start import SlowStarts
from gslb.health.load_report import LoadReport
from gslb.model import (
    WHOLE_LIMIT,
    BreakerPhase,
    BreakerState,
    LimitShare,
    Pool,
    Server,
    SlowStart,
    State,
    TemporaryLimit,
)

_NOT_READY = (State.DOWN, State.UNKNOWN)
_IN_USE = (State.UP, State.UNKNOWN)

# A server that couldn't be reached is tested again at this interval.
SUSPECT_S = 1.0


class _Union:
    """The union of two containers: the servers that were tried, and those that are full."""

    __slots__ = ("_first", "_second")

    def __init__(self, first: Container[str], second: Container[str]) -> None:
        self._first = first
        self._second = second

    def __contains__(self, item: object) -> bool:
        return item in self._first or item in self._second


class PoolState:
    """Picks the servers of one pool for one worker, and counts their active requests.

    For each try of a request, call `pick`, then `started` with the server, and `ended` when the try
    is over. The pool's algorithm makes the choice. This class keeps it away from servers that are
    unhealthy, full or recently unreachable, and sends a reduced share to those in slow start.

    `availability.py` decides which servers are usable. `max_connections` applies to all workers of
    the node together, which may have only a share of it.

    Args:
        pool: The pool's configuration.
        servers: As in `Status.servers`, by `pool/server id`. A missing server is up.

    Attributes:
        inflight: The counters of active requests that are shared with the other workers.
        observe: The picker's method of this name (see algorithm.py), or None if the algorithm has
            no use for it. An `update` with another algorithm replaces it.
        report: Like `observe`.
        hides_servers: The pool fails open: it has only servers whose checks fail. They are a
            last resort, so sessions must not find them. See `ProxyPool.failing_open`.
        limit_share: See `set_limit_share`.
        temporary_limits: See `set_temporary_limits`.
        has_slots: Whether any server has `max_connections`.
        has_queue: Whether requests wait for full servers. That needs slots.
    """

    inflight: InflightCounters = ALONE
    hides_servers = False
    has_slots = False
    has_queue = False
    _has_limits = False  # of either kind
    observe: Callable[[str, float, bool, float], None] | None
    report: Callable[[str, LoadReport, float], None] | None

    def __init__(self, pool: Pool, servers: Mapping[str, State] | None = None) -> None:
        self.pool = pool
        self._states: Mapping[str, State] = {}
        self._fail_open: AbstractSet[str] = frozenset()
        self._overloaded: AbstractSet[str] = frozenset()
        self._down: Collection[str] = ()
        self._configured: dict[str, Server] = {}
        # The same, but the usable ones have the epoch of their breaker.
        self._servers_by_id: Mapping[str, Server] = {}
        # These servers are kept out of use only by a breaker.
        self._suspended: Collection[str] = ()
        self._breakers: Mapping[str, BreakerState] = {}
        # This worker has taken these servers out, until the given time or until control decides.
        self._tripped: dict[str, float] = {}

        self._slow_starts = SlowStarts()
        self._has_slow_start = False  # whether a usable server is in slow start

        self._eligible = EligibleServers({}, 0, 0, panic=False)
        self._active: dict[str, int] = {}
        self._slotless = Counter[str]()  # see `count_slotless`
        self.set_limit_share(WHOLE_LIMIT)
        self.temporary_limits: Mapping[str, TemporaryLimit] = {}

        # Each usable server is either in `_full_servers`, if it has reached `max_connections` or
        # is overloaded, or in `_free_servers`.
        self._full_servers: dict[str, Server] = {}
        # This maps each suspect to the time of its next test. See `suspect`.
        self._suspects: dict[str, float] = {}
        self._free_servers: dict[str, Server] = {}

        self._picker = new_picker(pool.algorithm)
        self._ready: tuple[Server, ...] | None = None  # what the picker got since the last Plan
        self._picker_counts = True  # whether it needs `started` and `ended`
        self._apply(pool, of_pool(pool.name, servers or {}), {})

    # Updates

    def update(
        self,
        pool: Pool,
        servers: Mapping[str, State],
        breakers: Mapping[str, BreakerState] | None = None,
        now: float = 0.0,
        fail_open: AbstractSet[str] = frozenset(),
        overloaded: AbstractSet[str] = frozenset(),
    ) -> None:
        """Apply a new Plan or Status. Do nothing if neither changes this pool.

        Args:
            pool: The pool in the new Plan.
            servers: `Status.servers`.
            breakers: `Status.breakers`.
            now: The time, on the clock of `pick` and `sweep`.
            fail_open: The ids of its servers with `ServerFlags.may_fail_open`.
            overloaded: The ids of those with `ServerFlags.is_overloaded`.
        """
        states = of_pool(pool.name, servers)
        own_breakers = of_pool(pool.name, breakers or {})
        known = self._states, self._breakers, self._fail_open, self._overloaded
        if pool is self.pool and (states, own_breakers, fail_open, overloaded) == known:
            return
        self._fail_open = fail_open
        self._overloaded = overloaded

        # Once control has changed the breaker of a server, its decision replaces our own.
        for server_id in list(self._tripped):
            if own_breakers.get(server_id) != self._breakers.get(server_id):
                del self._tripped[server_id]

        self._begin_slow_starts(pool, states, own_breakers, now)
        self._apply(pool, states, own_breakers)

    def set_limit_share(self, share: LimitShare) -> None:
        """Use only this share of the servers' `max_connections`.

        It may change every second. So it doesn't affect `_full_servers`, and only `_is_full` knows it.
        """
        self.limit_share = share
        self._share_lower_bound = share.lower_bound

    def set_temporary_limits(self, limits: Mapping[str, TemporaryLimit]) -> None:
        """Limit servers that have no `max_connections`, by their ids.

        Like a share, these limits may change every second, and only `_is_full` knows them.
        """
        for server_id in limits.keys() - self.temporary_limits.keys():
            self.inflight.put(server_id, self.active(server_id))
        self.temporary_limits = limits
        self._has_limits = self.has_slots or bool(limits)

    def _begin_slow_starts(
        self,
        pool: Pool,
        states: Mapping[str, State],
        own_breakers: Mapping[str, BreakerState],
        now: float,
    ) -> None:
        """Begin a slow start for each server that recovers or joins."""
        # Hashing algorithms have no slow start, because each of its steps would move keys.
        if pool.algorithm.key is not None:
            return

        if pool.slow_start is not None:
            for server_id in self._newly_available(pool, states):
                self._slow_starts.start(server_id, pool.slow_start, now)

        # A breaker has its own ramp, which starts when it closes again.
        if pool.breaker is not None and pool.breaker.ramp_s:
            for server_id, breaker in own_breakers.items():
                old = self._breakers.get(server_id)
                was_open = old is not None and old.phase is not BreakerPhase.CLOSED
                if was_open and breaker.phase is BreakerPhase.CLOSED:
                    self._slow_starts.start(server_id, SlowStart(pool.breaker.ramp_s), now)

    def _newly_available(self, pool: Pool, states: Mapping[str, State]) -> Iterator[str]:
        """Yield the ids of the servers that have joined or recovered."""
        if pool is not self.pool and self.pool.servers:
            old_ids = {server.id for server in self.pool.servers}
            yield from (server.id for server in pool.servers if server.id not in old_ids)

        for server_id, old_state in self._states.items():
            if old_state in _NOT_READY and states.get(server_id) not in _NOT_READY:
                yield server_id

    def _apply(
        self, pool: Pool, states: Mapping[str, State], own_breakers: Mapping[str, BreakerState]
    ) -> None:
        """Recompute the usable servers, and pass them to the picker.

        Requests wait meanwhile. So unless the Plan is new, this only copies the tables of all
        servers, which is many times faster than a loop over them.
        """
        if pool is not self.pool or self._ready is None:
            self._ready = None
            self._configured = {server.id: server for server in pool.servers}
            self.has_slots = any(server.max_connections for server in pool.servers)
            self.has_queue = self.has_slots and pool.queue is not None
            self._has_limits = self.has_slots or bool(self.temporary_limits)

        # Control may have opened other breakers since this worker took servers out.
        while self._tripped and breaker_room(pool, states, own_breakers, self._tripped) < 0:
            self._tripped.popitem()

        self._eligible = eligible(pool, states, own_breakers, self._tripped, self._fail_open)
        self.hides_servers = self._eligible.fails_open
        with_epochs = {
            name: replace(self._configured[name], epoch=breaker.epoch)
            for name, breaker in own_breakers.items()
            if name in self._eligible.by_id
        }
        usable = {**self._eligible.by_id, **with_epochs}

        # The algorithm gets only the servers at full weight. `_pick_starting` picks those that are
        # in slow start.
        ready = tuple(self._slow_starts.divide(usable).values())
        self._has_slow_start = len(ready) < len(usable)

        is_new_algorithm = pool.algorithm != self.pool.algorithm
        if is_new_algorithm:
            self._picker = new_picker(pool.algorithm)
        if isinstance(self._picker, KeyedPicker):
            self._picker.configure(tuple(pool.weighted.values()))
        if ready != self._ready:
            self._picker.update(ready)
            self._ready = ready

        # A new picker has to learn about the requests that are already running.
        if is_new_algorithm:
            self.share_inflight(self.inflight)
            for server in pool.servers:
                for _ in range(self._active.get(server.id, 0)):
                    self._picker.started(server)

        self.pool = pool
        self._states = states
        self._breakers = own_breakers
        self._servers_by_id = self._configured | with_epochs
        self._down = {name for name, state in states.items() if state is State.DOWN}

        # Find the servers that only a breaker keeps out. They keep their sessions,
        # but the requests go to other servers for now.
        suspended = set(self._tripped)
        suspended.update(
            name
            for name, breaker in own_breakers.items()
            if breaker.phase is not BreakerPhase.CLOSED
        )
        if self._eligible.panic or not self._eligible.available:
            suspended = {name for name in suspended if name not in usable}
        self._suspended = {name for name in suspended if states.get(name, State.UP) in _IN_USE}

        # Find out here what the algorithm needs, so that the hot path only tests an attribute.
        picker = self._picker
        self._picker_counts = not pool.algorithm.ignores_load
        self.observe = picker.observe if isinstance(picker, ObservingPicker) else None
        self.report = picker.report if isinstance(picker, ReportingPicker) else None

        # Forget the suspects that are no longer usable, and sort the servers into full and free.
        self._suspects = {name: due for name, due in self._suspects.items() if name in usable}
        self._full_servers = {
            name: usable[name]
            for name in (*self._active, *self._overloaded)
            if name in usable
            if name in self._overloaded or 0 < usable[name].max_connections <= self._own_slots(name)
        }
        self._free_servers = without(usable, self._full_servers)

    def trip(self, server_id: str, until: float) -> None:
        """Take a server out of use because it has failed too often in this worker.

        It stays out until a new Status changes its breaker, or until the time `until`. Nothing
        happens if `max_open` allows no further breaker to open.
        """
        if breaker_room(self.pool, self._states, self._breakers, self._tripped) > 0:
            self._tripped[server_id] = until
            self._apply(self.pool, self._states, self._breakers)

    def shorten_trips(self, until: float) -> None:
        """Let the servers that this worker has taken out return at `until`, if not earlier."""
        for server_id, old_until in self._tripped.items():
            self._tripped[server_id] = min(old_until, until)

    def sweep(self, now: float) -> list[str]:
        """Advance slow starts. Return the tripped servers whose time is over."""
        expired = [server for server, until in self._tripped.items() if now >= until]
        for server in expired:
            del self._tripped[server]

        if (self._slow_starts and self._slow_starts.step(now)) or expired:
            self._apply(self.pool, self._states, self._breakers)
        return expired

    def probe(self, server_id: str, epoch: int, permit: int) -> Server | None:
        """Return the half-open server for a permit's request, or None if the permit is outdated."""
        breaker = self._breakers.get(server_id)
        if breaker is None or breaker.epoch != epoch or breaker.phase is not BreakerPhase.HALF_OPEN:
            return None
        if self._states.get(server_id, State.UP) not in _IN_USE:
            return None

        for server in self.pool.servers:
            if server.id == server_id and server.weight > 0:
                return replace(server, epoch=epoch, permit=permit)
        return None

    # Requests

    def pick(
        self, key: bytes | int | None, now: float, tried: Collection[str] = ()
    ) -> Server | None:
        """Choose the server for a request.

        Args:
            key: What a hashing algorithm hashes; None if the request has no key.
            now: The time in seconds.
            tried: The ids of servers to avoid.

        Returns:
            The server, or None if no usable server outside `tried` has a free slot.
        """
        if not self._free_servers:
            return None

        # Ask the algorithm for a server that is neither tried, suspect nor full.
        if self._suspects:
            tried = self._with_suspects(tried)
        skip: Container[str] = tried
        if self._full_servers:
            skip = _Union(tried, self._full_servers) if tried else self._full_servers
        server = self._picker.pick(key, now, skip)
        if self._has_slow_start:
            server = self._pick_starting(server, skip)

        # `_full_servers` reflects only this worker's requests. Together with those of the other
        # workers, the server may be full nevertheless.
        if self._has_limits and server is not None and self._is_full(server):
            return self._pick_with_free_slot(server, key, now, tried)

        # If the algorithm has given up, take the remaining servers in turn.
        if server is None:
            for server_id, candidate in self._free_servers.items():
                if server_id not in tried and not self._is_full(candidate):
                    self._free_servers[server_id] = self._free_servers.pop(server_id)
                    return candidate
        return server

    def _pick_starting(self, chosen: Server | None, skip: Container[str]) -> Server | None:
        """Return the server in slow start whose turn it is, or else the algorithm's `chosen`.

        A server that is slow after its start gets no request while it has more than twice the load
        of `chosen`.
        """
        server = self._slow_starts.next()
        if server is None or server.id in skip:
            return chosen
        if chosen is None:
            return server

        # Compare the active requests per unit of weight, cross-multiplied to avoid divisions.
        running = self._active.get(server.id, 0)
        usual = self._active.get(chosen.id, 0) + 1
        return chosen if running * chosen.weight > 2 * usual * server.weight else server

    def _pick_with_free_slot(
        self, server: Server | None, key: bytes | int | None, now: float, tried: Collection[str]
    ) -> Server | None:
        """Return `server` or another one that has a free slot, counting all workers' requests."""
        skip = set(tried) | self._full_servers.keys()
        for _ in range(PICK_TRIES_MAX):
            if server is None:
                break
            if not self._is_full(server):
                return server
            skip.add(server.id)
            server = self._picker.pick(key, now, skip)

        # The algorithm has only found full servers, and doesn't know those in slow start.
        for candidate in self._free_servers.values():
            if candidate.id not in skip and not self._is_full(candidate):
                return candidate
        return None

    def _is_full(self, server: Server) -> bool:
        """Whether all workers together have reached the node's limit for a server."""
        if not server.max_connections:
            limit = self.temporary_limits.get(server.id)
            return limit is not None and self.slots_in_use(server.id) >= limit.requests
        active = self._active.get(server.id, 0) + self.inflight.others(server.id)
        if active < server.max_connections * self._share_lower_bound:
            return False  # this quicker test is usually enough
        return self.slots_in_use(server.id) >= self.limit_share.limit_of(server)

    def _own_slots(self, server_id: str) -> int:
        return self._active.get(server_id, 0) - self._slotless.get(server_id, 0)

    def slots_in_use(self, server_id: str) -> int:
        """Return how many requests of all workers count towards a server's `max_connections`."""
        others = self.inflight.others(server_id) - self.inflight.slotless_others(server_id)
        return self._own_slots(server_id) + others

    def count_slotless(self, server_id: str, change: int) -> None:
        """Change the number of active requests that count for everything but `max_connections`."""
        self._slotless[server_id] += change
        self.inflight.put_slotless(server_id, self._slotless[server_id])
        if not self._slotless[server_id]:
            del self._slotless[server_id]
        self._update_fullness(server_id, self.active(server_id))

    def share_inflight(self, counters: InflightCounters) -> None:
        """Start sharing the counts of active requests. Overwrites those of a dead worker."""
        self.inflight = counters
        for server in self.pool.servers:
            counters.put(server.id, self.active(server.id))
            counters.put_slotless(server.id, self._slotless[server.id])
        if isinstance(self._picker, SharingPicker):
            self._picker.share_inflight(counters)

    # Servers that could not be reached

    def suspect(self, server_id: str, now: float) -> None:
        """Avoid a server until `trust` is called, because a connect failed or is slow."""
        if server_id in self._servers_by_id:  # it may have left during the connect
            self._suspects[server_id] = now + SUSPECT_S

    def trust(self, server_id: str) -> None:
        """Record that a connection to the server succeeded."""
        self._suspects.pop(server_id, None)

    @property
    def suspects(self) -> Collection[str]:
        """The ids of the servers that are avoided because a connect failed or was slow."""
        return self._suspects

    @property
    def is_unreachable(self) -> bool:
        """Whether the pool has no usable server, or only suspects."""
        return self.hides_servers or self._eligible.by_id.keys() <= self._suspects.keys()

    def suspects_to_test(self, now: float, *, at_once: bool = False) -> list[str]:
        """Return the ids of the suspects that the caller should connect to, every SUSPECT_S."""
        due = [name for name, due_at in self._suspects.items() if at_once or now >= due_at]
        for server_id in due:
            self.suspect(server_id, now)
        return due

    def has_trusted(self, tried: Collection[str]) -> bool:
        """Whether a usable server is neither tried nor a suspect. With a queue, it may be full."""
        others = (
            (*self._free_servers, *self._full_servers) if self.has_queue else self._free_servers
        )
        return any(
            server_id not in tried and server_id not in self._suspects for server_id in others
        )

    def _with_suspects(self, tried: Collection[str]) -> Collection[str]:
        """Return `tried` together with the suspects, unless that would leave no server."""
        return {*tried, *self._suspects} if self.has_trusted(tried) else tried

    def started(self, server: Server) -> None:
        """Count a request to `server`. Call this once for each try, and `ended` after it."""
        server_id = server.id
        active = self._active.get(server_id, 0) + 1
        self._active[server_id] = active

        if server.max_connections and active >= server.max_connections:
            self._update_fullness(server_id, active)
        if self._picker_counts:
            self.inflight.put(server_id, active)
            self._picker.started(server)
        elif self._has_limits:
            self.inflight.put(server_id, active)

    def ended(self, server: Server) -> None:
        """Count the end of a try. A surplus call is ignored."""
        server_id = server.id
        active = self._active.get(server_id, 0) - 1
        if active < 0:
            return

        if active:
            self._active[server_id] = active
        else:
            del self._active[server_id]

        if server_id in self._full_servers:
            self._update_fullness(server_id, active)
        if self._picker_counts:
            self.inflight.put(server_id, active)
            self._picker.ended(server)
        elif self._has_limits:
            self.inflight.put(server_id, active)

    def _update_fullness(self, server_id: str, active: int) -> None:
        """Move a usable server between free and full.

        The server is looked up by its id, because the caller's copy may have an older limit.
        """
        server = self._free_servers.get(server_id) or self._full_servers.get(server_id)
        if server is None:
            return

        limit = server.max_connections
        full = 0 < limit <= active and limit <= self._own_slots(server_id)
        if full and server_id in self._free_servers:
            self._full_servers[server_id] = self._free_servers.pop(server_id)
        elif not full and server_id in self._full_servers and server_id not in self._overloaded:
            self._free_servers[server_id] = self._full_servers.pop(server_id)

    # Sessions

    def session_server(self, server_id: str) -> Server | None:
        """Return the server unless it is down. As in HAProxy, a draining one keeps its sessions."""
        server = self._servers_by_id.get(server_id)
        if server is None or self._states.get(server_id) is not State.DOWN:
            return server
        is_last_resort = self._eligible.fails_open and server_id in self._fail_open
        return server if is_last_resort and not self.hides_servers else None

    def own_server(self, server_id: str) -> Server | None:
        """Return the server to which a client has a private connection.

        Returns None if the server is down, or if a breaker keeps it out of use.
        """
        return None if server_id in self._suspended else self.session_server(server_id)

    def full(self, server_id: str) -> bool:
        """Whether the server is at its limit or overloaded, or its breaker is open."""
        if server_id in self._full_servers or server_id in self._suspended:
            return True
        if not self._has_limits:
            return False
        server = self._servers_by_id.get(server_id)
        return server is not None and self._is_full(server)

    def spills(self, server_id: str) -> bool:
        """Whether a session's request goes to another server, because it can't wait for its own.

        A server that is overloaded or at a temporary limit is soon back, and an error until then is
        better than a lost login.
        """
        if self.has_queue or server_id in self._overloaded or server_id in self.temporary_limits:
            return server_id in self._suspended
        return self.full(server_id)

    def awaited_server(self, server_id: str) -> Server | None:
        """Like `own_server`, for a queued request, from which no server is hidden."""
        usable = self._free_servers.get(server_id) or self._full_servers.get(server_id)
        return usable or self.own_server(server_id)

    def only(self, server_id: str) -> Server | None:
        """Return a specific server, for a request that no other server can handle.

        Returns None if the server is full, not usable, or a suspect.
        """
        server = self._free_servers.get(server_id)
        if server is None or server_id in self._suspects:
            return None
        return None if self._is_full(server) else server

    @property
    def has_free_slot(self) -> bool:
        """Whether a server that is no suspect has room, counting the requests of all workers."""
        return any(map(self.only, self._free_servers))

    def others(self, tried: Collection[str]) -> list[Server]:
        """Return the untried servers with a free slot, for a session whose own is unavailable."""
        skip = self._with_suspects(tried)
        return [
            server
            for server in self.candidates()
            if server.id not in skip and not self.full(server.id)
        ]

    def candidates(self) -> Iterable[Server]:
        """Return the servers that may get new sessions, including full ones."""
        if self.hides_servers:
            return ()
        return itertools.chain(self._free_servers.values(), self._full_servers.values())

    @property
    def weight_factors(self) -> Mapping[str, float]:
        """The share of its weight that each server in slow start has now."""
        return self._slow_starts.factors

    # For metrics and status

    def active(self, server_id: str) -> int:
        """Return the number of this worker's active requests on the server."""
        return self._active.get(server_id, 0)

    @property
    def running(self) -> Mapping[str, int]:
        """This worker's active requests by server id, including servers that left the pool."""
        return self._active

    @property
    def usable(self) -> int:
        """How many servers may get requests, including full ones, unless they are hidden."""
        return 0 if self.hides_servers else len(self._free_servers) + len(self._full_servers)

    def is_overloaded(self, server: Server | None = None) -> bool:
        """Whether a server, or else all usable ones, have `ServerFlags.is_overloaded`."""
        if server is not None:
            return server.id in self._overloaded
        return not self._free_servers and self._full_servers.keys() <= self._overloaded

    @property
    def usable_servers(self) -> Collection[Server]:
        """The servers that may get requests, including full ones."""
        return self._eligible.by_id.values()

    def servers_to_close(self) -> Collection[str]:
        """Return the ids of the servers whose active connections must end (`close_on_down`)."""
        if not self.pool.close_on_down:
            return ()
        # As HAProxy's `on-marked-up shutdown-backup-sessions`. `_active` also has removed servers.
        if self.pool.single_active and self._eligible.by_id:
            return self._active.keys() - self._eligible.by_id.keys()
        # Servers that are down get new requests in this mode, so they keep the old ones, too.
        if self._eligible.panic and self.pool.panic == "all":
            return ()
        return self._down
