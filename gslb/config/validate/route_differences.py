"""Finds the requests that another region would treat differently from their own.

Like access_notes.py, it makes up a path for each route, and asks both routers. Only the effect is
compared: pools may have other names, and a route that merely adds a limit or a header isn't missed.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Literal, NamedTuple

from gslb.config.validate.access_notes import RouteTable, describe_route
from gslb.model import Route
from gslb.model.access import AccessRule, NetworkSet
from gslb.model.routes import Respond

_EVERYONE = NetworkSet.of(("0.0.0.0/0", "::/0"))
_STRICTER = "refuses clients that are allowed now"
_WEAKER = "serves clients that are refused now"


class RouteDifference(NamedTuple):
    """A difference. Its `text` follows the name of the other region."""

    kind: Literal["route", "access"]
    text: str


def route_differences(home: RouteTable, other: RouteTable, host: str) -> Iterator[RouteDifference]:
    """Yield what would change for the clients of a host if they moved from `home` to `other`."""
    if change := _rule_change(home.access, other.access):
        yield RouteDifference("access", f"{change}, by its balancer's `allow` and `deny`")
    if home.of_host(host) == other.of_host(host):
        return

    for sample in (*home.of_host(host), *other.of_host(host)):
        own = home.route_for(sample, host)
        if own is None or sample.listener:  # listeners belong to their region
            continue
        theirs = other.route_for(sample, host)
        requests = describe_route(sample)
        if theirs is not None and (change := _access_change(own, theirs)):
            yield RouteDifference("access", f"{change}, for {requests}")
        elif own.refuses_all:
            continue
        elif theirs is None or _falls_through(own, theirs, home.route_for(theirs, host)):
            yield RouteDifference("route", f"has no route for {requests}")
        elif _action(own) != _action(theirs):
            text = f"answers {requests} with {_action(theirs)} instead of {_action(own)}"
            yield RouteDifference("route", text)


def _falls_through(own: Route, theirs: Route, general: Route | None) -> bool:
    """Return whether requests with a pool of their own would get that of a more general route.

    For example, `own` sends /shop/* to the pool shop, and `theirs` is the other region's /*.
    `general` is then the route for /* at home, which shows that its pool is another application.
    """
    if general is None or not (own.pools and general.pools):
        return False
    return set(own.pools).isdisjoint((*general.pools, *theirs.pools))


def _action(route: Route) -> str:
    if isinstance(route.action, Respond):
        return f"a fixed {route.action.status}"
    return "a server's response" if route.pools else "a redirect"


def _access_change(own: Route, theirs: Route) -> str | None:
    if own.refuses_all:
        return None if theirs.is_restricted else _WEAKER
    if theirs.refuses_all:
        return _STRICTER
    if own.requires_certificate != theirs.requires_certificate:
        return _STRICTER if theirs.requires_certificate else _WEAKER
    return _rule_change(own.access, theirs.access)


def _rule_change(own: AccessRule | None, theirs: AccessRule | None) -> str | None:
    """Compare two rules. A more generous list is taken as intended, but a missing one is not."""
    if theirs is None:
        return None if own is None or _admits_all_of(own, AccessRule()) else _WEAKER
    return None if _admits_all_of(theirs, own or AccessRule()) else _STRICTER


def _admits_all_of(rule: AccessRule, other: AccessRule) -> bool:
    allows = (rule.allow or _EVERYONE).includes(other.allow or _EVERYONE)
    return allows and other.deny.includes(rule.deny)
