"""Counts a worker's requests during a live drill. See health/drill_counts.py.

The RequestMeter passes its events on to this class. Its own votes lack redirects and response times,
because these would cost time for every request, also when there is no drill.
"""

from collections import defaultdict
from collections.abc import Callable, Mapping

from gslb.balancer.proxy.exchange import HttpExchange
from gslb.balancer.retry_policy import SAFE_METHODS
from gslb.health.drill_counts import (
    OTHER_SERVICES,
    SERVICES_MAX,
    UNKNOWN_ADDRESS,
    DrillCounts,
    DrillDestination,
    DrillGroup,
    Example,
    Place,
    Symptom,
    cohort_of,
    drilled_services,
)
from gslb.http.paths import path_prefix
from gslb.model import Plan
from gslb.model.drills import DrillStep


class DrillMeter:
    """The counts of one drill, until `take` hands them over.

    Args:
        plan: The Plan at the start of the drill.
        step: Any step of it.
        identify: Returns the service of a request, and the `client_unit` of its client.
        session_of: As for the RequestMeter.
    """

    def __init__(
        self,
        plan: Plan,
        step: DrillStep,
        identify: Callable[[HttpExchange], tuple[str, int]],
        session_of: Callable[[HttpExchange], bytes | None],
    ) -> None:
        assert plan.balancer is not None
        self.step = step
        self._is_past_baseline = step.percent > 0
        self._region = plan.balancer.region
        self._key = plan.spillover_key
        self._identify = identify
        self._session_of = session_of
        services = drilled_services(plan, step.region)
        self._counted_as = dict.fromkeys(("", *services), OTHER_SERVICES)
        self._counted_as |= {name: name for name in services[:SERVICES_MAX]}
        self._addresses = {
            address
            for name in services
            for region in plan.services[name].regions
            if region.name == self._region
            for address in (*region.ipv4, *region.ipv6)
        }
        self._counts = defaultdict[DrillGroup, DrillCounts](DrillCounts)

    def follow(self, step: DrillStep) -> None:
        self._is_past_baseline |= step.percent > 0

    def may_have_forwarded(self, exchange: HttpExchange) -> bool:
        """Whether the drill may have sent a request here. Hedges and retries keep sessions, too."""
        hop = exchange.hop
        if hop is None or not hop.keeps_session or hop.sender != self.step.region:
            return False
        service, _ = self._identify(exchange)
        return self._is_past_baseline and service in self._counted_as

    def take(self) -> Mapping[DrillGroup, DrillCounts]:
        counts, self._counts = self._counts, defaultdict(DrillCounts)
        return counts

    def became_slow(self, exchange: HttpExchange) -> None:
        self._count(exchange, Symptom.SLOW, None, is_new=True)

    def ended(self, exchange: HttpExchange, status: int | None, now: float) -> None:
        """Count the head of a response. The status is None if the client has given up."""
        counts = self._count(exchange, Symptom.of(status), status, is_new=not exchange.is_slow)
        if counts is not None:
            counts.add_response(self._served_by(exchange), now - exchange.request.started)

    def failed_after_head(self, exchange: HttpExchange) -> None:
        self._count(exchange, Symptom.SERVER_ERROR, None, is_new=False)

    def session_began(self, exchange: HttpExchange) -> None:
        """Count a new sticky session that will stay in this region after the drill."""
        service, _ = self._identify(exchange)
        if service in self._counted_as and not exchange.request.is_check:
            self._counts[DrillGroup(self._counted_as[service], Place.DIRECT)].sessions += 1

    def _count(
        self, exchange: HttpExchange, symptom: Symptom | None, status: int | None, *, is_new: bool
    ) -> DrillCounts | None:
        service, network = self._identify(exchange)
        place = self._place_of(exchange)
        if place is None or service not in self._counted_as:
            return None
        is_write = exchange.method not in SAFE_METHODS
        counts = self._counts[DrillGroup(self._counted_as[service], place, is_write)]
        cohort = cohort_of(network, self._key)
        if is_new:
            counts.requests[cohort] += 1
            if place in {Place.MOVED, Place.DIRECT} and exchange.hop is None:
                counts.destinations[self._destination(exchange, place)][cohort] += 1
        if symptom is not None:
            path = path_prefix(exchange.target).decode("ascii", "replace")
            counts.add_symptom(cohort, symptom, Example(self._served_by(exchange), path, status))
        return counts

    def _destination(self, exchange: HttpExchange, place: Place) -> DrillDestination:
        region = self._region if place is Place.DIRECT else self._served_by(exchange)
        address = exchange.connection.addresses().destination
        return DrillDestination(region, address if address in self._addresses else UNKNOWN_ADDRESS)

    def _served_by(self, exchange: HttpExchange) -> str:
        if not exchange.placement.region:
            return self._region
        # A retry may have gone to another region than the first try.
        server = exchange.request.server
        return exchange.placement.region if server is None else server.id

    def _place_of(self, exchange: HttpExchange) -> Place | None:
        """Return None for a request that another region counts."""
        step = self.step
        if self._region != step.region:
            return None if exchange.is_from_region else Place.DIRECT
        if exchange.placement.region:
            return Place.MOVED
        has_kept_session = not step.forwards_sessions and self._session_of(exchange) is not None
        if exchange.is_from_region:
            return None if has_kept_session else Place.GUEST
        return Place.SESSION if has_kept_session else Place.HOME
