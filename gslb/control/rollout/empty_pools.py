"""Finds the pools that leave clients without servers after a change of the configuration.

It compares routes, because a pool may be renamed or unused. For example, `/api/*` moves from the
working pool api to api-v2, whose servers are down. Then api-v2 is *lost*. It isn't if api was down,
too, or if the route splits its requests between both pools.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable

from gslb.model import Plan


def lost_pools(
    old: Plan, new: Plan, dead: Collection[str], failing: Collection[str]
) -> tuple[str, ...]:
    """Return the pools whose clients lose their last server from `old` to `new`.

    A route that had no server before can't lose one. Routes count as the same if they match the
    same requests, whatever their pools are.

    Args:
        old: The Plan of a region before the change.
        new: Its Plan after the change.
        dead: The pools of `old` without a usable server.
        failing: The same for `new`.
    """
    before = _pools_by_route(old)
    after = _pools_by_route(new)
    served = {route for route, pools in before.items() if not set(pools) <= set(dead)}
    unserved = {route for route, pools in after.items() if set(pools) <= set(failing)}
    if served:
        served |= after.keys() - before.keys()  # a new route takes its clients from the others
    lost = unserved & served
    return tuple(sorted({pool for route in lost for pool in after[route]}))


def _pools_by_route(plan: Plan) -> dict[Hashable, tuple[str, ...]]:
    """Return the pools of each route and TCP listener. Of equal routes, the first one counts."""
    assert plan.balancer is not None
    routes: dict[Hashable, tuple[str, ...]] = {
        (route.hosts, route.path, route.pattern, route.methods, route.conditions): route.pools
        for route in reversed(plan.balancer.routes)
        if route.pools
    }
    return routes | {
        listener.address: (listener.pool,) for listener in plan.listeners if listener.pool
    }
