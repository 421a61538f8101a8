"""Gives a route's `response_headers` and `cors` to responses that are made before any route is run.

These are the redirects to HTTPS, and the redirects and errors of a front door. A browser may never get
another response for the service's name, and it applies CORS to each redirect (Fetch Standard §4.4).
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial

from gslb.balancer.routing.cors import PREFLIGHT_FIELDS, Cors, choose_for_cors
from gslb.balancer.routing.rewrite import (
    HeaderEdits,
    for_any_status,
    own_response_edits,
    without_fields,
)
from gslb.balancer.routing.router import Router
from gslb.common.reuse import OnDemand
from gslb.http.forwarding import split_message
from gslb.http.request import Request, host_name
from gslb.http.variables import RequestVariables
from gslb.model import HeadEdits, Plan, Route

# It gets a whole response or its head, and the request.
type ResponseEdit = Callable[[bytes, RequestVariables], bytes]

_ONLY_WITH_TLS = ("strict-transport-security",)  # RFC 6797 §7.2
_EDITABLE = b"\r\nX-Gslb-Region: -\r\n"  # the only line of a redirect that rules can remove
_NO_REQUEST = Request(b"GET", "", b"/", b"", b"")


def preflight_edits(for_all: HeadEdits | None, route: Route) -> HeaderEdits | None:
    """Compile the edits for the response to a preflight."""
    own = for_any_status(route.response_fields)
    return own_response_edits(for_all, own and without_fields(own, PREFLIGHT_FIELDS))


def edits_without_tls(edits: HeadEdits | None) -> HeaderEdits | None:
    """Compile the edits for an own response that travels without TLS."""
    return own_response_edits(edits and without_fields(edits, _ONLY_WITH_TLS))


def route_edit(plan: Plan) -> ResponseEdit | None:
    """Return the edit for a region's or an edge's Plan, or None if no route would change anything."""
    balancer = plan.balancer
    if balancer is not None and balancer.region:
        has_fields = any(route.response_fields or route.cors for route in balancer.routes)
        groups = {"": balancer.routes}
        return _RoutesEdit(groups, lambda _: "", balancer.response_fields) if has_fields else None
    routes, door = plan.forwarding.service_routes, plan.forwarding.balancer
    return _RoutesEdit(routes, plan.service_of, door.response_fields) if routes else None


def constant_lines(routes: Iterable[Route]) -> dict[bytes, bytes] | None:
    """Return the lines that a ResponseEdit adds for any request without an Origin, by its scheme.

    Returns None if they depend on the request, or if it does more than add lines. So a front door needs
    no routing for the usual service, whose rules are all in its `http`.
    """
    distinct = {(route.response_fields, route.cors): route for route in routes}
    compiled = list(map(_RouteFields, distinct.values()))
    if any(edits and edits.has_variables for one in compiled for edits in one.edits.values()):
        return None
    lines = {}
    for scheme in b"http", b"https":
        request = RequestVariables(
            _NO_REQUEST, has_tls=scheme == b"https", request_id=b"", region=""
        )
        head, *others = {one.apply(_EDITABLE + b"\r\n", request) for one in compiled}
        if others or not head.startswith(_EDITABLE):
            return None
        lines[scheme] = head[len(_EDITABLE) : -2]
    return lines


class _RouteFields:
    """The compiled `response_headers` and `cors` of one route, which follow the edits `for_all`."""

    __slots__ = ("cors", "edits")

    def __init__(self, route: Route, for_all: HeadEdits | None = None) -> None:
        own = for_any_status(route.response_fields)
        if own and (first := for_any_status(for_all)):
            # A front door may repeat its services' fields, and most are invalid if they come twice.
            own = replace(own, add=without_fields(own, dict((*first.set, *first.add))).add)
        self.cors = route.cors and Cors(route.cors)
        self.edits = {
            b"https": own_response_edits(own),
            b"http": edits_without_tls(own),
        }

    def apply(self, head: bytes, request: RequestVariables) -> bytes:
        if edits := self.edits[request.scheme]:
            head = edits.apply(head, request)
        return self.cors.apply(request, head) if self.cors else head


class _RoutesEdit:
    """A ResponseEdit. It compiles a route only when a request needs it.

    Args:
        groups: Lists of routes, by any name.
        group_of: Returns that name for a host name.
        for_all: The edits that each response has got before.
    """

    def __init__(
        self,
        groups: Mapping[str, Sequence[Route]],
        group_of: Callable[[str], str],
        for_all: HeadEdits | None,
    ) -> None:
        self._groups = groups
        self._group_of = group_of
        self._routers = OnDemand(partial(_router, groups, for_all))

    def __call__(self, response: bytes, request: RequestVariables) -> bytes:
        # An unreadable request has no host.
        if (
            not request.host
            or (group := self._group_of(host_name(request.host))) not in self._groups
        ):
            return response
        route = choose_for_cors(self._routers[group], request)
        if route is None:
            return response
        head, body = split_message(response)
        return route.apply(head, request) + body


def _router(
    groups: Mapping[str, Sequence[Route]], for_all: HeadEdits | None, name: str
) -> Router[_RouteFields]:
    routes = groups[name]
    return Router(
        routes, OnDemand[int, _RouteFields](lambda index: _RouteFields(routes[index], for_all))
    )
