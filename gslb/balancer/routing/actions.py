"""The actions of a route, compiled once for each Plan.

They are a fixed response, a traffic split, a rewrite, header edits and request mirroring. A route that only
names a pool has no RouteActions. The proxy executes them in balancer/proxy/rules.py.
"""

from gslb.balancer.routing.fixed_response import FixedResponse
from gslb.balancer.routing.location import LocationRewrite
from gslb.balancer.routing.rewrite import (
    HeaderEdits,
    RequestRewrite,
    TargetRewrite,
    combined_edits,
    for_any_status,
    is_success,
)
from gslb.balancer.routing.split import PercentSampler, TrafficSplitter
from gslb.model import HeadEdits, Route, Split


class RouteActions:
    """The compiled actions of one route. An action that the route lacks is None.

    Args:
        route: The route.
        for_all: The changes to the responses of all routes.

    Attributes:
        split: Chooses one of the route's pools.
        answer: The redirect or fixed response that is sent instead of using a pool.
        request: Changes the request before it is forwarded.
        location: Corrects the Location of the response.
        response: Changes the headers of a successful response.
        other_response: Changes those of any other. Without `when: success`, it is `response`.
        mirror: Selects the requests that are copied to the pool named `mirror_pool`.

    Raises:
        ValueError: A pattern or a redirect is invalid. Validation rejects such routes earlier.
    """

    __slots__ = (
        "answer",
        "location",
        "mirror",
        "mirror_pool",
        "other_response",
        "request",
        "response",
        "split",
    )

    def __init__(self, route: Route, for_all: HeadEdits | None = None) -> None:
        action = route.action
        self.split = TrafficSplitter(action) if isinstance(action, Split) else None
        self.answer: FixedResponse | None = None
        if action is not None and not isinstance(action, Split):
            # Such a route has edits of its own only from its service's `http`.
            both = for_all, route.response_fields
            if not is_success(action.status):
                both = for_any_status(for_all), for_any_status(route.response_fields)
            self.answer = FixedResponse(action, route.path, combined_edits(*both), route.pattern)
        target = TargetRewrite(route.rewrite, route.path) if route.rewrite is not None else None
        edits = HeaderEdits(route.request_fields) if route.request_fields is not None else None
        is_changed = target is not None or edits is not None or route.forward_host
        self.request = RequestRewrite(target, route.forward_host, edits) if is_changed else None
        prefix = route.rewrite.prefix if route.rewrite is not None else None
        self.location = LocationRewrite(route.path, prefix) if prefix is not None else None
        on_success = combined_edits(for_all, route.response_fields)
        otherwise = combined_edits(for_any_status(for_all), for_any_status(route.response_fields))
        self.response = self.other_response = HeaderEdits(on_success) if on_success else None
        if otherwise != on_success:
            self.other_response = HeaderEdits(otherwise) if otherwise else None
        self.mirror = PercentSampler(route.mirror.percent) if route.mirror is not None else None
        self.mirror_pool = route.mirror.pool if route.mirror is not None else ""


def compile_actions(route: Route, for_all: HeadEdits | None = None) -> RouteActions | None:
    """Return the actions of a route, or None if it only names a pool."""
    parts = (route.action, route.rewrite, route.request_fields, route.response_fields, route.mirror)
    if route.forward_host or any(part is not None for part in (*parts, for_all)):
        return RouteActions(route, for_all)
    return None
