"""Tells which of gslb's own 403 and 404 responses, and which challenges, are due to a revision that is on trial.

For example, the confirmed revision denies /admin, and a new one has a wrong `allow` for all paths.
The 403 for /orders is then a new denial. That for /admin isn't, so a client can't make a revision
look bad by asking for it. Only routes and access rules are evaluated, so limits never count.

A challenge is new only if the request needed no login before. So a wrong password for a path that
has always had one doesn't count either.
"""

from collections.abc import Mapping
from http import HTTPStatus

from gslb.balancer.routing.access import AccessControl
from gslb.balancer.routing.router import Router
from gslb.http.request import Request
from gslb.model import Address, Balancer, Route

DENIALS = frozenset({HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND})


class NewDenials:
    """Compares the rules of a balancer with `Plan.reference_rules`."""

    def __init__(self, balancer: Balancer, references: Mapping[str, Balancer]) -> None:
        self._own = _Rules(balancer)
        distinct = {id(one): one for one in references.values()}  # most services share theirs
        compiled = {key: _Rules(one) for key, one in distinct.items()}
        self._references = {service: compiled[id(one)] for service, one in references.items()}

    def includes(
        self,
        service: str,
        request: Request,
        client: Address,
        *,
        has_certificate: bool,
        is_challenge: bool = False,
    ) -> bool:
        """Whether the balancer denies or challenges a request that the reference would have let through."""
        reference = self._references.get(service)
        if reference is None or reference.denies(request, client, has_certificate):
            return False
        if is_challenge:
            return not reference.needs_login(request)
        return self._own.denies(request, client, has_certificate)


class _Rules:
    def __init__(self, balancer: Balancer) -> None:
        self._router = Router(balancer.routes, balancer.routes)
        self._access = AccessControl(balancer, ())

    def denies(self, request: Request, client: Address, has_certificate: bool) -> bool:
        route = self._router.choose(request)
        if route is None or route.refuses_all:
            return True
        return bool(self._access.refusal(route, request, client, has_certificate=has_certificate))

    def needs_login(self, request: Request) -> bool:
        route = self._router.choose(request)
        return route is not None and bool(self._access.logins(route, request))


def may_deny_others(old: Balancer, new: Balancer) -> bool:
    """Whether two balancers differ in any setting that decides which requests are denied."""

    def settings(route: Route) -> object:
        match = route.hosts, route.path, route.pattern, route.methods, route.conditions
        return match, route.access, route.refuses_all

    return (old.access, *map(settings, old.routes)) != (new.access, *map(settings, new.routes))
