"""Tells which of gslb's own refusals and challenges are due to a revision that is on trial.

For example, the confirmed revision denies /admin, and a new one has a wrong `allow` for all paths.
The 403 for /orders is then a new denial. That for /admin isn't, so a client can't make a revision
look bad by asking for it. Only routes and access rules are evaluated, so limits never count.

A challenge is new only if the request needed no login before. So a wrong password for a path that
has always had one doesn't count either.

A *guard* is a route with `allow`, `deny`, a client certificate, a login or a 4xx response. A denial
names its guard by the route's path, and never by that of the request, which the client chooses.
"""

from collections import defaultdict
from collections.abc import Mapping
from http import HTTPStatus
from typing import NamedTuple

from gslb.balancer.routing.access import AccessControl
from gslb.balancer.routing.pool_services import PoolServices
from gslb.balancer.routing.router import Router
from gslb.http.request import Request
from gslb.model import Address, Balancer, Plan, Route

DENIALS = frozenset({HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND})


class NewDenial(NamedTuple):
    """The refusal of a request.

    Attributes:
        guard: The `path_label` of the route that refuses it. None if the balancer's own rule does,
            or if it has no route.
    """

    guard: str | None


class NewDenials:
    """Compares the rules of a balancer with `Plan.reference_rules`."""

    def __init__(self, balancer: Balancer, references: Mapping[str, Balancer]) -> None:
        self._own = _Rules(balancer)
        distinct = {id(one): one for one in references.values()}  # most services share theirs
        compiled = {key: _Rules(one) for key, one in distinct.items()}
        self._references = {service: compiled[id(one)] for service, one in references.items()}

    def find(
        self,
        service: str,
        request: Request,
        client: Address,
        *,
        has_certificate: bool,
        is_challenge: bool = False,
    ) -> NewDenial | None:
        """Return the denial or challenge of a request, if the reference would have let it through."""
        reference = self._references.get(service)
        if reference is None or reference.denial(request, client, has_certificate):
            return None
        if is_challenge:
            return None if reference.challenge(request) else self._own.challenge(request)
        return self._own.denial(request, client, has_certificate)


class _Rules:
    def __init__(self, balancer: Balancer) -> None:
        self._router = Router(balancer.routes, balancer.routes)
        self._access = AccessControl(balancer, ())

    def denial(self, request: Request, client: Address, has_certificate: bool) -> NewDenial | None:
        route = self._router.choose(request)
        if route is None:
            return NewDenial(None)
        if refusal := self._access.refusal(route, request, client, has_certificate=has_certificate):
            return NewDenial(None if refusal.route is None else refusal.route.path_label)
        if route.refuses_all:
            return NewDenial(route.path_label if route.is_guard else None)
        return None

    def challenge(self, request: Request) -> NewDenial | None:
        route = self._router.choose(request)
        routes = [] if route is None else self._access.login_routes(route, request)
        return next((NewDenial(one.path_label) for one in routes if one.access.auth), None)


def _settings(route: Route) -> object:
    """Return all that decides which requests a route denies."""
    match = route.hosts, route.path, route.pattern, route.methods, route.conditions
    return match, route.access, route.refuses_all


def may_deny_others(old: Balancer, new: Balancer) -> bool:
    """Whether two balancers differ in any setting that decides which requests are denied."""
    return (old.access, *map(_settings, old.routes)) != (new.access, *map(_settings, new.routes))


def new_guards(plan: Plan, references: Mapping[str, Balancer]) -> dict[str, list[str]]:
    """Return by service the paths of a region's guards that the service's reference lacks."""
    assert plan.balancer is not None
    distinct = {id(one): one for one in references.values()}
    known = {key: set(map(_settings, one.routes)) for key, one in distinct.items()}
    paths = defaultdict[str, list[str]](list)
    for route, services in zip(plan.balancer.routes, PoolServices.of(plan).by_route, strict=True):
        for service in services if route.is_guard else ():
            if service in references and _settings(route) not in known[id(references[service])]:
                paths[service].append(route.path_label)
    return dict(paths)
