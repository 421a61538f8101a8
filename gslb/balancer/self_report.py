"""The region's self-report: whether it has servers, by the same rules as for requests."""

import json
from collections.abc import Collection, Mapping
from dataclasses import replace

from gslb.balancer.availability import by_pool, eligible, out_of_use, without
from gslb.balancer.routing.pool_services import distinct_routes
from gslb.health.regions.region_reports import (
    HAS_SERVERS,
    HEALTHY,
    POOLS,
    TCP_POOLS_DOWN,
    WITHDRAWN,
    for_probes,
    pool_reports,
)
from gslb.model import Balancer, BreakerState, Pool, Route, Server, Split, State, Status


def self_report(
    balancer: Balancer,
    status: Status,
    draining: bool = False,
    *,
    with_pools: bool = False,
) -> bytes:
    """Return the JSON body of `/.well-known/gslb`.

    `state` is one of:

    - "draining" if the node drains. If it would otherwise be "no_servers", `has_servers` is false,
      unless the servers are only drained, too: other regions would take over their sessions.
    - "no_servers" if none of the routes that take all requests for their hosts has a usable server.
      If there is no such route, all pools count. Without region failover, one of them without a
      usable server is enough, because nobody would serve its clients. If no route has a pool, the
      TCP pools count instead, and the state is "no_servers" if none of them has a usable server.
    - "up" otherwise.

    A route without a usable server in its sign-on pool counts as one without any.

    Pools with a `role` and their routes don't count. All regions use the same primary, so clients
    would gain nothing from moving. Without HTTP pools, one such pool keeps the region up.

    Pools in maintenance count as if all their servers were up, except in `servers`.

    `healthy` is `Status.healthy`. Breakers don't change it or the state: it takes new
    requests to end them, and a region that reports no servers gets none.

    `withdrawn` is present if `Status.is_withdrawn`. Unlike the state, it says nothing about the region.

    `with_pools` adds `pools`, with an array for each `PoolReport`, and `tcp_pools_down`, with the
    TCP pools that have no usable server. The first is left out while there is nothing to report,
    and the second in a region without TCP listeners.
    """
    pools = _counted_pools(balancer)
    usable = usable_counts(balancer, replace(status, maintenance_pools=frozenset()))
    report: dict[str, object] = {
        "region": balancer.region,
        **reported_state(balancer, status, is_stopping=draining),
        "servers": {"up": sum(usable.values()), "total": sum(len(pool.servers) for pool in pools)},
        HEALTHY.name: status.healthy,
    }
    if status.is_withdrawn:
        report[WITHDRAWN.name] = True
    if with_pools and status.pool_spillover:
        report[POOLS.name] = for_probes(pool_reports(status.pool_spillover))
    if with_pools and balancer.tcp_pools:
        report[TCP_POOLS_DOWN.name] = _tcp_pools_down(balancer, status)
    return json.dumps(report).encode() + b"\n"


def _tcp_pools_down(balancer: Balancer, status: Status) -> list[str]:
    pools = (pool for pool in _tcp_pools(balancer) if pool.role is None)
    states = by_pool(status.servers)
    return sorted(pool.name for pool in pools if not _usable_servers(pool, states[pool.name], {}))


def reported_state(
    balancer: Balancer, status: Status, *, is_stopping: bool = False
) -> dict[str, object]:
    """Return `state` and `has_servers` of the self-report."""
    can_serve = status.keeps_sessions or has_servers(balancer, status)
    if status.draining or is_stopping:
        return (
            {"state": "draining"} if can_serve else {"state": "draining", HAS_SERVERS.name: False}
        )
    return {"state": "up" if can_serve else "no_servers"}


def has_servers(balancer: Balancer, status: Status) -> bool:
    """Whether the state in the self-report would be "up" if the node didn't drain."""
    return _can_serve(balancer, usable_counts(balancer, status))


def usable_counts(balancer: Balancer, status: Status) -> dict[str, int]:
    """Return the number of usable servers of each pool that counts for the region's state.

    A pool in maintenance needs none, so it counts as complete, even if discovery finds no server.
    """
    states = by_pool(status.servers)
    return {
        pool.name: (len(pool.weighted) or 1)
        if pool.name in status.maintenance_pools
        else len(_usable_servers(pool, states[pool.name], {}))
        for pool in _counted_pools(balancer)
    }


def spare_pools(balancer: Balancer, status: Status) -> set[str]:
    """Return the pools without which each of their routes still has a server, such as a canary."""
    usable = usable_counts(balancer, status)
    needed = {
        pool
        for route in distinct_routes(balancer)
        for pool in route.pools
        if not any(usable.get(other) for other in route.pools if other != pool)
    }
    needed.update(balancer.tcp_pools, (route.access.pool for route in distinct_routes(balancer)))
    return usable.keys() - needed


def idle_pools(balancer: Balancer | None) -> set[str]:
    """Return the pools that the configuration uses only with the weight 0, such as a blue one."""
    if balancer is None:
        return set()
    splits = (
        route.action for route in distinct_routes(balancer) if isinstance(route.action, Split)
    )
    used = {pool for route in distinct_routes(balancer) for pool in route.used_pools}
    used.update(
        balancer.tcp_pools, (one.mirror.pool for one in distinct_routes(balancer) if one.mirror)
    )
    return {pool for split in splits for pool in split.unweighted} - used


def is_bypassed(pool: str, balancer: Balancer, status: Status) -> bool:
    """Whether nothing leads to a pool, or it has no servers and other pools take its requests."""
    if pool not in balancer.tcp_pools and not any(
        pool in one.used_pools for one in distinct_routes(balancer)
    ):
        return True
    return usable_counts(balancer, status).get(pool) == 0 and pool in spare_pools(balancer, status)


def _can_serve(balancer: Balancer, usable: Mapping[str, int]) -> bool:
    """Whether the region can serve, given the number of usable servers of each counted pool."""
    if balancer.tcp_pools and not routed_pools(balancer):
        return any(usable.values()) or not usable  # it is empty if one of them has a role
    routes = [route for route in distinct_routes(balancer) if route.takes_any and route.pools] or [
        Route(pool, access=route.access)
        for route in distinct_routes(balancer)
        for pool in route.pools
    ]
    counted = [route for route in routes if all(name in usable for name in route.pools)]
    if not counted:
        return bool(routes)
    empty = {name for name, count in usable.items() if not count}
    unserved = [bool(route.missing_pools(empty)) for route in counted]
    if balancer.region_failover.mode != "refuse" and balancer.region_failover.services:
        return not all(unserved)
    return not any(unserved)


def routed_pools(balancer: Balancer) -> list[Pool]:
    """Return the pools that at least one route to servers uses, each once."""
    routes = (route for route in distinct_routes(balancer) if route.pools)
    names = dict.fromkeys(name for route in routes for name in route.used_pools)
    return [balancer.pools[name] for name in names]


def _tcp_pools(balancer: Balancer) -> list[Pool]:
    """Return the pools that at least one TCP listener uses, each once."""
    return [balancer.pools[name] for name in dict.fromkeys(balancer.tcp_pools)]


def _counted_pools(balancer: Balancer) -> list[Pool]:
    """Return the pools that decide the region's state and capacity."""
    if routed := routed_pools(balancer):  # TCP pools beside them may be internal
        return [pool for pool in routed if pool.role is None]
    pools = _tcp_pools(balancer)
    # The loss of the replicas must not move the clients of the primary.
    return [] if any(pool.role for pool in pools) else pools


def healthy_capacity(balancer: Balancer, status: Status, leaving: Collection[str] = ()) -> float:
    """Return the usable share of the weights of all counted pools, from 0.0 to 1.0.

    Args:
        balancer: The region's balancer.
        status: The states of its servers and breakers.
        leaving: Pools whose clients leave the region if they have no usable server. In that case,
            they don't count.
    """
    states, breakers = by_pool(status.servers), by_pool(status.breakers)
    usable = {
        pool.name: pool.weighted.values()
        if pool.name in status.maintenance_pools
        else _usable_servers(pool, states[pool.name], breakers[pool.name])
        for pool in _counted_pools(balancer)
    }
    if not usable and (balancer.tcp_pools or routed_pools(balancer)):  # because of a role
        return 1.0
    pools = [name for name, servers in usable.items() if servers or name not in leaving]
    total_weight = sum(server.weight for name in pools for server in balancer.pools[name].servers)
    if not total_weight:
        return 0.0 if status.maintenance_pools.isdisjoint(usable) else 1.0
    usable_weight = sum(server.weight for name in pools for server in usable[name])
    return round(usable_weight / total_weight, 4)


def checked_capacity(balancer: Balancer, status: Status, leaving: Collection[str] = ()) -> float:
    """Like `healthy_capacity`, by checks and overrides alone.

    This is what moves clients. One client can open breakers, and must not move the others.
    """
    return healthy_capacity(balancer, replace(status, breakers={}), leaving)


def _usable_servers(
    pool: Pool, states: Mapping[str, State], breakers: Mapping[str, BreakerState]
) -> Collection[Server]:
    """Return the available servers of `pool`; none if it panics with `panic: fail`."""
    if pool.panic == "fail" and eligible(pool, states, breakers).panic:
        return []
    if not states and not breakers:
        return pool.weighted.values()
    return without(pool.weighted, out_of_use(pool, states, breakers)).values()
