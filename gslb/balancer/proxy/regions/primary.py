"""Takes requests to the primary of their application, and lets them wait while there is none.

Suppose that Frankfurt leads a service, and its database moves to New York. A browser keeps its
connection to Frankfurt all the time, and its requests go three ways:

1. While Frankfurt leads, they are served there. No step of this module runs.
2. While the check passes nowhere, or `gslb pause` is in effect, they wait in their pool's queue.
3. Once New York leads, they are forwarded there.

The two regions don't learn of a change at the same moment. If New York has no leader yet, the
request waits there. If it still believes in Frankfurt, it hands the request back, and Frankfurt
tries again. Requests for a pool with `role: primary` wait in the same way, but are not forwarded.
So do those for a pool whose last server refuses connections, for up to its `restart_timeout`.
With a manual failback, they go on waiting until the servers return, or the edges move the clients.

Health checks don't follow the leader (rule 27), and neither do routes that stay in their region, or a
request whose Host could equally belong to a service without a leader.

Only a request that no server has received may wait for a primary or be forwarded to one (rule 28): a
write may have been committed although its response is lost. The same holds for the waits for a restart
and for a delayed failover, except that an idempotent request waits for a restart instead of being
repeated in another region.

This module decides, and the RequestHandler carries that out.
"""

from collections.abc import Iterable, Mapping

from gslb.balancer.primary_wait import PrimaryTimer, lacks_leader
from gslb.balancer.proxy.exchange import Forward, HttpExchange, Unserved, Wait
from gslb.balancer.proxy.phases import BEFORE_RESPONSE, QUEUED
from gslb.balancer.proxy.placement import HERE
from gslb.balancer.proxy.regions.pauses import Pauses
from gslb.balancer.proxy.regions.region_failover import UNSENT, RegionFailover
from gslb.balancer.proxy.runtime import Runtime
from gslb.balancer.routing.pool_services import service_of_host
from gslb.model import BuiltinLimit, Leadership

UNREACHABLE = frozenset({"connect_failed", "connect_timeout"})


class PrimaryGate:
    """Decides for the requests of one worker whether they wait, or go to another region's leader.

    Attributes:
        leaders: The leading region of each service that has, or has had, one.
    """

    def __init__(self, runtime: Runtime, failover: RegionFailover, pauses: Pauses) -> None:
        self._runtime = runtime
        self._failover = failover
        self._pauses = pauses
        self._timers: dict[str, PrimaryTimer] = {}  # by service
        self.leaders: Mapping[str, str] = {}

    def update(self, leaders: Mapping[str, Leadership]) -> None:
        """Apply `Status.leaders`."""
        self.leaders = {name: each.region for name, each in leaders.items() if each.region}
        self._timers = {name: self._timers.get(name) or PrimaryTimer() for name in leaders}
        for name, leadership in leaders.items():
            self._timers[name].observe(self._runtime.clock(), is_missing=lacks_leader(leadership))

    @property
    def has_waits(self) -> bool:
        """Whether any service is paused, or waits for a leader."""
        return bool(self._pauses.tallies) or any(map(self._awaits_leader, self._timers))

    @property
    def needs_steps(self) -> bool:
        """Whether requests must pass `follow_leader` and `wait_if_needed`."""
        here = self._runtime.balancer.region
        return self.has_waits or any(region != here for region in self.leaders.values())

    def _awaits_leader(self, service: str | None) -> bool:
        timer = self._timers.get(service) if service else None
        runtime = self._runtime
        return timer is not None and timer.is_running(runtime.clock(), runtime.timeouts.primary_s)

    def _awaits_service(self, exchange: HttpExchange) -> bool:
        if exchange.request.is_check:
            return False
        if self._pauses.of(exchange) is not None:
            return True
        return self._awaits_leader(self._failover.leader_service(exchange))

    def _leader_of(self, exchange: HttpExchange) -> str | None:
        service = self._failover.leader_service(exchange)
        return self.leaders.get(service) if service else None

    # Steps

    def follow_leader(self, exchange: HttpExchange) -> Forward | Unserved | None:
        """Keep a request from this region's servers if another region leads, unless it will wait."""
        leader = self._leader_of(exchange)
        if leader is None or leader == self._runtime.balancer.region:
            return None
        if self._awaits_service(exchange):
            return None
        return self._failover.to_leader(exchange, leader) or Unserved("not_leader")

    def wait_if_needed(self, exchange: HttpExchange) -> Wait | None:
        """Park a request. This follows the limits, so that they protect the queue."""
        # The second test is for a wait that has run out since `follow_leader`.
        if self._awaits_service(exchange) or self.is_at_standby(exchange):
            return Wait()
        return None

    # Requests that are on their way

    def is_at_standby(self, exchange: HttpExchange) -> bool:
        """Whether a request is meant for the servers of a region, although another one leads."""
        leader = self._leader_of(exchange)
        destination = exchange.placement.region or self._runtime.balancer.region
        return leader is not None and leader != destination

    def recalls(self, exchange: HttpExchange) -> bool:
        """Whether a request that waits for a free slot should wait for its service instead."""
        if exchange.request.phase != QUEUED or exchange.placement.is_parked:
            return False
        return exchange.is_unsent and self._awaits_service(exchange)

    def waits_after(self, reason: str, exchange: HttpExchange) -> bool:
        """Decide whether a request waits instead of getting this error, and schedule its retry."""
        if reason not in UNSENT or exchange.pool is None:
            return False
        exchange.pool.time_outage()
        if reason == "connect_failed" and self._waits_after_refusal(exchange):
            return True
        if exchange.request.is_check or not exchange.is_unsent:
            return False
        if self._must_wait(exchange):
            return True

        # A region that hands a request back appears as `no_healthy_server`.
        if exchange.placement.region:
            is_for_primary = self._leader_of(exchange) is not None
            may_be_moving = reason in UNREACHABLE or reason == "no_healthy_server"
        else:
            is_for_primary = exchange.pool.state.pool.role == "primary"
            may_be_moving = reason in UNREACHABLE
        if not (is_for_primary and may_be_moving):
            return False
        now = self._runtime.clock()
        return exchange.will_wait(now).schedule_retry(now, self._runtime.timeouts.primary_s)

    def _waits_after_refusal(self, exchange: HttpExchange) -> bool:
        pool = exchange.pool
        if not pool.restart_timeout_s or exchange.placement.state is not HERE:
            return False
        if not exchange.is_unsent and not self._would_be_repeated_elsewhere(exchange):
            return False
        if exchange.is_from_region and self._failover.regions.status.drill is not None:
            return False  # the drilled region takes it back
        if not pool.can_park:
            return False  # another region is better than an error
        if exchange.request.is_check:
            # A former leader would seem to lead beside its successor while its check waits.
            service = service_of_host(self._failover.regions.plan, exchange.host)
            if service in self._timers:
                return False
        if self._awaits_restart(exchange):
            return True

        # A server has returned during its tries, or the pool has more servers than it had tries.
        retries = exchange.request.retries
        was_retried = retries is not None and len(retries.tried) > 1
        is_first_wait = exchange.placement.history.wait is None
        return was_retried and is_first_wait and pool.state.has_trusted(())

    def _would_be_repeated_elsewhere(self, exchange: HttpExchange) -> bool:
        """Whether a request that a stopping server has dropped is about to fail over.

        It is idempotent, or it wouldn't have been retried. If it is dropped again after a wait, it
        may be what makes the servers crash.
        """
        request = exchange.request
        was_dropped = request.retries is not None and request.retries.was_received
        if not request.message or (was_dropped and exchange.placement.history.wait is not None):
            return False
        failover = self._failover
        return failover.applies("connect_failed", request) and failover.may_leave(exchange)

    def _awaits_restart(self, exchange: HttpExchange) -> bool:
        pool = exchange.pool
        if not pool.awaits_restart or self.is_at_standby(exchange):
            return False
        # A server that keeps crashing restarts the pool's timer, but not that of a request.
        wait = exchange.placement.history.wait
        return wait is None or self._runtime.clock() < wait.began + pool.restart_timeout_s

    def excuse(self, exchanges: Iterable[HttpExchange], *, is_database_missing: bool) -> None:
        """Keep requests from counting as slow if they probably wait somewhere else.

        Args:
            exchanges: The clients' current requests with a pool.
            is_database_missing: TCP connections wait for a primary. Any server may have opened them.
        """
        for exchange in exchanges:
            if exchange.request.phase not in BEFORE_RESPONSE:
                continue
            waits_there = bool(exchange.placement.region) and self._awaits_service(exchange)
            if is_database_missing or waits_there:
                exchange.delay_excused()
            if waits_there:
                exchange.request.apply_route_timeout()

    # Requests that wait

    def _must_wait(self, exchange: HttpExchange) -> bool:
        if self._awaits_service(exchange):
            return True
        if not exchange.placement.region and self._failover.awaits_hold(exchange):
            return True
        return exchange.pool.awaits_primary and not self.is_at_standby(exchange)

    def wait_began(self, exchange: HttpExchange) -> None:
        pause = self._pauses.of(exchange)
        if pause is not None:
            exchange.met_pause(pause)
        if exchange.pause is not None and exchange.placement.history.wait is None:
            exchange.pause.waited += 1
        exchange.park(self._runtime.clock())

    def may_resume(self, exchange: HttpExchange) -> bool:
        wait = exchange.placement.history.wait
        assert wait is not None
        if self._must_wait(exchange) or self._awaits_restart(exchange):
            return False
        return self._runtime.clock() >= wait.retry_at

    def wait_ended(self, exchange: HttpExchange) -> None:
        wait = exchange.placement.history.wait
        assert wait is not None
        if exchange.pause is not None:
            exchange.pause.add_wait(self._runtime.clock() - wait.began)
        service = self._failover.leader_service(exchange)
        if service is not None and self._timers[service].lost_at is not None:
            self._runtime.limit_log.reached(BuiltinLimit.PRIMARY_TIMEOUT, service=service)
        exchange.resumed()
