"""Finds the pools that leave clients without servers after a change of the configuration.

It compares routes, because a pool may be renamed or unused. For example, `/api/*` moves from the
working pool api to api-v2, whose servers are down. Then api-v2 is *lost*. It isn't if api was down,
too, or if the route splits its requests between both pools.
"""

from collections.abc import Collection, Hashable

from gslb.model import Plan, Route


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
    before = _routes(old)
    after = _routes(new)
    served = {match for match, route in before.items() if not route.missing_pools(dead)}
    if served:
        served |= after.keys() - before.keys()  # a new route takes its clients from the others
    routes = (after[match] for match in after.keys() & served)
    return tuple(sorted({pool for route in routes for pool in route.missing_pools(failing)}))


def _routes(plan: Plan) -> dict[Hashable, Route]:
    """Return the routes to pools, and one for each TCP listener. Of equal ones, the first counts."""
    assert plan.balancer is not None
    routes: dict[Hashable, Route] = {
        (route.hosts, route.path, route.pattern, route.methods, route.conditions): route
        for route in reversed(plan.balancer.routes)
        if route.pools
    }
    return routes | {one.address: Route(one.pool) for one in plan.listeners if one.pool}
