"""The schema of a service's `http`, and the routes that each of its regions gets from it."""

from typing import Annotated, Any

from annotated_types import MaxLen, MinLen
from pydantic import Field, InstanceOf

from gslb.balancer.routing.rewrite import inherited_edits, without_fields
from gslb.config.schema.region import ROUTES_MAX
from gslb.config.schema.routes import (
    KEYS_FOR_POOL_ROUTES,
    RespondSection,
    RouteHeadersSection,
    RouteSection,
    RouteSettings,
)
from gslb.model import AccessPolicy, HeadEdits

# These keys of a service add to those of its routes, and no route can replace them.
_ADDED = "allow", "deny"


class ServiceRouteSection(RouteSection):
    """A route of a service. It has the same keys as one of a region.

    Without `match.host`, it matches all names of the service.
    """

    @property
    def matches_any_host(self) -> bool:
        return False


class ServiceRoute(ServiceRouteSection):
    """A route of a service as its regions have it: with a host, and the settings of `http`.

    Attributes:
        service: The name of the service.
        service_access: What the service demands on all routes. `access` includes it.
        service_request_edits: The service's `request_headers`, if the route has its own, too.
            `request_edits` has both.
        service_response_edits: The same for `response_headers`.
    """

    service: str
    service_access: InstanceOf[AccessPolicy] = AccessPolicy()
    service_request_edits: InstanceOf[HeadEdits] | None = None
    service_response_edits: InstanceOf[HeadEdits] | None = None

    @property
    def access(self) -> AccessPolicy:
        return super().access.within(self.service_access)

    @property
    def request_edits(self) -> HeadEdits | None:
        return _merged(self.service_request_edits, self.request_headers)

    @property
    def response_edits(self) -> HeadEdits | None:
        return _merged(self.service_response_edits, self.response_headers)


def _merged(of_service: HeadEdits | None, section: RouteHeadersSection | None) -> HeadEdits | None:
    if section is None:
        return None
    is_empty = not (section.set or section.add or section.remove) and section.skip_inherited is None
    if of_service is None or is_empty:  # `{}` means no rules at all
        return section.rule()
    return inherited_edits(without_fields(of_service, section.skip_inherited or ()), section.rule())


class NoRoute(ServiceRoute):
    """Responds with 404 if no route of a service matches, so that no route of the region does."""


class ImplicitRoute(RouteSection):
    """The route to a region's only pool that no service names, if its file has no routes."""


class HttpSection(RouteSettings):
    """The routes of a service, for all its regions: see docs/howto/site-routes.md.

    The other keys apply to each route that doesn't have the same key. But `allow`, `deny` and
    `client_certificate: required` always apply. `error_pages` are replaced one by one, and
    `request_headers` and `response_headers` field by field.
    """

    routes: Annotated[tuple[ServiceRouteSection, ...], MinLen(1), MaxLen(ROUTES_MAX)] = Field(
        description="the first match applies; each region's file has the pools and the limits"
    )

    @property
    def has_sign_on(self) -> bool:
        return any(part.sign_on for part in (self, *self.routes))

    @property
    def names_users(self) -> bool:
        return self.has_sign_on or any(part.user_fields for part in (self, *self.routes))

    @property
    def edits_responses(self) -> bool:
        return any(part.response_headers or part.cors for part in (self, *self.routes))

    def routes_for(self, service: str) -> tuple[ServiceRoute, ...]:
        """Return one route for each of `routes`, with the settings of this section filled in."""
        access = self.access
        return tuple(
            ServiceRoute.model_construct(
                route.model_fields_set,
                **dict[str, Any](
                    vars(route), **self._inherited_by(route), match=route.match.on(service)
                ),
                service=service,
                service_access=access,
                service_request_edits=self.request_edits if route.request_headers else None,
                service_response_edits=self.response_edits if route.response_headers else None,
            )
            for route in self.routes
        )

    def no_route(self, service: str) -> NoRoute | None:
        """Return the route for the requests that `routes` leave over, unless there are none."""
        if any(one.match.takes_all and one.match.hosts in ((), (service,)) for one in self.routes):
            return None
        route = NoRoute.model_construct(
            respond=RespondSection(status=404),
            response_headers=self.response_headers,
            cors=self.cors,
            error_pages=self.error_pages,
            service=service,
        )
        return route.model_copy(update={"match": route.match.on(service)})

    def _inherited_by(self, route: RouteSection) -> dict[str, Any]:
        """Return the values that a route gets from this section."""
        # A forgotten value must not switch a login off. Only `compression` has no other way.
        own = {
            key
            for key in route.model_fields_set
            if getattr(route, key) is not None or key == "compression"
        }
        keys = self.model_fields_set - own - {"routes", *_ADDED}
        if not route.pool_names:
            keys -= set(KEYS_FOR_POOL_ROUTES) - {"response_headers"}
        values = {key: getattr(self, key) for key in keys}
        if self.requires_certificate:
            values["client_certificate"] = self.client_certificate
        return values | {"error_pages": self.error_pages | route.error_pages}
