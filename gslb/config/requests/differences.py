"""Finds the requests for one host that two tables may treat differently.

The tables are those of one region before and after a change, or of two regions. A request can change
its route only if one of the two routes is new, gone or in another place. So only these are paired
with the routes that they overlap. Any other route needs a single sample, if its effect differs.
"""

from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from gslb.balancer.routing.paths_below import below, names_paths_below
from gslb.config.files.differences import longest_rising
from gslb.config.requests.outcome import RequestOutcome
from gslb.config.requests.path_index import PathIndex
from gslb.config.requests.paths import Paths
from gslb.config.requests.samples import Sample, find_sample
from gslb.config.requests.table import RouteTable, listener_kind
from gslb.model import Listener, Route

type _Pair = tuple[Route | None, Route | None]


class Side(NamedTuple):
    """A table, and the listener at which requests arrive there."""

    table: RouteTable
    listener: Listener

    def outcome(self, sample: Sample) -> RequestOutcome:
        return self.table.outcome_of(sample._replace(listener=self.listener))

    def other_route(self, sample: Sample, expected: Route | None) -> Route | None:
        return self.table.other_route(sample._replace(listener=self.listener), expected)


class RequestDifference(NamedTuple):
    """What a class of requests gets on both sides.

    Attributes:
        like: A route that matches these requests, for describing them.
        is_spelling: Whether they are other spellings of its path.
    """

    like: Route
    sample: Sample
    before: RequestOutcome
    after: RequestOutcome
    is_spelling: bool = False


def match_of(route: Route) -> Hashable:
    """Return what a route matches, as far as that is the same in all regions."""
    return bool(route.hosts), route.path_label, route.pattern, route.methods, route.conditions


def effect_of(route: Route) -> Hashable:
    """Return what decides who passes a route, and who answers. Headers and timeouts don't."""
    target = route.pool, route.action, route.rewrite, route.forward_host, route.mirror
    return route.access, route.limits, *target


def differences(
    old: Side, new: Side, host: str, *, of_all_routes: bool = False
) -> Iterator[RequestDifference]:
    """Yield samples for a host. With `of_all_routes`, also those whose routes haven't changed."""
    of_all_routes |= listener_kind(old.listener) != listener_kind(new.listener)
    for pair in _pairs(old, new, host, of_all_routes):
        routes = [route for route in pair if route is not None]
        like = _common(routes)
        if sample := _sample(old, new, host, pair):
            yield RequestDifference(like, sample, old.outcome(sample), new.outcome(sample))
            # A response in the place of a guard admits nobody, but it may not close /ADMIN, or /a for /a/.
            before, after = pair
            if before is not None and before.is_restricted and not (after and after.pools):
                for path in dict.fromkeys((sample.path.swapcase(), sample.path.rstrip("/") or "/")):
                    one = sample._replace(path=path)
                    if one != sample:
                        yield RequestDifference(like, one, old.outcome(one), new.outcome(one), True)
        for guard in (route for route in routes if route.guards_below):
            yield from _below(old, new, host, guard, routes)


def _pairs(old: Side, new: Side, host: str, of_all_routes: bool) -> Iterator[_Pair]:
    """Yield the two routes that a request may get. None stands for no route."""
    sites = old.table.site_of(host), new.table.site_of(host)
    named = [route for site in sites for route in site.routes if route.hosts]
    before = _by_match(old.table.routes_around(sites[0], named), old.listener)
    after = _by_match(new.table.routes_around(sites[1], named), new.listener)
    places = {key: place for place, key in enumerate(before)}
    in_both = [key for key in after if key in before]
    unmoved = longest_rising([places[key] for key in in_both])
    in_place = {key for key in in_both if places[key] in unmoved}

    pairs: dict[tuple[int, int], _Pair] = {}
    for key in in_both:
        if of_all_routes or key not in in_place or effect_of(before[key]) != effect_of(after[key]):
            pairs[id(before[key]), id(after[key])] = before[key], after[key]
    pairs |= {(id(one), id(other)): (one, other) for one, other in _moves(before, after, in_place)}
    pairs |= {(id(one), id(other)): (one, other) for other, one in _moves(after, before, in_place)}
    # The routes for all hosts are compared with each other only once, for the other hosts.
    return (pair for pair in pairs.values() if not named or any(one and one.hosts for one in pair))


def _by_match(routes: Sequence[Route], listener: Listener) -> dict[Hashable, Route]:
    found: dict[Hashable, Route] = {}
    for route in routes:
        if route.listener in ("", listener.name):
            found.setdefault(match_of(route), route)
    return found


def _moves(
    own: Mapping[Hashable, Route], others: Mapping[Hashable, Route], in_place: set[Hashable]
) -> Iterator[tuple[Route, Route | None]]:
    """Pair each route that isn't in the same place on the other side with those that it may overlap."""
    moved = [route for key, route in own.items() if key not in in_place]
    if not moved:
        return
    index = PathIndex((Paths.of(route), route) for route in others.values())
    has_gaps = not any(route.takes_any for route in others.values())
    for route in moved:
        yield from ((route, other) for other in index.overlapping(Paths.of(route)))
        if has_gaps:
            yield route, None


def _sample(old: Side, new: Side, host: str, pair: _Pair) -> Sample | None:
    routes = [route for route in pair if route is not None]
    return find_sample(
        Sample(host, new.listener),
        list(map(Paths.of, routes)),
        routes,
        lambda sample: old.other_route(sample, pair[0]) or new.other_route(sample, pair[1]),
    )


def _common(routes: Sequence[Route]) -> Route:
    """Return a route with the narrower path of one or two routes, and the conditions of both."""
    first, last = routes[0], routes[-1]
    narrower = last if Paths.of(first).includes(Paths.of(last)) else first
    methods = [one for one in first.methods or last.methods if one in (last.methods or (one,))]
    conditions = dict.fromkeys((*first.conditions, *last.conditions))
    return replace(narrower, methods=tuple(methods), conditions=tuple(conditions))


def _below(
    old: Side, new: Side, host: str, guard: Route, routes: Sequence[Route]
) -> Iterator[RequestDifference]:
    """Yield requests below a literal guard, which other routes take: any, and one of its partner's."""

    def naming_route(sample: Sample) -> Route | None:
        """Return a route that names this path on both sides, so that the guard covers it on neither."""
        own = old.outcome(sample).route, new.outcome(sample).route
        return own[0] if all(one and names_paths_below(one, guard) for one in own) else None

    like = replace(_common(routes), path=below(guard).path, pattern="")
    for partners in ((), [Paths.of(one) for one in routes if one is not guard]):
        paths = [Paths.of(like), *partners]
        if sample := find_sample(Sample(host, new.listener), paths, [like], naming_route):
            yield RequestDifference(like, sample, old.outcome(sample), new.outcome(sample))
