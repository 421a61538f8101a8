"""Finds the requests that get around the limits of a route, because one without them comes first.

A limit on `/login` before an unlimited catch-all is no such case: it gets all that it matches. Neither
is a route that names a part of the limited paths, such as `/api/health` before `/api/*`, or one for
the same paths with a limit of its own, such as a partner's quota.
"""

from collections.abc import Iterator

from gslb.config.requests.outcome import Demands
from gslb.config.requests.paths import Paths
from gslb.config.requests.table import RouteTable, Website, has_methods
from gslb.config.requests.ways_around import (
    HostGuard,
    Way,
    depends_on_fields,
    is_exception,
    taken_requests,
)
from gslb.model import Route


def ways_around_limits(table: RouteTable) -> Iterator[Way]:
    """Yield a way for each limit that any client can avoid. The label is the name of the limit."""

    def is_lost(route: Route, limited: Route) -> bool:
        if route.listener or route.client or set(limited.limits) <= set(route.limits):
            return False
        has_own = _writes_limits(table, route) and not set(route.limits) <= set(limited.limits)
        if has_own and _has_paths(table, limited, Paths.of(route)):
            return False
        return route.conditional or table.share_servers(route, limited)

    taken = taken_requests(table, is_lost, lambda route: bool(route.limits) and not route.takes_any)
    for site, limited, route, sample in taken:
        # The operator trusts the clients of a route that demands more than the limited one.
        demanded = Demands.of_policy(limited.access).lacks(Demands.of_policy(route.access))
        for name in limited.limits if demanded <= {"deny"} else ():
            if _is_missed(table, site, route, limited, name):
                guard = HostGuard(table, site.host, limited, name)
                yield Way("limit", table, sample, route, guard, set(), route.pools[0])


def lies_within(way: Way, paths: Paths) -> bool:
    """Return whether the limited route matches all that the route of a way takes for some paths.

    If so, that route would be unreachable after it. If not, the limit would hit other requests there.
    """
    route, limited = way.route, way.guard.route
    assert route is not None
    assert limited is not None
    if limited.conditions or (limited.hosts and not route.hosts):
        return False
    return has_methods(limited, route.methods) and _has_paths(way.table, limited, paths)


def lost_by_reordering(way: Way) -> list[str]:
    """Return the limits of a way's route that the limited route would get around if it came first."""
    table, route, limited = way.table, way.route, way.guard.route
    assert route is not None
    assert limited is not None
    if depends_on_fields(route) or is_exception(limited, route, Paths.of(limited), Paths.of(route)):
        return []
    site = table.site_of(way.guard.host)
    return [name for name in route.limits if _is_missed(table, site, limited, route, name)]


def _writes_limits(table: RouteTable, route: Route) -> bool:
    """Return whether a route has `limits` itself, rather than from its service."""
    return "limits" in table.section(route).model_fields_set


def _has_paths(table: RouteTable, route: Route, paths: Paths) -> bool:
    return any(one.includes(paths) for one in table.written_paths(route))


def _is_missed(table: RouteTable, site: Website, route: Route, limited: Route, name: str) -> bool:
    """Return whether a route needs a limit, and neither has it in another way nor does without it."""
    balancer, section, last = table.balancer, table.section(route), site.routes[-1]
    limit = balancer.limits[name]
    if name in route.limits:
        return False
    if limit.apply == "all" or all(name in balancer.pools[one].limits for one in route.pools):
        return False
    if limit.concurrency is not None and not table.share_servers(route, limited):
        return False
    # Like `auth: none`, a route's `limits` lifts what the whole site has, but not what one path has.
    is_general = not _writes_limits(table, limited) or (last.takes_any and name in last.limits)
    is_waived = is_general and _writes_limits(table, route)
    return not is_waived and name not in section.may_bypass
