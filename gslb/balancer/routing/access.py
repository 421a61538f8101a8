"""Decides whether a client may send a request: the keys `allow` and `deny`.

A request must pass the rule of the balancer and that of its route. But servers get the path as the
client sent it, and they don't all read it as routes do (normal_path.py):

- Express and IIS ignore case, Tomcat ignores what follows `;` in a segment, and IIS reads a
  backslash as `/`. So a request must also pass the rule of the route that matches if its path is
  read in these ways.
- Servers differ in which `..` they resolve: many read `/admin/..%2fpublic` as a path below /admin.
  So a path with `..` must pass the rules of all routes of its host. Browsers never send one.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace

from gslb.balancer.routing.normal_path import decoded_path, normal_path
from gslb.balancer.routing.router import Router
from gslb.http.probe_token import is_signed_check
from gslb.http.request import Request
from gslb.model import AccessRule, Address, Balancer, Route

_SEGMENT_PARAMETERS = re.compile(";[^/]*")


class AccessControl:
    """The access rules of a balancer and of its routes.

    Args:
        balancer: The balancer.
        secrets: The keys with which the cluster's health checks may be signed.
    """

    __slots__ = ("_for_all", "_lenient_router", "_secrets")

    def __init__(self, balancer: Balancer, secrets: Sequence[bytes]) -> None:
        self._for_all = balancer.access
        self._secrets = secrets
        self._lenient_router: Router[Route] | None = None
        if any(route.access is not None for route in balancer.routes):
            routes = [_ignoring_case(route) for route in balancer.routes]
            self._lenient_router = Router(routes, routes)

    def permits(self, route: Route | None, request: Request, client: Address) -> bool:
        """Return whether a request may pass.

        Args:
            route: The request's route, if it has one.
            request: The request as the client sent it.
            client: The verified address of the client, or NOBODY.
        """
        routes = (route, *self._other_routes(request))
        rules: list[AccessRule | None] = [route.access for route in routes if route is not None]
        if all(rule.permits(client) for rule in (self._for_all, *rules) if rule is not None):
            return True
        return is_signed_check(request, self._secrets)

    def _other_routes(self, request: Request) -> Sequence[Route | None]:
        """Return the routes to which a server may think that the request's path belongs."""
        router = self._lenient_router
        if router is None:
            return ()

        paths = _lenient_paths(request.path.decode("ascii"))
        if any("/../" in path + "/" for path in paths):
            return router.of_host(request.host)
        return [_route_for_path(router, request, path) for path in paths]


def _lenient_paths(received: str) -> set[str]:
    """Return the ways in which servers may read a path, in lower case."""
    # Tomcat removes parameters before it decodes the path, so `%2f` doesn't end one.
    spellings = {received, _SEGMENT_PARAMETERS.sub("", received)}
    decoded = (decoded_path(path).replace("\\", "/") for path in spellings)
    return {_SEGMENT_PARAMETERS.sub("", path).lower() for path in decoded}


def _route_for_path(router: Router[Route], request: Request, path: str) -> Route | None:
    """Return the route that the request would have with this path."""
    route = router.find(request.host, path)
    if route is None or not route.conditional:
        return route
    target = path.encode("ascii") + request.target[len(request.path) :]
    return router.choose(Request(request.method, request.host, target, request.head, b""))


def _ignoring_case(route: Route) -> Route:
    """Return a route that matches the lower-case form of each path that `route` matches."""
    if route.pattern:
        return replace(route, pattern=f"(?i){route.pattern}")
    return replace(route, path=normal_path(route.path.lower()))
