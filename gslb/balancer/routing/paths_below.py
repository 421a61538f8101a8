"""Extends the guard of a literal path to the paths below it.

In nginx, `location /admin` is a prefix, but here `path: /admin` is exact. An operator who guards it
would see the password prompt at /admin, and never learn that /admin/users is open. So such a request
must pass that guard too, unless a route names such paths itself, as `/admin/public/*` does.
`Route.guards_below` says which routes have this effect.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import lru_cache

from gslb.balancer.routing.normal_path import normal_path
from gslb.balancer.routing.path_readings import folded_path
from gslb.balancer.routing.router import Router
from gslb.common.patterns import MATCHERS_MAX, covering_globs
from gslb.http.request import Request
from gslb.model import Route

_globs = lru_cache(MATCHERS_MAX)(covering_globs)


def below(route: Route) -> Route:
    """Return a route for the paths below the literal path of another."""
    return replace(route, path=route.path.removesuffix("/") + "/*")


def names_paths_below(route: Route, guard: Route) -> bool:
    """Return whether the path of a route begins with that of a guard, and goes on below it."""
    folder = guard.path.removesuffix("/")
    globs = _globs(route.pattern) if route.pattern else (route.path,)
    return any(glob.startswith((f"{folder}/", f"{folder}*")) for glob in globs)


def implicit_guards(routes: Sequence[Route]) -> list[Route]:
    """Return the routes that guard the paths below theirs, unless a route has all of these."""
    guards = [route for route in routes if route.guards_below]
    if not guards:
        return []
    written = {(one.hosts, one.path, one.methods, one.conditions) for one in routes}
    return [
        one
        for one in guards
        if (one.hosts, one.path.removesuffix("/") + "/*", one.methods, one.conditions)
        not in written
    ]


class GuardsAbove:
    """Finds the guards of the literal paths that lie above that of a request.

    Args:
        routes: All routes of the balancer, in order.
        guards: Those of `implicit_guards` whose rules the caller applies.
    """

    __slots__ = ("_folded", "_router")

    def __init__(self, routes: Sequence[Route], guards: Sequence[Route]) -> None:
        self._router = Router(routes, routes)
        folded = [replace(one, path=normal_path(folded_path(one.path))) for one in guards]
        self._folded = Router(list(map(below, folded)), guards)

    def prepare(self) -> Iterator[None]:
        """See `Router.prepare`."""
        yield from self._router.prepare()
        yield from self._folded.prepare()

    def of(
        self, own: Route | None, request: Request, prefix: str, endings: Iterable[str]
    ) -> Iterator[Route]:
        """Yield the guards of a request.

        Args:
            own: Its route.
            request: The request as the client sent it.
            prefix: The part of its path that all servers read alike.
            endings: Stand for what servers may read after that. One route must name all of them.
        """
        folded = folded_path(prefix)
        if self._folded.find(request.host, folded) is None:
            return
        for guard in self._folded.matching(request, folded):
            # An earlier route may take the guard's own path, as those of a service do with `http`.
            is_reached = next(self._router.matching(request, guard.path), None) is guard
            paths = (prefix + ending for ending in endings)
            if is_reached and not all(self._is_named(own, request, one, guard) for one in paths):
                yield guard

    def _is_named(self, own: Route | None, request: Request, path: str, guard: Route) -> bool:
        for route in self._router.matching(request, path):
            # A route that doesn't get the request can't replace the guard with its own.
            if (route is own or not route.is_restricted) and names_paths_below(route, guard):
                return True
            if route.takes_any:
                break
        return False
