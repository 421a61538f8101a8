"""Lists the routes of a region: which requests each one matches, and where it sends them.

Everyone with read access sees this table. It therefore omits the values of conditions, which may
be secrets, and the bodies of fixed responses.
"""

from __future__ import annotations

from itertools import chain, islice

from gslb.config.compile.balancer import compile_routes
from gslb.config.schema.region import BalancerSection
from gslb.control.status.region_responses import ConditionSummary, RegionRoutes, RouteSummary
from gslb.model import Redirect, Region, Respond, Route, Split

ROUTES_SHOWN_MAX = 1000


def route_table(balancer: BalancerSection, region: Region) -> RegionRoutes:
    """Return the number of routes, and the first ROUTES_SHOWN_MAX in order of evaluation.

    A route with several paths counts as one for each.
    """
    compiled = (compile_routes(section, region, {}) for section in balancer.routes)
    routes = list(islice(chain.from_iterable(compiled), ROUTES_SHOWN_MAX))
    total = sum(len(section.match.path_patterns) for section in balancer.routes)
    if not routes:  # the only pool serves everything
        routes = [Route(next(iter(balancer.pools)))]
    return RegionRoutes(max(1, total), [_row(route) for route in routes])


def _row(route: Route) -> RouteSummary:
    action = route.action
    weights = action.weights if isinstance(action, Split) else [(pool, 1) for pool in route.pools]
    total_weight = sum(weight for _, weight in weights)
    return RouteSummary(
        host=", ".join(route.hosts),
        path=route.path,
        regex=route.pattern,
        methods=list(route.methods),
        conditions=[
            ConditionSummary(condition.source, condition.name, condition.kind)
            for condition in route.conditions
        ],
        pools={pool: round(weight / total_weight, 4) for pool, weight in weights},
        mirror=route.mirror.pool if route.mirror is not None else "",
        status=action.status if isinstance(action, Redirect | Respond) else None,
        redirect=action.to if isinstance(action, Redirect) else "",
    )
