"""Predicts what overrides of pools and servers do to a region, for previews and the safety rules.

Such an override moves clients in two ways. The region reports a lower healthy fraction, which may
lower its traffic weight. And once a service's main route has no usable server left, the region
forwards its requests, as if the service were drained there. The main route is the one for any path.

The node that an operator asks is usually an edge, which doesn't check servers. It takes their states
from the tables of the region's nodes. Without those, it assumes that the configured ones are healthy.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cache
from typing import NamedTuple

from gslb.config.requests.table import RouteTable
from gslb.config.schema.config import Config
from gslb.control.overrides.resolution import Facts
from gslb.control.traffic.server_table import ServerRows
from gslb.health.overrides.index import OverrideIndex
from gslb.health.overrides.kinds import Drain, Override, states_in, stops_clients, weights_in
from gslb.health.overrides.targets import matches
from gslb.model import OverrideTarget, Plan, RegionStatus, Route, ServerKey, State, service_key
from gslb.steering.traffic_weight import WeightEvidence

TABLE_LAG_S = 15.0  # a large table may show an override for this long after its end
_UNNAMED = "?"  # stands for the servers that no table lists. Only a wildcard matches it

# By region and node.
Tables = Mapping[str, Mapping[str, ServerRows]]


class _Server(NamedTuple):
    weight: float
    is_healthy: bool


class _PoolWeights(NamedTuple):
    """By pool: the weight of the servers that take new clients, and that of all servers."""

    usable: Mapping[str, float]
    total: Mapping[str, float]


class ServerOutlook:
    """The servers of the regions, under any overrides. Create one for each request.

    Args:
        config: The current configuration.
        plan: The current Plan.
        tables: Those that are known.
        recent: The overrides of states that are active, or have ended within TABLE_LAG_S. A table
            doesn't show the health of their servers, which are assumed to be healthy. Otherwise a
            deployment would be refused a server right after it has brought back the previous one.
    """

    def __init__(
        self, config: Config, plan: Plan, tables: Tables, recent: Sequence[Override]
    ) -> None:
        self._balancers = config.balancers
        self._plan = plan
        self._tables = tables
        self._recent = OverrideIndex(recent)
        self._servers = cache(self._find_servers)
        self._routes = cache(
            lambda name: RouteTable(config.balancers[name], plan.regions[name], plan.services)
        )

    def with_lost_pools(self, overrides: Sequence[Override]) -> list[Override]:
        """Add a drain of each `service@region` whose main route has no usable server."""
        return [*overrides, *self._drains(overrides, with_primaries=True)]

    def predict(self, facts: Facts, overrides: Sequence[Override]) -> tuple[Facts, Facts]:
        """Return what decides the steering now, and after a change of pools or servers to these."""
        before, after = dict(facts.evidence), dict(facts.evidence)
        for region in self._regions({*facts.overrides} ^ {*overrides}):
            old, new = (self._healthy(region, each) for each in (facts.overrides, overrides))
            if old != new:  # the reported fraction may not show the previous change yet
                evidence = facts.evidence.get(region, WeightEvidence())
                before[region] = evidence._replace(healthy=old)
                after[region] = evidence._replace(healthy=new)

        # Requests wait for a primary, instead of moving.
        lost, still_lost = (
            [*self._drains(each, with_primaries=False)] for each in (facts.overrides, overrides)
        )
        # What is down for lack of servers comes up when it has one again. A table shows that the
        # region's nodes are running.
        regained = {one.parsed_target for one in {*lost} - {*still_lost}}
        regained = {one for one in regained if self._tables.get(one.region)}
        up = dict.fromkeys((one.region for one in regained), RegionStatus(State.UP))
        keys = set(map(str, regained))
        return replace(facts, overrides=[*facts.overrides, *lost], evidence=before), replace(
            facts,
            regions={**facts.regions, **up},
            services={key: one for key, one in facts.services.items() if key not in keys},
            overrides=[*overrides, *still_lost],
            evidence=after,
        )

    def emptied_pools(self, before: Sequence[Override], after: Sequence[Override]) -> list[str]:
        """Return each `region/pool` that loses its last usable server."""
        return [
            str(OverrideTarget(region, pool))
            for region in self._regions({*before} ^ {*after})
            for pool in sorted(self._empty_pools(region, after) - self._empty_pools(region, before))
        ]

    def services_of(self, region: str, pools: set[str]) -> list[str]:
        """Return the services whose main route in a region has only these pools."""
        return [
            name
            for name in (self._plan.services if region in self._balancers else ())
            if (routes := self._main_routes(region, name))
            if all(own.missing_pools(pools) for own in routes)
        ]

    def _regions(self, overrides: Collection[Override]) -> list[str]:
        """Return the regions in whose servers these overrides or a table can make a difference."""
        patterns = {one.parsed_target.region for one in overrides if one.parsed_target.pool}
        patterns.update(self._tables)
        return [name for name in self._balancers if any(matches(one, name) for one in patterns)]

    def _drains(self, overrides: Sequence[Override], *, with_primaries: bool) -> Iterator[Drain]:
        for region in self._regions(overrides):
            pools = self._balancers[region].pools
            empty = self._empty_pools(region, overrides)
            empty = {name for name in empty if with_primaries or not pools[name].role}
            for name in self.services_of(region, empty) if empty else ():
                yield Drain(target=service_key(name, region), stamp=(0, 0, ""))

    def _main_routes(self, region: str, service: str) -> list[Route]:
        """Return a service's main routes."""
        if pool := self._plan.services[service].tcp_pool:
            return [Route(pool)]
        table = self._routes(region)
        # The routes of a service hide those that its region has for all hosts.
        reached = (table.route_for(one, service) for one in table.of_host(service) if one.pools)
        routes = [one for one in reached if one and one.pools]
        return [one for one in routes if one.takes_any] or routes

    def _healthy(self, region: str, overrides: Sequence[Override]) -> float:
        """Return the fraction that the region would report: see `healthy_capacity`."""
        balancer, table = self._balancers[region], self._routes(region)
        routes = (one for host in table.hosts for one in table.of_host(host) if one.pools)
        routed = {pool for one in routes for pool in one.used_pools}
        if not balancer.routes:
            routed = routed or set(balancer.pools)
        counted = [name for name in routed if not balancer.pools[name].role]
        usable, total = self._weights(region, overrides)
        weight = sum(total[name] for name in counted)
        return round(sum(usable[name] for name in counted) / weight, 4) if weight else 0.0

    def _empty_pools(self, region: str, overrides: Sequence[Override]) -> set[str]:
        usable = self._weights(region, overrides).usable
        return {name for name, weight in usable.items() if not weight}

    def _weights(self, region: str, overrides: Sequence[Override]) -> _PoolWeights:
        states, weights = OverrideIndex(states_in(overrides)), OverrideIndex(weights_in(overrides))
        usable = dict.fromkeys(self._balancers[region].pools, 0.0)
        total = dict(usable)
        for key, server in self._servers(region).items():
            state, own_weight = states.of_server(region, *key), weights.of_server(region, *key)
            weight = server.weight * (own_weight.factor if own_weight else 1.0)
            is_usable = not stops_clients(state) if state else server.is_healthy
            usable[key.pool] += weight if is_usable else 0.0
            total[key.pool] += weight
        return _PoolWeights(usable, total)

    def _find_servers(self, region: str) -> dict[ServerKey, _Server]:
        pools = self._balancers[region].pools
        tables = self._tables.get(region, {}).values()
        servers: dict[ServerKey, _Server] = {}
        unlisted = Counter[str]()
        if not tables:
            for name, pool in pools.items():
                servers |= {
                    ServerKey(name, one.name): _Server(one.weight, True) for one in pool.servers
                }
                unlisted[name] = int(bool(pool.discovery) or not pool.servers)
        for table in tables:
            unlisted |= Counter(table.pools) - Counter(row.pool for row in table.rows)
            for row in table.rows:
                key = ServerKey(row.pool, row.server)
                is_healthy = (
                    row.state in {"up", "unknown"}
                    or (key in servers and servers[key].is_healthy)  # one node is enough to use it
                    or self._recent.of_server(region, *key) is not None
                )
                if row.state not in {"inactive", "unused"}:
                    servers[key] = _Server(row.weight, is_healthy)
        # A full table leaves out the healthy servers.
        servers |= {ServerKey(name, _UNNAMED): _Server(n, True) for name, n in unlisted.items()}
        return {key: server for key, server in servers.items() if key.pool in pools}
