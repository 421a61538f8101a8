"""Decides which states of servers are problems, and which of these page."""

from collections.abc import Collection, Iterator, Mapping

from gslb.balancer.availability import by_pool
from gslb.balancer.depleted_splits import depleted_splits
from gslb.balancer.self_report import healthy_capacity, spare_pools
from gslb.control.health.problems.checks import (
    check_redirected,
    region_capacity_short,
    servers_down,
    standby_down,
    unclear_primary,
)
from gslb.control.health.problems.state_changes import StateChanges, flapping_servers
from gslb.control.health.servers.roles import PoolRoles
from gslb.control.health.servers.rows import server_rows
from gslb.control.health.servers.states import checked_state, displayed_state
from gslb.control.health.servers.view import ServerHealth
from gslb.health.primaries import Primaries
from gslb.model import Balancer, State, Status
from gslb.model.identifiers import ServerKey
from gslb.model.problems import Problem
from gslb.runtime.component import NodeSnapshot


class ServerAlerts:
    """Call `find` at least once a second. problems/checks.py has the texts."""

    def __init__(self, health: ServerHealth, roles: PoolRoles) -> None:
        self._health = health
        self._roles = roles
        self._state_changes = StateChanges()

    def find(
        self, snapshot: NodeSnapshot, paused: Collection[str], unreachable: Mapping[str, str]
    ) -> Iterator[Problem]:
        """Yield the problems.

        Args:
            snapshot: The state of the node.
            paused: The pools that may lack a database, because of `gslb pause`.
            unreachable: By pool, a region that reaches the primary which this node doesn't.
        """
        health = self._health
        balancer = snapshot.plan.balancer
        if balancer is None:
            return
        threshold = snapshot.rules.capacity_short.below
        if snapshot.status.is_withdrawn:
            threshold = 0.0  # no client depends on the servers that this node reaches
        healthy = healthy_capacity(balancer, snapshot.status)
        yield from region_capacity_short(balancer.region, healthy, threshold)
        exempt = {*health.overrides, *health.with_role}
        # A server that keeps crashing flaps, even if `restart_timeout` keeps it up each time.
        restarted = {key: State.DOWN for key, one in health.checked.items() if one.has_restarted}
        states = {**restarted, **snapshot.status.servers}
        counts = self._state_changes.update(states, exempt, snapshot.now)
        yield from flapping_servers(balancer.region, balancer.pools, counts)
        # `servers_down` hides `capacity_short`, so it must page in its place.
        spare = spare_pools(balancer, snapshot.status) if threshold <= healthy < 1.0 else set()
        last_resorts: dict[str, set[str]] = {}
        for split in depleted_splits(snapshot.plan, snapshot.status):
            for pool in split.lost:
                last_resorts.setdefault(pool, set()).update(split.remaining)
        spare -= last_resorts.keys()
        yield from self._find_servers_down(snapshot.status, threshold, spare, last_resorts)
        yield from self._find_unclear_primaries(paused, unreachable, snapshot.now)
        yield from self._find_dead_standbys(balancer, paused)
        redirected = {one.key.pool for one in health.checked.values() if one.is_redirected}
        for pool in sorted(redirected):
            yield check_redirected(balancer.region, pool)

    def _find_dead_standbys(self, balancer: Balancer, paused: Collection[str]) -> Iterator[Problem]:
        health = self._health
        errors: dict[str, dict[str, str]] = {}  # by pool and server
        since: dict[str, float] = {}
        for key in health.with_role.keys() - {*health.overrides, *health.in_maintenance}:
            watched = health.checked[key]
            liveness = watched.liveness
            if liveness is not None and liveness.state is displayed_state(watched) is State.DOWN:
                pool, server = ServerKey.parse(key)
                errors.setdefault(pool, {})[server] = watched.reason
                since[pool] = min(liveness.since, since.get(pool, liveness.since))
        for pool in sorted(errors.keys() - paused):
            # Without a primary, `no_leader` lists all servers.
            if self._roles.primaries(balancer.pools[pool]) is not Primaries.NONE:
                yield standby_down(balancer.region, pool, errors[pool], since[pool])

    def _find_unclear_primaries(
        self, paused: Collection[str], unreachable: Mapping[str, str], now: float
    ) -> Iterator[Problem]:
        health = self._health
        if health.balancer is None:
            return
        pools = [pool for pool in health.balancer.pools.values() if pool.role]
        rows = by_pool(server_rows(health, now) if pools else {})
        for pool in pools:
            if pool.name in paused:
                continue
            servers = rows[pool.name]
            # A server whose first checks are still running may turn out to be the primary.
            if all(row.state is not State.UNKNOWN for row in servers.values()):
                results = {server: row.reason for server, row in servers.items()}
                region = health.balancer.region
                primaries = self._roles.primaries(pool)
                reached_by = unreachable.get(pool.name)
                yield from unclear_primary(region, pool.name, primaries, results, reached_by)

    def _find_servers_down(
        self,
        status: Status,
        threshold: float,
        spare: set[str],
        last_resorts: Mapping[str, set[str]],
    ) -> Iterator[Problem]:
        """Report the pools with servers that are down without an override.

        Args:
            status: The last one that was published.
            threshold: The share of a pool's servers below which the problem pages.
            spare: The pools that never page, because others take their requests.
            last_resorts: For each lost pool of a depleted split, the pools that remain.
        """
        health = self._health
        pools: dict[str, dict[str, tuple[str, float]]] = {}
        for key, state in status.servers.items():
            if state is State.DOWN and key not in health.overrides and key not in health.with_role:
                pool, server = ServerKey.parse(key)
                watched = health.checked.get(key)
                # It may have recovered since the last Status.
                if watched is not None and checked_state(watched) is State.DOWN:
                    pools.setdefault(pool, {})[server] = (watched.reason, watched.tracker.since)
        for name, down in pools.items():
            if health.balancer is not None and name in health.balancer.pools:
                count = len(health.balancer.pools[name].servers)
                page_below = 0.0 if name in spare else threshold
                rest = last_resorts.get(name, ())
                yield servers_down(health.balancer.region, name, count, down, page_below, rest)
