"""Gives each request only the access rules that could concern it."""

from collections.abc import Sequence
from dataclasses import replace
from operator import attrgetter

from gslb.balancer.routing.access import AccessControl
from gslb.balancer.routing.guard_filter import GuardFilter
from gslb.http.request import Request
from gslb.model import Balancer, Route


class RequestAccess:
    """The access rules of a balancer, for the request path. For the arguments, see AccessControl.

    Attributes:
        with_guards: All rules.
        own_only: Those of the balancer and of a request's own route, which need no search.
        can_refuse: Whether there is any rule other than a login.
    """

    __slots__ = ("_filter", "_has_own_rule", "can_refuse", "own_only", "with_guards")

    def __init__(self, balancer: Balancer, secrets: Sequence[bytes]) -> None:
        self.with_guards = AccessControl(balancer, secrets)
        self.own_only = AccessControl(replace(balancer, routes=()), secrets)
        self._filter = GuardFilter(balancer.routes, attrgetter("is_restricted"))
        self._has_own_rule = balancer.access is not None
        # A login with `match.client` refuses unknown clients.
        self.can_refuse = self._has_own_rule or any(
            one.access.may_refuse or one.refuses_all or (one.access.auth and one.client)
            for one in balancer.routes
        )

    def for_logins(self, route: Route, request: Request) -> AccessControl:
        """Return the rules that have all logins of a request with this route."""
        return self.with_guards if self._filter.may_concern(route, request) else self.own_only

    def for_refusals(self, route: Route, request: Request) -> AccessControl | None:
        """Return the rules that may refuse a request with this route, or None if there are none."""
        if self._filter.may_concern(route, request):
            return self.with_guards
        return self.own_only if self._has_own_rule or route.access.may_refuse else None
