"""Finds the routes to which a server may think that a request belongs.

A request has one route, but its server may read the path as that of another (path_readings.py).
Access rules and limits would be easy to evade if those of that route didn't apply, too.

- A plain path belongs to the routes that match it in any case, and without its final slash or its
  dot suffix. But a GET for `/login.css` is taken for what it seems to be.
- Any other path also belongs to each route that could match something that begins with its plain
  prefix, and consists of its words.
- A path also belongs to the guard of a literal path above it: see paths_below.py.

Access rules err on the side of a route too many. Limits apply only the first rule, to the
`common_readings` of a path, because counting other people's requests does more harm than missing a
rare spelling.
"""

import re
from collections.abc import Callable, Container, Iterator, Sequence
from dataclasses import replace
from functools import cache, cached_property
from itertools import takewhile
from typing import NamedTuple

from gslb.balancer.routing.normal_path import normal_path
from gslb.balancer.routing.path_readings import (
    STATIC_SUFFIXES,
    common_readings,
    folded_path,
    may_lose_prefix,
    plain_prefix,
    without_suffixes,
    words,
)
from gslb.balancer.routing.paths_below import GuardsAbove
from gslb.balancer.routing.router import Router
from gslb.common.patterns import covering_globs
from gslb.http.request import Request
from gslb.model import Route

# If a route matches a prefix with each of these after it, it is taken to match whatever follows the
# prefix. That is exact for a glob, and a regular expression would have to be written to defeat it.
_ANYTHING = "~", "/".join("~09azAZ!$&'()+,-:;=@\\_") + "/%25.~"
_READS = b"GET", b"HEAD"
_LIKELY_STATIC = STATIC_SUFFIXES | {"js", "mjs"}
_find_unusual = re.compile(r"[%;\\]|/[/.]").search  # other paths are their only common reading


class _Outline(NamedTuple):
    """What all paths that match one glob of a route have in common.

    Attributes:
        position: The route's place in the declared order.
        start: They begin with this, in lower case.
        is_exact: Nothing follows `start`.
        parts: Their `words` contain each of these.
    """

    route: Route
    position: int
    start: str
    is_exact: bool
    parts: tuple[str, ...]

    @classmethod
    def of(cls, route: Route, position: int, glob: str) -> _Outline:
        start = glob.partition("*")[0].partition("%")[0].lower()
        is_exact = bool(glob) and start == glob.lower()
        parts = words(glob).replace("*", " ").split()
        return cls(route, position, start, is_exact, tuple(p for p in parts if p.strip("<>")))

    def fits(self, prefix: str, contains: Callable[[str], bool]) -> bool:
        """Return whether one of the paths may begin with `prefix`, and consist of the request's words."""
        overlaps = self.start.startswith(prefix) or (
            not self.is_exact and prefix.startswith(self.start)
        )
        return overlaps and all(map(contains, self.parts))


class PossibleRoutes:
    """Finds the guarded routes whose rules a request must pass, beside those of its own route.

    Args:
        routes: All routes of the balancer, in order.
        is_guarded: Whether a route has rules of the kind that the caller applies.
        implicit: The result of `implicit_guards`, if the caller applies access rules.
    """

    def __init__(
        self,
        routes: Sequence[Route],
        is_guarded: Callable[[Route], bool],
        implicit: Sequence[Route] = (),
    ) -> None:
        self._routes = routes
        self._is_guarded = is_guarded
        guards = list(filter(is_guarded, implicit))
        self._above = GuardsAbove(routes, guards) if guards else None
        self._positions = {id(route): position for position, route in enumerate(routes)}

    @cached_property
    def _folded(self) -> Router[Route]:
        is_guarded = self._is_guarded
        pairs = [(form, one) for one in self._routes for form in _forms(one, is_guarded(one))]
        return Router([form for form, _ in pairs], [route for _, route in pairs])

    @cached_property
    def _outlines(self) -> Router[_Outline]:
        """This router selects only by the host and the conditions."""
        outlines = [
            _Outline.of(route, position, glob)
            for position, route in enumerate(self._routes)
            if self._is_guarded(route)
            for glob in (covering_globs(route.pattern) if route.pattern else [route.path])
        ]
        return Router([replace(one.route, path="", pattern="") for one in outlines], outlines)

    def prepare(self) -> Iterator[None]:
        """Build all routers, and yield often. See `Router.prepare`."""
        yield
        yield from self._folded.prepare()
        yield from self._outlines.prepare()
        if self._above is not None:
            yield from self._above.prepare()

    def likely(self, own: Route | None, request: Request) -> list[Route]:
        """Return the routes of the common spellings, beside `own`, the request's route."""
        path = request.path.decode("ascii")
        if _find_unusual(path) is None:
            return self._of_plain(own, request, path, _LIKELY_STATIC)
        # An escape may hide a capital letter, a final slash or a suffix, and decoding may end one.
        return [
            route
            for reading in common_readings(path)
            for route in self._of_plain(own, request, reading, _LIKELY_STATIC)
        ]

    def beside(self, own: Route | None, request: Request) -> list[Route]:
        """Return all possible routes. They may include `own`, the request's route, and duplicates."""
        path = request.path.decode("ascii")
        prefix = plain_prefix(path)
        if prefix == path:
            routes = self._of_plain(own, request, path)
            if self._above is not None:
                routes += self._above.of(own, request, path, ("",))
            return routes
        # The alternatives of regular expressions repeat few parts in many outlines.
        contains = cache(words(path).__contains__)
        if may_lose_prefix(path):
            # Conditions don't count: it may lead to what only the route of another listener exposes.
            # And servers know the paths of a route with a rewrite by other words.
            outlines = self._outlines.of_host(request.host)
            return [one.route for one in outlines if one.route.rewrite or one.fits("/", contains)]
        below = self._below(own, request, prefix, contains)
        above = self._above.of(own, request, prefix, _ANYTHING) if self._above is not None else ()
        return [*self._of_plain(own, request, prefix), *below, *above]

    def _of_plain(
        self,
        own: Route | None,
        request: Request,
        path: str,
        static: Container[str] = STATIC_SUFFIXES,
    ) -> list[Route]:
        """Return the routes of a plain path. Reads of files with a `static` suffix keep it."""
        # The operator can open `/admin.html` beside `/admin` with a route for exactly that path.
        is_named = own is not None and own.path == path and not path.endswith("/")
        # A regular expression may name an escaped letter in upper case.
        spellings = {path.lower(), folded_path(path)} if "%" in path else (path.lower(),)

        router = self._folded
        routes: list[Route] = []
        for whole in spellings:
            # The first match isn't enough: an open `/Docs/*` would hide a restricted `/docs/*`.
            if router.find(request.host, whole) is not own:
                routes += self._before(own, request, whole)
            if is_named or ("." not in whole and not whole.endswith("/")):
                continue
            for shorter in without_suffixes(whole, static if request.method in _READS else ()):
                if router.find(request.host, shorter) is own:
                    continue
                if matching := self._before(own, request, shorter):
                    # A route that also matches the whole path has been dealt with. It may be a
                    # restricted route for all other paths, which must not close an open `/docs/*`.
                    seen = set(map(id, router.matching(request, whole)))
                    routes += [route for route in matching if id(route) not in seen]
        return routes

    def _before(self, own: Route | None, request: Request, path: str) -> list[Route]:
        """Return the guarded routes that match a path in lower case, until `own` does."""
        matching = takewhile(lambda route: route is not own, self._folded.matching(request, path))
        return list(filter(self._is_guarded, matching))

    def _below(
        self, own: Route | None, request: Request, prefix: str, contains: Callable[[str], bool]
    ) -> Iterator[Route]:
        """Yield the routes of the paths that begin with `prefix`, and have the request's words."""
        prefix = normal_path(folded_path(prefix))
        # If the request's own route takes all of these paths, no later one gets any.
        takes_all = all(
            any(one is own for one in self._folded.matching(request, prefix + rest))
            for rest in _ANYTHING
        )
        for outline in self._outlines.matching(request, "/"):
            if takes_all and outline.position > self._positions[id(own)]:
                return
            if outline.fits(prefix, contains):
                yield outline.route


def _forms(route: Route, is_guarded: bool) -> Iterator[Route]:
    """Yield routes that match the lower-case form of each plain path that belongs to `route`."""
    if route.pattern:
        yield replace(route, pattern=f"(?i){route.pattern}")
        return

    path = normal_path(folded_path(route.path))
    yield route if path == route.path else replace(route, path=path)
    if not is_guarded or path.endswith("*"):
        return
    if path.endswith("/") and path != "/":
        yield replace(route, path=path[:-1])
    # Apache and PHP run the script `/admin.php` for `/admin.php/x`.
    if "." in path.rpartition("/")[2]:
        yield replace(route, path=f"{path}/*")
