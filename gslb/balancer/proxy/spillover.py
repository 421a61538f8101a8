"""Forwards the clients that spill over from a pool. See docs/concepts/outcomes.md."""

from __future__ import annotations

from gslb.balancer.proxy.exchange import Forward, HttpExchange
from gslb.balancer.proxy.region_failover import RegionFailover
from gslb.balancer.proxy.request_meter import RequestMeter, network_of
from gslb.balancer.proxy.runtime import Runtime
from gslb.balancer.proxy.sticky import StickySessions
from gslb.balancer.sessions.stickiness import (
    LocalSession,
    NoSession,
    RemoteSession,
    SessionLocation,
)
from gslb.model import ServicePool, SpilloverCause
from gslb.steering.traffic_weight import spills_over

# One in so many requests stays although its network has left. They show when the pool has
# recovered. If some networks stayed instead, all their requests would fail, and they might be too
# few to vote. Once DNS has taken clients away, more of the remaining requests stay.
EVIDENCE_EVERY = 50
# Without a fault, the networks that the pool keeps are evidence enough. A request that stays would
# then only cost its user a login, if each region has its own.
_FAULTS = frozenset({SpilloverCause.ERRORS, SpilloverCause.SLOW})


class SpilloverForwarder:
    """The step that moves a request to another region, for one worker.

    Attributes:
        is_moving: Whether any pool sends clients away, so that requests need the step.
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
        self._leaving: dict[ServicePool, int] = {}  # requests since the last one has stayed

    def update(self, spillover_key: int) -> None:
        """Apply a change of `RequestMeter.pool_spillover`, or of `Status.spillover_key`."""
        self._key = spillover_key
        self._leaving = {
            key: self._leaving.get(key, 0)
            for key, spillover in self._meter.pool_spillover.items()
            if spillover.destinations
        }
        self.is_moving = bool(self._leaving)

    def move(self, exchange: HttpExchange) -> Forward | None:
        """Forward a request whose network spills over from its pool, unless something keeps it."""
        if not self.is_moving or exchange.was_turned_back:
            return None
        key = self._meter.key_of(exchange)
        if key not in self._leaving:
            return None

        spillover = self._meter.pool_spillover[key]
        network = network_of(exchange.address)
        if not spills_over(spillover.weight, self._runtime.balancer.region, network, self._key):
            return None
        if spillover.trial_networks and network not in spillover.trial_networks:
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
            return None
        keeps_session = isinstance(session, LocalSession) and spillover.is_trial
        forward = self._failover.move(exchange, key.service, spillover, keeps_session=keeps_session)
        if forward is not None:
            exchange.moved()
        return forward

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
