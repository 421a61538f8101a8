"""What destinations.py and local_service.py decide on: the facts of a request, and of the regions."""

from collections.abc import Mapping
from functools import cached_property
from typing import NamedTuple

from gslb.balancer.pool import PoolState
from gslb.balancer.self_report import has_servers
from gslb.model import Address, Decision, Region, RegionFailoverRule, Route, State, World
from gslb.steering.decision_cache import DecisionCache
from gslb.steering.restrictions import needs_hold


class RequestSite(NamedTuple):
    """The web site that the Host of a request stands for: see sites.py.

    Attributes:
        service: The service with which the request fails over.
        steered_as: The key in `RegionFailoverRule.steered` by which the request is steered.
        is_service_name: The Host is the name of the service, or an alias.
        public_name: The name of the service that replaces the Host, if that is a name of this region
            or of one that it stands in for. The front door redirects clients to those.
        changes_route: `public_name` leads to another route than the Host.
    """

    service: str
    steered_as: str
    is_service_name: bool = False
    public_name: str | None = None
    changes_route: bool = False

    @property
    def is_by_route(self) -> bool:
        """Whether only its route ties the request to the service."""
        return not (self.is_service_name or self.public_name)


class RequestFacts(NamedTuple):
    """What decides in which regions a request may be served, whoever its client is.

    Attributes:
        host: Its Host, without the port.
        site: None if it has no service with another region.
        is_from_region: Another region has forwarded it, or this one has before, or it claims so.
        was_turned_back: See `RequestHistory`.
        is_check: It has the token of a service's health check.
    """

    host: str
    site: RequestSite | None
    route: Route
    is_from_region: bool = False
    was_turned_back: bool = False
    is_check: bool = False


class BestRegion(NamedTuple):
    """The other region that steering prefers. It drains only if no other is up."""

    region: Region
    is_draining: bool


def best_region(decision: Decision) -> BestRegion | None:
    """Convert a decision for the cache. Return None if all regions are down."""
    if decision.outcome not in {"steered", "draining"} or not decision.regions:
        return None
    return BestRegion(decision.regions[0], decision.outcome == "draining")


class KnownRegions:
    """This region and the others, as of one World.

    Attributes:
        here: The name of this region.
        steering: The same as at the front door, but without this region.
        pools: The pools whose servers are the other regions, by name.
        is_draining: This region drains, and has a service that another one could take.
    """

    def __init__(
        self,
        world: World,
        steering: DecisionCache[BestRegion | None],
        pools: Mapping[str, PoolState],
        rule: RegionFailoverRule | None = None,
    ) -> None:
        assert world.plan.balancer is not None
        self._balancer = world.plan.balancer
        self.plan = world.plan
        self.status = world.status
        self.here = self._balancer.region
        self.rule = rule or self._balancer.region_failover
        self.steering = steering
        self.pools = pools
        self.is_draining = self.status.draining and bool(self.rule.services)

    @cached_property
    def foreign(self) -> KnownRegions | None:
        """The same for the services that don't list this region, if it forwards their requests."""
        if (rule := self.rule.foreign) is None:
            return None
        return KnownRegions(World(self.plan, self.status), self.steering, self.pools, rule)

    @cached_property
    def has_servers_here(self) -> bool:
        return has_servers(self._balancer, self.status)

    def service_of(self, request: RequestFacts) -> str:
        """Return the service of a request, even if it has no other region; "" if there is none."""
        return request.site.service if request.site else self.plan.service_of(request.host)

    def needs_hold(self, service: str) -> bool:
        """See `restrictions.needs_hold`, for this region."""
        return needs_hold(self.plan.services[service], self.here, self.status)

    def permitted(self, site: RequestSite | None, client: Address) -> frozenset[str] | None:
        """Return the regions inside a client's fence, or None for all."""
        return None if site is None else self.steering.permitted(site.steered_as, client)

    def lacks_evidence(self, region: str) -> bool:
        """Whether health checks would never mark a region down, so that only requests can tell.

        Either this node is isolated, as with two regions and no store, or it neither probes the
        region nor has votes on it.
        """
        health = self.status.regions.get(region)
        return self.status.stale or (health is not None and health.state is State.UNKNOWN)
