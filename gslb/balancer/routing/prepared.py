"""Builds the indexes of a new Plan's routes in short steps, while the old Plan is being served.

A worker switches to a Plan at one moment, so whatever it does then makes all requests wait.
`prepare_routes` does the slow parts first. Each result belongs to one Balancer, and is freed with it.
Routers share equal indexes, so only the hosts that have changed need new ones.

The proxy gives the same results without this preparation. It then builds the indexes of a host when
the first request for it arrives.
"""

from collections.abc import Generator

from gslb.balancer.routing.guard_filter import GuardFilter
from gslb.balancer.routing.pool_services import PoolServices, distinct_routes
from gslb.balancer.routing.possible_routes import PossibleRoutes
from gslb.balancer.routing.request_access import RequestAccess
from gslb.balancer.routing.router import Router
from gslb.common.reuse import once_per_object
from gslb.model import Balancer, Plan, Route


def prepare_routes(plan: Plan) -> Generator[None]:
    """Yield after each step. Raises ValueError if RE2 doesn't support a pattern."""
    balancer = plan.balancer
    assert balancer is not None
    PoolServices.of(plan)
    yield
    distinct_routes(balancer)
    yield
    yield from _router(balancer).prepare()
    if limited := limited_routes(balancer):
        possible, _ = limited
        yield from possible.prepare()
    if access := access_control(balancer, (plan.session_secret, *plan.old_session_secrets)):
        yield from access.with_guards.prepare()


@once_per_object
def access_control(balancer: Balancer, secrets: tuple[bytes, ...]) -> RequestAccess | None:
    """Return the access rules of a balancer and its routes, or None if there are none."""
    has_rules = balancer.access or any(route.is_restricted for route in balancer.routes)
    return RequestAccess(balancer, secrets) if has_rules else None


@once_per_object
def limited_routes(balancer: Balancer) -> tuple[PossibleRoutes, GuardFilter] | None:
    """Return what finds the routes whose limits a request must pass, or None if no route has any."""
    routes = balancer.routes
    if not any(map(_has_limits, routes)):
        return None
    return PossibleRoutes(routes, _has_limits), GuardFilter(routes, _has_limits)


def _has_limits(route: Route) -> bool:
    return bool(route.limits)


@once_per_object
def _router(balancer: Balancer) -> Router[Route]:
    """Return a router that holds the indexes, so that the proxy's own finds them ready."""
    return Router(balancer.routes, balancer.routes)
