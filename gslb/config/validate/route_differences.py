"""Finds the requests that another region would treat differently from their own.

It makes up a request for each route, and asks both tables. Only the effect is compared: pools may
have other names, and a route that merely adds a limit or a header isn't missed.
"""

from collections.abc import Hashable, Iterator, Mapping
from dataclasses import replace
from typing import Literal, NamedTuple

from gslb.common.remarks import Remark
from gslb.common.text import some_names
from gslb.config.requests.table import RouteTable
from gslb.config.requests.wording import describe_route
from gslb.config.schema.config import Config
from gslb.model import Route, closest
from gslb.model.access import AccessChange, AccessPolicy
from gslb.model.routes import Respond


class RouteDifference(NamedTuple):
    """A difference. Its `text` follows the name of the other region."""

    kind: Literal["route", "access"]
    text: str


def route_differences(home: RouteTable, other: RouteTable, host: str) -> Iterator[RouteDifference]:
    """Yield what would change for the clients of a host if they moved from `home` to `other`."""
    if change := AccessPolicy(home.access).change_to(AccessPolicy(other.access)):
        yield RouteDifference("access", f"{change.value}, by its balancer's `allow` and `deny`")
    if home.of_host(host) == other.of_host(host):
        return

    routes = *home.of_host(host), *other.of_host(host)
    samples = {(one.path, one.pattern, one.methods, one.conditions): one for one in routes}
    missing: list[Route] = []  # each is reported once, and not for every path that it covers
    for sample in samples.values():
        own = home.route_for(sample, host)
        if own is None or sample.listener:  # listeners belong to their region
            continue
        theirs = other.route_for(sample, host)
        requests = describe_route(replace(sample, hosts=(host,) if own.hosts else ()))
        change = _access_change(own, theirs) if theirs else None
        if change:
            yield RouteDifference("access", f"{change.value}, for {requests}")
        if own.refuses_all or own in missing:
            continue
        if theirs is None or _is_missing(own, theirs, home, other, host):
            missing.append(own)
            yield RouteDifference("route", f"has no route for {requests}")
        elif not change and _action(own) != _action(theirs):
            text = f"answers {requests} with {_action(theirs)} instead of {_action(own)}"
            yield RouteDifference("route", text)


def route_notes(config: Config, all_tables: Mapping[str, RouteTable]) -> Iterator[Remark]:
    """Note the regions of a service whose routes differ. guards.py covers their guards."""
    tables = {
        name: table
        for name, table in all_tables.items()
        if table.balancer.routes or not table.balancer.tcp_pools
    }
    for name, service in config.services.items():
        # A service's own addresses may lead past the balancer, as those of a database do.
        proxied = (tables.keys() & service.regions) - service.addresses.keys()
        own = {region: tables[region] for region in sorted(proxied)}
        for host in () if service.tcp_pool else (name, *service.aliases):
            yield from (Remark(name, note) for note in _note_host(own, host))


def _note_host(tables: Mapping[str, RouteTable], host: str) -> Iterator[str]:
    """Compare the regions that have the most common routes for a host with the other regions.

    Comparing all pairs would take too long. A region without any route is left to hosts.py.
    """
    alike: dict[Hashable, list[str]] = {}
    for region, table in tables.items():
        if routes := table.of_host(host):
            alike.setdefault(tuple(_outline(one, host) for one in routes), []).append(region)
    if not alike:
        return
    common, *rare_groups = sorted(alike.values(), key=len, reverse=True)
    found: dict[str, dict[str, str]] = {}  # by text, the regions and what each was compared with
    for rare in rare_groups:
        # Either group may lack a route, so the first region of each is the home of the other's.
        pairs = [(common[0], one) for one in rare] + [(rare[0], one) for one in common]
        for home, other in pairs:
            for kind, text in route_differences(tables[home], tables[other], host):
                if kind == "route":
                    found.setdefault(text, {})[other] = home
    for text, homes in found.items():
        regions = f"{'each of ' if len(homes) > 1 else ''}{some_names(homes)}"
        yield (
            f"{regions} {text}, unlike {min(homes.values())}, so clients that move there get "
            "other responses. Write the same routes in all regions, even if some share a pool"
        )


def _outline(route: Route, host: str) -> Hashable:
    """Return what a route matches and does, without the names of its pools."""
    match = closest(host, route.hosts), route.path_label, route.methods, route.conditions
    return match, _action(route)


def _is_missing(own: Route, theirs: Route, home: RouteTable, other: RouteTable, host: str) -> bool:
    """Return whether the other region's route is meant for other requests than those of `own`."""
    if theirs.refuses_all:
        return theirs.takes_any
    if not (own.pools and set(own.pools).isdisjoint(theirs.pools)):
        return False
    if _falls_through(own, home.route_for(theirs, host)):
        return True

    own_host = closest(host, own.hosts)
    their_host = closest(host, theirs.hosts)
    if own_host in ("", their_host) or not own_host.endswith(their_host.removeprefix("*")):
        return False
    # Their route is for more hosts, which is right if it serves only this application. It doesn't
    # if its pool has the name of another one at home, or gets a service that has another one there.
    general = home.route_for(theirs, their_host)
    if general is not None and not set(general.pools).isdisjoint(theirs.pools):
        return _falls_through(own, general)
    at_home = home.pools_by_service(theirs)
    return any(
        pools == theirs.pools and set(own.pools).isdisjoint(at_home.get(name, own.pools))
        for name, pools in other.pools_by_service(theirs).items()
    )


def _falls_through(own: Route, general: Route | None) -> bool:
    """Return whether requests with a pool of their own would get that of a more general route.

    For example, `own` sends /shop/* to the pool shop, and the other region has only a route for /*.
    `general` is then the route for /* at home, which shows that its pool is another application.
    """
    return general is not None and bool(general.pools) and set(own.pools).isdisjoint(general.pools)


def _action(route: Route) -> str:
    if isinstance(route.action, Respond):
        return f"a fixed {route.action.status}"
    return "a server's response" if route.pools else "a redirect"


def _access_change(own: Route, theirs: Route) -> AccessChange | None:
    if own.refuses_all:
        return None if theirs.is_restricted else AccessChange.WEAKER
    return AccessChange.STRICTER if theirs.refuses_all else own.access.change_to(theirs.access)
