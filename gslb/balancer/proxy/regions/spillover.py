"""Forwards some of a pool's clients to other regions while it fails, is slow, or is over capacity.

Control decides how many (health/passive/spillover_controller.py), and this module applies that to each
request. The pool's *weight* is the fraction of the client networks (/24 or /48) that it keeps. A hash
of the network says which ones, so that all workers agree, and a client doesn't switch back and forth.

For example, a pool in eu-west fails requests, and control lowers its weight to 0.4:

- About 40 of its 100 networks are still served here.
- The other 60 are forwarded to us-east, except for every 50th request, which stays as *evidence*.
- A user in one of these who has a sticky session here stays, until three requests in a row fail.

Evidence is needed because passive health checks see only real requests. At a weight near 0, nothing
else would show that the pool has recovered. We could keep a few whole networks instead, but their
users would get all the errors, and the checks need results from at least five networks. A GET
that fails as evidence is retried in the region to which its client has moved (region_retry.py).

docs/concepts/outcomes.md follows an incident from its detection to the return of the clients.

A live drill also forwards a share of the networks, but that of all pools: see `move_for_drill`.
"""

from gslb.balancer.proxy.exchange import Forward, HttpExchange
from gslb.balancer.proxy.placement import MOVED
from gslb.balancer.proxy.regions.destinations import ForDrain, ForSpillover
from gslb.balancer.proxy.regions.region_failover import RegionFailover
from gslb.balancer.proxy.request_meter import RequestMeter, network_of
from gslb.balancer.proxy.runtime import Runtime
from gslb.balancer.proxy.sticky import StickySessions
from gslb.balancer.sessions.stickiness import (
    LocalSession,
    NoSession,
    RemoteSession,
    SessionLocation,
)
from gslb.health.drill_counts import cohort_of
from gslb.model import ServicePool, SpilloverCause
from gslb.model.drills import DrillStep
from gslb.steering.traffic_weight import spills_over

# Of the requests that would be forwarded, one in this many stays as evidence. If DNS sends only half
# of the clients here, it is one in 25, so that the amount of evidence stays about the same.
EVIDENCE_EVERY = 50
# Only these causes need evidence. With the others, the pool keeps enough networks to be measured, and
# a request that stays could log its user out, if each region has its own logins.
_FAULTS = frozenset({SpilloverCause.ERRORS, SpilloverCause.SLOW})


class SpilloverForwarder:
    """The step that moves a request to another region, for one worker.

    Attributes:
        is_moving: Whether any pool sends clients away, so that requests need the step. In normal
            operation, the proxy leaves it out of the routes, to keep it off the hot path.
    """

    def __init__(
        self,
        runtime: Runtime,
        meter: RequestMeter,
        sticky: StickySessions,
        failover: RegionFailover,
    ) -> None:
        self._runtime = runtime
        self._meter = meter
        self._sticky = sticky
        self._failover = failover
        self.is_moving = False
        self._key = 0
        self._drill: DrillStep | None = None  # only if this region is drilled
        # For each pool that spills over: the requests since one has last stayed as evidence.
        self._leaving: dict[ServicePool, int] = {}

    def update(self, spillover_key: int, drill: DrillStep | None) -> None:
        """Apply a change of `RequestMeter.pool_spillover`, or of these fields of the Status."""
        self._key = spillover_key
        self._leaving = {
            key: self._leaving.get(key, 0)
            for key, spillover in self._meter.pool_spillover.items()
            if spillover.destinations
        }
        balancer = self._runtime.balancer
        can_forward = balancer.region_failover.mode == "proxy"
        self._drill = drill if drill and drill.region == balancer.region and can_forward else None
        self.is_moving = bool(self._leaving or self._drill)

    def move_for_drill(self, exchange: HttpExchange) -> Forward | None:
        """Forward a request to the region that would get it if this one failed.

        Unlike spillover, this doesn't avoid a region that is full, because a failure wouldn't.
        """
        drill = self._drill
        if drill is None or cohort_of(network_of(exchange.address), self._key) >= drill.percent:
            return None
        request = exchange.request
        # Checks must keep showing the state of this region.
        if request.is_check or request.private is not None:
            return None
        if exchange.placement.history.was_turned_back or not self._failover.may_leave(exchange):
            return None
        session = self._sticky.session_on(exchange.route, exchange)
        if isinstance(session, RemoteSession):
            return None
        if isinstance(session, LocalSession) and not drill.forwards_sessions:
            return None

        forward = self._failover.leave(exchange, ForDrain(), keeps_session=True)
        return forward._replace(state=MOVED) if isinstance(forward, Forward) else None

    def move(self, exchange: HttpExchange) -> Forward | None:
        """Forward a request whose network spills over from its pool, unless something keeps it."""
        if not self.is_moving or exchange.placement.history.was_turned_back:
            return None
        key = self._meter.key_of(exchange)
        if key not in self._leaving:
            return None

        spillover = self._meter.pool_spillover[key]
        network = network_of(exchange.address)
        if not spills_over(spillover.weight, self._runtime.balancer.region, network, self._key):
            return None
        if spillover.only_networks and network not in spillover.only_networks:
            return None

        session = self._sticky.session_in(exchange.pool, exchange)
        if not self._may_move(session):
            return None
        # A login that is tied to its connection would be lost, like a session.
        if exchange.request.private is not None:
            return None

        self._leaving[key] += 1
        if (
            spillover.cause in _FAULTS
            and self._leaving[key] >= EVIDENCE_EVERY * spillover.dns_weight
        ):
            self._leaving[key] = 0
            if not spillover.is_trial:  # until then, the other region's response may be worse
                exchange.stayed_as_evidence()
            return None

        # A trial of the other region may be undone, so it moves the request, but not its session.
        keeps_session = isinstance(session, LocalSession) and spillover.is_trial
        purpose = ForSpillover(key, spillover)
        return self._failover.move(exchange, purpose, keeps_session=keeps_session)

    def _may_move(self, session: SessionLocation) -> bool:
        match session:
            case NoSession():
                return True
            case LocalSession():
                # A move may log the user out, which is worth it only if nothing works for them here.
                return self._meter.keeps_failing(session.id)
            case RemoteSession():
                # `RegionFailover.decide_by_session` sends the request to the session's own region.
                return False
