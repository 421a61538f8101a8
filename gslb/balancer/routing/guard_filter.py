"""Spares most requests the search of possible_routes.py, which takes several lookups in routers.

All that this search derives from a plain path is a beginning of it: the path in lower case, without
its final slash or its suffix, or a folder above it. So only a guard whose literal start is such a
beginning can concern the request. For example, the guard `/admin/*` may concern `/Admin.json`, but
not `/shop/admin`. Any path that isn't plain, or has an escape, gets the whole search.
"""

from collections.abc import Callable, Sequence

from gslb.balancer.routing.path_readings import is_literal_target
from gslb.balancer.routing.router import HostTable
from gslb.common.patterns import covering_globs
from gslb.http.request import Request
from gslb.model import Route

CACHED_MAX = 16_384  # pairs of a host and a route. Clients choose the Host, of at most 261 bytes
STARTS_MAX = 32  # a path is compared with each in turn, so more of them are shortened to fewer


class GuardFilter:
    """Tells whether a request may have to pass the rules of a guarded route other than its own.

    Args:
        routes: All routes of the balancer, in order.
        is_guarded: Whether a route has rules of the kind that the caller applies.
    """

    __slots__ = ("_guards", "_hosts", "_of_guard", "_positions", "_routes", "_starts")

    def __init__(self, routes: Sequence[Route], is_guarded: Callable[[Route], bool]) -> None:
        self._routes = routes
        self._positions = dict(zip(map(id, routes), range(len(routes)), strict=True))
        self._guards = [position for position, route in enumerate(routes) if is_guarded(route)]
        self._hosts = HostTable([routes[one].hosts for one in self._guards])
        self._of_guard: dict[int, set[bytes]] = {}  # the results of `_literal_starts`, by position
        self._starts: dict[tuple[str, int], tuple[bytes, ...]] = {}  # by host and `id` of a route

    def may_concern(self, own: Route | None, request: Request) -> bool:
        """Return False only if `PossibleRoutes` would find no route but `own`, that of the request."""
        starts = self._starts.get((request.host, id(own)))
        if starts is None:
            if len(self._starts) >= CACHED_MAX:
                self._starts.clear()
            starts = self._starts[request.host, id(own)] = self._find_starts(own, request.host)
        target = request.target
        return is_literal_target(target) is None or target.lower().startswith(starts)

    def _find_starts(self, own: Route | None, host: str) -> tuple[bytes, ...]:
        # The search ends at the request's own route, if that matches its path in lower case, too. A
        # regular expression may not, and a preflight doesn't meet the conditions of its route.
        ends_at = len(self._routes)
        if own is not None and not own.pattern and not own.conditional:
            ends_at = self._positions.get(id(own), ends_at)

        starts: set[bytes] = set()
        for position in map(self._guards.__getitem__, self._hosts.matching(host)):
            guard = self._routes[position]
            # A later guard counts only if it matches a shorter path, but not the whole one. So the
            # 404 that ends a service's routes never does. For `client`, see access.py.
            is_behind = position >= ends_at and guard.takes_any
            if is_behind or (guard is own and guard.client is None):
                continue
            if position not in self._of_guard:
                self._of_guard[position] = _literal_starts(guard)
            starts |= self._of_guard[position]

        length = max(map(len, starts), default=0)
        while len(starts) > STARTS_MAX:
            length = length * 3 // 4
            starts = {start[:length] for start in starts}
        return tuple(starts)


def _literal_starts(route: Route) -> set[bytes]:
    """Return how the paths of a route can begin: in lower case, and without a final slash."""
    globs = covering_globs(route.pattern) if route.pattern else (route.path,)
    return {one.partition("*")[0].partition("%")[0].rstrip("/").lower().encode() for one in globs}
