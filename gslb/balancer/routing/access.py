"""Decides whether a client may send a request: `allow`, `deny`, `client_certificate` and `auth`.

A request must pass the rule of the balancer, that of its route, and those of the other routes to
which a server may think that it belongs (possible_routes.py). If one of those responds with a client
error, it counts as a rule that denies everyone.

An unknown client matches no `client`, and anybody can become unknown by sending a wrong signature. So
that this avoids no guard, it is refused wherever a guarded route with `client` might have applied.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

from gslb.balancer.routing.paths_below import implicit_guards
from gslb.balancer.routing.possible_routes import PossibleRoutes
from gslb.balancer.routing.router import Router
from gslb.http.probe_token import is_signed_check
from gslb.http.request import Request
from gslb.model import Address, Auth, Balancer, Route


class AccessDenial(NamedTuple):
    """Why a request is refused, as in `own_responses.ERRORS`, and by which route, if by any."""

    reason: str
    route: Route | None


def trusts_listener(route: Route, request: Request) -> bool:
    """Return whether a route accepts the certificates that a request's listener has verified.

    Another listener than that of the route may trust other authorities.
    """
    return not route.conditions or route.listener in ("", request.listener)


def _for_any_client(route: Route) -> Route:
    return replace(route, conditions=tuple(o for o in route.conditions if o.source != "client"))


class _ClosedPaths:
    """Tells for which requests a route that responds with a client error closes its path.

    Such a route has no `allow`, so its exceptions are earlier routes with the same path: `/admin`
    goes to a pool at the office's listener, and gets 403 at the others. A request that would be
    sent to the same pool with the usual spelling may use the others, too.
    """

    __slots__ = ("_routers",)

    def __init__(self, routes: Sequence[Route]) -> None:
        by_path: dict[str, list[Route]] = {one.path_label: [] for one in routes if one.refuses_all}
        for route in routes:
            if route.path_label in by_path:
                by_path[route.path_label].append(route)
        # These routers select only by the host and the conditions.
        self._routers = {
            path: Router([replace(route, path="", pattern="") for route in group], group)
            for path, group in by_path.items()
        }

    def closes(self, route: Route, own: Route, request: Request) -> bool:
        """Return whether a route closes its path for a request whose route is `own`."""
        if not route.refuses_all:
            return False
        for earlier in self._routers[route.path_label].matching(request, "/"):
            if earlier is route:
                return True
            if route.takes_any or not set(earlier.pools).isdisjoint(own.pools):
                break
        return False


class AccessControl:
    """The access rules of a balancer and of its routes.

    Args:
        balancer: The balancer.
        secrets: The keys with which the cluster's health checks may be signed.

    Attributes:
        has_logins: Whether any route has `auth`. Then the requests of the others may need it, too.
    """

    __slots__ = (
        "_by_client",
        "_closed",
        "_for_all",
        "_possible",
        "_secrets",
        "_with_logins",
        "has_logins",
    )

    def __init__(self, balancer: Balancer, secrets: Sequence[bytes]) -> None:
        routes = balancer.routes
        implicit = implicit_guards(routes)

        def possible(is_guarded: Callable[[Route], bool]) -> PossibleRoutes | None:
            has_any = any(map(is_guarded, routes))
            return PossibleRoutes(routes, is_guarded, implicit) if has_any else None

        self._for_all = balancer.access
        self._secrets = secrets
        self._closed = _ClosedPaths(routes)
        self._possible = possible(lambda route: route.access.may_refuse or route.refuses_all)
        self._with_logins = possible(lambda route: route.access.auth is not None)
        self.has_logins = self._with_logins is not None

        by_client = [_for_any_client(one) for one in routes if one.client and one.is_restricted]
        self._by_client = (
            PossibleRoutes(by_client, lambda _: True, implicit_guards(by_client))
            if by_client
            else None
        )

    def prepare(self) -> Iterator[None]:
        """See `Router.prepare`."""
        for possible in self._possible, self._with_logins, self._by_client:
            if possible is not None:
                yield from possible.prepare()

    def logins(self, route: Route, request: Request) -> list[Auth]:
        """Return the logins that a request needs, each once, beginning with that of its own route.

        No signature replaces a login, not even that of a health check.
        """
        logins = []
        for one in self.login_routes(route, request):
            auth = one.access.auth
            if auth is not None and auth not in logins:
                logins.append(auth)
        return logins

    def login_routes(self, route: Route, request: Request) -> list[Route]:
        """Return the routes whose `auth` a request must pass: its own, and perhaps duplicates."""
        # Only a server can misread a path.
        if self._with_logins is None or not route.pools:
            return [route]
        return [route, *self._with_logins.beside(route, request)]

    def rules(self, route: Route | None, request: Request) -> tuple[list[Route], Route | None]:
        """Return what refuses clients before any login.

        Returns:
            The routes whose lists and demand for a certificate apply, beginning with the request's
            own. And another route whose client error closes the path for everybody, if any.
        """
        routes = self._possible.beside(route, request) if self._possible is not None else []
        if route is None:
            return routes, None
        # Only a server can misread a path, so redirects and fixed responses stay as they are.
        if routes and route.pools:
            for one in routes:
                if self._closed.closes(one, route, request):
                    return [route], one
        routes.insert(0, route)
        return routes, None

    def refusal(
        self, route: Route | None, request: Request, client: Address, *, has_certificate: bool
    ) -> AccessDenial | None:
        """Return why a request is refused, or None if it may pass.

        Args:
            route: The request's route, if it has one.
            request: The request as the client sent it.
            client: The verified address of the client, or NOBODY.
            has_certificate: Whether the request's listener has verified the client's certificate.
        """
        routes, closing = self.rules(route, request)
        if closing is not None:
            return AccessDenial("forbidden", closing)

        denial = None
        if self._for_all is not None and not self._for_all.permits(client):
            denial = AccessDenial("forbidden", None)
        elif self._by_client is not None and client.is_unspecified:
            avoided = self._by_client.beside(None, request)
            denial = AccessDenial("forbidden", avoided[0]) if avoided else None
        for one in routes:
            if not one.access.may_refuse:
                continue
            is_trusted = has_certificate and trusts_listener(one, request)
            if reason := one.access.refusal(client, is_trusted):
                # A health check is exempt only from the lists, because its signature can be replayed.
                if reason != "forbidden":
                    return AccessDenial(reason, one)
                denial = denial or AccessDenial(reason, one)
        return None if denial is None or is_signed_check(request, self._secrets) else denial
