"""Holds the evidence about all servers of a node, and applies states.py to it."""

from collections.abc import Iterable, Mapping
from functools import cache

from gslb.control.health.models import SavedServers
from gslb.control.health.responses import STANDBY
from gslb.control.health.servers.evidence import WatchedPool, WatchedServer
from gslb.control.health.servers.states import (
    checked_state,
    displayed_reason,
    displayed_state,
    may_fail_open,
    server_state,
)
from gslb.control.health.servers.watch import RestoredServers, watch_pools, watch_server
from gslb.health.passive.samples import RequestSample
from gslb.health.primaries import Role
from gslb.model import Balancer, Plan, Pool, ServerFlags, State, TemporaryLimit
from gslb.model.identifiers import ServerKey

# Servers with the same flags share one object, so a Status is quick to compare and to pickle.
_shared_flags = cache(ServerFlags)


class ServerHealth:
    """The health of a region node's servers, each of which is identified by `pool/server id`.

    Attributes:
        balancer: That of the last Plan; None at an edge.
        restored: Set this before the first Plan, to continue with the states of the last run.
        checked: The servers that have a health check.
        with_role: The roles of those in a pool with a role.
        unchecked: The others, which count as up.
        in_maintenance: The servers that their settings drain.
        overrides: The forced state of servers, and its reason.
    """

    def __init__(self) -> None:
        self.balancer: Balancer | None = None
        self.restored = RestoredServers(SavedServers(), is_recent=False)
        self.pools: dict[str, WatchedPool] = {}
        self.checked: dict[str, WatchedServer] = {}
        self.with_role: dict[str, Role] = {}
        self.unchecked: list[str] = []
        self.in_maintenance: set[str] = set()
        self.overrides: Mapping[str, tuple[State, str]] = {}

    def configure(self, plan: Plan) -> None:
        """Apply a Plan with a balancer."""
        assert plan.balancer is not None
        restored = self.restored if self.balancer is None else None
        self.balancer = plan.balancer
        previous, self.checked = self.checked, {}
        self.unchecked = []
        self.in_maintenance = set()
        for pool in plan.balancer.pools.values():
            for server in pool.servers:
                key = str(ServerKey(pool.name, server.id))
                if server.draining:
                    self.in_maintenance.add(key)
                if one := watch_server(plan.balancer, pool, server, previous.get(key), restored):
                    self.checked[key] = one
                else:
                    self.unchecked.append(key)
        self.with_role = {
            key: one.role for key, one in self.checked.items() if one.role is not None
        }
        self.pools = watch_pools(plan, self.checked, self.pools)

    def record_requests(self, samples: Iterable[RequestSample], now: float) -> list[str]:
        """Count the requests of servers whose checks time out. Return those that begin to shed load."""
        began = []
        for sample in samples:
            pool, name = sample.group.pool, sample.group.server
            if name is None:
                continue
            key = str(ServerKey(pool, name))
            if key not in self.checked or self.forced(key) is State.UP:
                continue
            shedder = self.checked[key].shedder
            was_overloaded = shedder.is_overloaded
            shedder.record_requests(sample, now, self.pools[pool].busy.answered_slowly_at(name))
            if shedder.is_overloaded and not was_overloaded:
                began.append(key)
        return began

    # For the Status

    def states(self) -> dict[str, State]:
        """Return the state of every server that isn't up."""
        failing = {key for key, one in self.checked.items() if checked_state(one) is not State.UP}
        states: dict[str, State] = {}
        for key in failing | self.in_maintenance | self.overrides.keys():
            state = self.state_of(key, maintenance=key in self.in_maintenance)
            if state is not State.UP:
                states[key] = state
        return states

    def state_of(self, key: str, *, maintenance: bool = False) -> State:
        """Return a server's state. By default, maintenance is left out: it doesn't end a role."""
        watched = self.checked.get(key)
        checks = State.UP if watched is None else checked_state(watched)
        return server_state(
            checks, forced=self.forced(key), has_role=key in self.with_role, maintenance=maintenance
        )

    def forced(self, key: str) -> State | None:
        return self.overrides[key][0] if key in self.overrides else None

    def checked_in(self, pool: Pool) -> set[str]:
        return self.checked.keys() & {str(ServerKey(pool.name, one.id)) for one in pool.servers}

    def is_set_aside(self, key: str) -> bool:
        """Whether an operator has decided a server's state, by an override or by its settings."""
        return key in self.overrides or key in self.in_maintenance

    def flags(self, kept_open: set[str], *, is_draining: bool) -> dict[str, ServerFlags]:
        """Return `Status.server_flags`. No server fails open while this node is draining."""
        fail_open = set() if is_draining else self._fail_open()
        timing_out = {key for key, watched in self.checked.items() if watched.is_timing_out}
        overloaded = self.overloaded()
        flags = {
            key: _shared_flags(
                may_fail_open=key in fail_open,
                is_timing_out=key in timing_out,
                is_overloaded=key in overloaded,
                is_kept_open=key in kept_open,
            )
            for key in fail_open | timing_out | overloaded | kept_open
        }
        for key, limit in self.temporary_limits().items():
            flags[key] = flags.get(key, ServerFlags())._replace(temporary_limit=limit)
        return flags

    def _fail_open(self) -> set[str]:
        return {
            key
            for key, watched in self.checked.items()
            if may_fail_open(watched) and not self.is_set_aside(key)
        }

    def overloaded(self) -> set[str]:
        """Return the servers that load shedding keeps new requests from."""
        return {
            key
            for key, watched in self.checked.items()
            if watched.shedder.is_overloaded and self.forced(key) is not State.UP
        }

    def temporary_limits(self) -> dict[str, TemporaryLimit]:
        """Return the limits of the servers that have one."""
        return {
            key: watched.limiter.limit
            for key, watched in self.checked.items()
            if watched.limiter and watched.limiter.limit and self.forced(key) is not State.UP
        }

    # For other components

    def slow_pools(self) -> set[str]:
        """Return the pools in which the last check of a server has timed out."""
        return {watched.key.pool for watched in self.checked.values() if watched.has_timed_out}

    def failing(self) -> dict[str, str]:
        """Return the servers that are forced up although their checks fail, with the errors."""
        errors = {}
        for key, (state, _) in self.overrides.items():
            watched = self.checked.get(key)
            if state is State.UP and watched is not None and checked_state(watched) is State.DOWN:
                errors[key] = displayed_reason(watched)
        return errors

    def failing_for_s(self, pool: str, now: float) -> float:
        """Return for how long all checks of a pool have failed."""
        watched = self.pools.get(pool)
        return 0.0 if watched is None else max(0.0, now - watched.history.failing_since)

    def reaches(self, pool: str) -> bool:
        """Return whether this node reaches any server of a pool, by its last check."""
        if pool not in self.pools:  # the caller has yet to get the new Plan
            return True
        for server, watched in self.pools[pool].members:
            if watched is None:
                return True
            # A shared server that fails does so for all nodes. One on loopback is this node's own.
            is_own_failure = displayed_state(watched) is State.DOWN and server.is_host_local
            if watched.is_reachable and not is_own_failure:
                return True
        return False

    def by_health(self, key: str) -> tuple[State, str] | None:
        """Return a server's state and reason by its checks alone; None if it isn't checked."""
        watched = self.checked.get(key)
        return None if watched is None else (checked_state(watched), watched.reason)

    def passed_at(self, key: str) -> float | None:
        """Return when a server's last check began, if it has confirmed the state up or standby."""
        watched = self.checked.get(key)
        if watched and (checked_state(watched) is State.UP or displayed_state(watched) == STANDBY):
            return watched.passed_at
        return None

    def is_standby(self, key: str) -> bool:
        """Return whether a server would get requests if it became the primary."""
        if key not in self.with_role or self.is_set_aside(key):
            return False
        return displayed_state(self.checked[key]) == STANDBY
