"""The settings for requests that an edge's front door forwards to regions."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal

from gslb.model.balancing import Balancer
from gslb.model.routes import Buffering, ErrorPage, Route

FrontDoorMode = Literal["auto", "redirect", "proxy"]


@dataclass(frozen=True, slots=True)
class Forwarding:
    """The proxy of a front door.

    Attributes:
        modes: The mode of each service that may be forwarded, if only at its customers' domains.
            All requests for other services are redirected.
        balancer: A balancer without a region. It has a pool for each service in ``modes``, whose
            servers are the service's regions, under their names.
        max_rate: How many requests per second one worker forwards, or 0 for no limit.
        error_pages: Those of each region, for the errors of requests that it doesn't answer.
        service_pages: The error pages of each service, which come before those of its regions.
        never_redirected: The services that aren't redirected at a limit either, because their
            routes or logins wouldn't work at a region's URL.
        buffering: For each region whose file is known, its routes with how they buffer.
        service_routes: The routes of each service that has `response_headers` or `cors`, for the
            responses that the front door makes itself.
    """

    modes: Mapping[str, FrontDoorMode] = field(default_factory=dict)
    balancer: Balancer = field(default_factory=lambda: Balancer("", (), {}))
    max_rate: int = 0
    error_pages: Mapping[str, Mapping[int, ErrorPage]] = field(default_factory=dict)
    buffering: Mapping[str, tuple[tuple[Route, Buffering], ...]] = field(default_factory=dict)
    service_pages: Mapping[str, Mapping[int, ErrorPage]] = field(default_factory=dict)
    never_redirected: frozenset[str] = frozenset()
    service_routes: Mapping[str, tuple[Route, ...]] = field(default_factory=dict)

    def mode_of(self, service: str) -> FrontDoorMode:
        return self.modes.get(service, "redirect")

    def page_of(self, service: str, status: int) -> ErrorPage | None:
        return self.service_pages.get(service, {}).get(status)

    @staticmethod
    def pool_of(service: str) -> str:
        """Return the name of a service's pool, which no configured pool can have."""
        return f"@{service}"
