"""Decides whether a client may send a request: `allow`, `deny` and `client_certificate`.

A request must pass the rule of the balancer and that of its route. But servers get the path as the
client sent it, and they don't all read it as routes do (normal_path.py):

- Express and IIS ignore case, and servers differ in what ends a segment (`lenient_paths`). So a
  request must also pass the rules of the routes that match if its path is read in these ways.
- Express and Rails ignore a final slash. So `/metrics/` must pass the rule of `/metrics`.
- Apache and PHP run the script `/admin.php` for `/admin.php/x`. So the rule for a file name also
  applies to all paths below it.
- Servers differ in which `..` they resolve: many read `/admin/..%2fpublic` as a path below /admin.
  So a path with `..` must pass the rules of all routes of its host. Browsers never send one.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import takewhile

from gslb.balancer.routing.normal_path import has_parent_segment, lenient_paths, normal_path
from gslb.balancer.routing.router import Router
from gslb.http.probe_token import is_signed_check
from gslb.http.request import Request
from gslb.model import Address, Balancer, Route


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
        if any(route.is_restricted for route in balancer.routes):
            pairs = [(form, route) for route in balancer.routes for form in _lenient_forms(route)]
            forms, routes = zip(*pairs, strict=True)
            self._lenient_router = Router(forms, routes)

    def refusal(
        self, route: Route | None, request: Request, client: Address, *, has_certificate: bool
    ) -> str | None:
        """Return why a request is refused, as in `own_responses.ERRORS`; None if it may pass.

        Args:
            route: The request's route, if it has one.
            request: The request as the client sent it.
            client: The verified address of the client, or NOBODY.
            has_certificate: Whether the request's listener has verified the client's certificate.
        """
        routes = list(self._other_routes(route, request))
        if route is not None:
            routes.append(route)

        # Health checks are not exempt from this, because their signature can be replayed.
        for one in routes:
            if one.requires_certificate:
                # Another listener may trust other authorities.
                is_its_listener = one.listener in ("", request.listener)
                if not (has_certificate and is_its_listener):
                    return "certificate_required"

        rules = [self._for_all, *(one.access for one in routes)]
        if all(rule.permits(client) for rule in rules if rule is not None):
            return None
        return None if is_signed_check(request, self._secrets) else "forbidden"

    def _other_routes(self, own: Route | None, request: Request) -> Iterator[Route]:
        """Yield the routes to which a server may think that the request's path belongs."""
        router = self._lenient_router
        if router is None:
            return

        received = request.path.decode("ascii")
        if has_parent_segment(received):
            yield from router.of_host(request.host)
            return

        for path in map(normal_path, lenient_paths(received)):
            # The first match isn't enough: an open `/Docs/*` would hide a restricted `/docs/*`.
            matching = list(router.matching(request, path))
            yield from takewhile(lambda route: route is not own, matching)

            # A route that matches with the slash, too, has been dealt with. It may be a restricted
            # route for all other paths, which must not close an open `/docs/*`.
            if path.endswith("/") and path != "/":
                seen = set(map(id, matching))
                without_slash = router.matching(request, path[:-1])
                yield from (route for route in without_slash if id(route) not in seen)


def _lenient_forms(route: Route) -> Iterator[Route]:
    """Yield routes that match the lower-case form of each path that belongs to `route`."""
    if route.pattern:
        yield replace(route, pattern=f"(?i){route.pattern}")
        return

    path = normal_path(route.path.lower())
    yield replace(route, path=path)
    is_file_name = "." in path.rpartition("/")[2] and not path.endswith("*")
    if route.is_restricted and is_file_name:
        yield replace(route, path=f"{path}/**" if "*" in path else f"{path}/*")
