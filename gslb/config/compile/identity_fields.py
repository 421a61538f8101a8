"""Finds the header fields that each route removes, because servers take them for a login.

Single sign-on names the user in fields such as X-Auth-Request-User, and so does a header rule with
`{user}`. A server believes them on any path, and by whichever Host the request has come. So they are
removed on all routes that can get the same hosts as a route with such a field, and on all routes to
the same pools.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence

from gslb.balancer.routing.rewrite import CREDENTIALS, canonical
from gslb.common.reuse import once_per_object
from gslb.config.files.zone_names import hosts_matching
from gslb.config.schema.routes import RouteSection
from gslb.config.schema.service_routes import ServiceRoute
from gslb.http.request import host_name
from gslb.http.variables import header_variables

_Key = tuple[str, str]  # a kind of relation between routes, and a name


def sign_on_fields(route: RouteSection) -> list[str]:
    """Return the fields in which a route passes on the result of its single sign-on."""
    names = route.sign_on.headers if route.sign_on else ()
    return [*names, *_copies(route, names)] if names else []


@once_per_object
def own_identity_fields(route: RouteSection) -> list[str]:
    """Return all fields in which a route names the user."""
    return sign_on_fields(route) + route.user_fields


def identity_fields(
    routes: Sequence[RouteSection],
    hosts: Sequence[tuple[str, ...]],
    fields_of: Callable[[RouteSection], list[str]] = own_identity_fields,
) -> list[tuple[str, ...]]:
    """Return the fields for each route of a region, given the hosts that each one matches."""
    if not any(map(fields_of, routes)):
        return [()] * len(routes)
    fields: dict[_Key, set[str]] = defaultdict(set)
    sources = []
    for route, own in zip(routes, hosts, strict=True):
        gives, takes = _relations(route, own)
        pools = [("pool", name) for _, name in route.destination_pools()]
        sources.append(takes + pools)
        if names := fields_of(route):
            for key in gives + pools:
                fields[key].update(names)
    return [tuple(sorted({name for key in keys for name in fields[key]})) for keys in sources]


def _copies(route: RouteSection, fields: Sequence[str]) -> Iterator[str]:
    """Yield the fields in which a route passes any of these on under another name.

    Authorization and Cookie don't count. A server verifies them, and the clients of open routes need them.
    """
    edits = route.request_edits
    names = {canonical(name.encode()) for name in fields}
    for name, template in (*edits.set, *edits.add) if edits else ():
        is_copy = any(canonical(one.encode()) in names for _, one in header_variables(template))
        if is_copy and name.lower() not in CREDENTIALS:
            yield name


def _relations(route: RouteSection, hosts: tuple[str, ...]) -> tuple[list[_Key], list[_Key]]:
    """Return the keys under which a route lists its fields, and those whose fields it gets.

    Two routes can get the same requests if a host of one is equal to or below a host of the other.
    """
    if isinstance(route, ServiceRoute):
        return [("service", route.service)], [("service", route.service)]
    own = {host_name(host) for host in hosts} or {"*"}
    above = {pattern for host in own for pattern in hosts_matching(host)}
    gives = [*(("at", host) for host in own), *(("below", host) for host in above)]
    takes = [*(("at", host) for host in above), *(("below", host) for host in own)]
    return gives, takes
