"""Runs the circuit breakers of a region node.

This component collects the outcomes of requests from the workers, and grants them permits for
half-open servers. balancer/breakers/pool_breakers.py decides, for one pool at a time.
"""

import logging
import time
from collections.abc import Callable, Mapping

from gslb.balancer.availability import (
    EligibleServers,
    by_pool,
    eligible,
    fail_open_by_pool,
    of_pool,
)
from gslb.balancer.breakers.pool_breakers import PoolBreakers
from gslb.common.events import emit
from gslb.common.logs import is_repeat
from gslb.control.health.responses import BreakersSection, PoolPanic, TrippedBreaker
from gslb.model import BreakerPhase, BreakerState, Plan, Pool, State, Status
from gslb.model.identifiers import ServerKey
from gslb.runtime.component import Component
from gslb.runtime.messages import Outcomes, Permit
from gslb.runtime.publisher import Publisher

# Each control process has its own range of this many epochs, above those of its predecessors.
EPOCHS_MAX = 1 << 32

log = logging.getLogger("gslb.control")


class BreakerControl(Component):
    """Keeps the circuit breakers of all pools of a region node. An edge has none.

    The workers report the outcomes of their requests, and learn the states of the breakers from the
    Status. A half-open server only gets probes from a worker that holds a permit.

    Times are seconds on the monotonic clock.

    Args:
        restarts: How often the control process has been replaced.
        publisher: The connection to the workers.
        evaluate: Makes a new Status at once.
    """

    def __init__(self, restarts: int, publisher: Publisher, evaluate: Callable[[], None]) -> None:
        self._first_epoch = restarts * EPOCHS_MAX
        self._publisher = publisher
        self._evaluate = evaluate
        publisher.on(Outcomes, self._receive_outcomes)
        publisher.on_lost(self._on_worker_lost)
        self._breakers: dict[str, PoolBreakers] = {}
        self._pools: Mapping[str, Pool] = {}
        self._panic_pools: dict[str, EligibleServers] = {}  # the pools with a panic threshold
        # The server states from which `_panic_pools` was computed; None if it is out of date.
        self._panic_checked_for: Mapping[str, State] | None = None
        self._open_pools: set[str] = set()  # the pools that fail open
        self._logged_status: Status | None = None

    def configure(self, plan: Plan) -> None:
        """Apply a new Plan. Servers that remain keep their breakers."""
        now = time.monotonic()
        balancer = plan.balancer
        self._pools = balancer.pools if balancer is not None else {}
        self._breakers = {
            name: self._breakers.get(name) or PoolBreakers(pool, self._first_epoch, now)
            for name, pool in self._pools.items()
            if pool.breaker is not None
        }
        for name, breakers in self._breakers.items():
            breakers.configure(self._pools[name], now)
        self._panic_checked_for = None

    # Evidence

    def _receive_outcomes(self, slot: int, message: Outcomes) -> None:
        """Record a worker's outcomes. If a breaker changes, make a new Status at once."""
        del slot
        now = time.monotonic()
        servers = self._publisher.status.servers
        states: dict[str, Mapping[str, State]] = {}
        for outcome in message.outcomes:
            breakers = self._breakers.get(outcome.pool)
            if breakers is not None:
                if outcome.pool not in states:
                    states[outcome.pool] = of_pool(outcome.pool, servers)
                breakers.add(outcome, states[outcome.pool], now)
        if self._log_changes():
            self._evaluate()
        self.grant_permits(now)

    def tick(self, now: float) -> None:
        """Apply the changes that depend on time. Called before each evaluation."""
        servers = self._publisher.status.servers
        states = by_pool(servers)
        for name, breakers in self._breakers.items():
            breakers.tick(states[name], now)
            if breakers.has_ignored_failures and not is_repeat("max_open", name):
                log.info(
                    "pool %s: no further circuit breaker may open",
                    name,
                    extra={"key": f"balancer.pools.{name}.breaker.max_open"},
                )
            breakers.has_ignored_failures = False
        self._log_changes()
        self._check_panic(servers)
        self._log_fail_open(self._publisher.status)

    def _on_worker_lost(self, slot: int) -> None:
        for breakers in self._breakers.values():
            breakers.lost(slot)

    def grant_permits(self, now: float) -> None:
        """Grant permits for half-open servers. Called after the workers were sent the Status."""
        for name, breakers in self._breakers.items():
            for grant in breakers.grant_permits(self._publisher.slots, now):
                message = Permit(name, grant.server, grant.epoch, grant.permit)
                if not self._publisher.send_to(grant.owner, message):
                    breakers.cancel(grant)

    # Results

    def states(self) -> dict[str, BreakerState]:
        """Return the state of each breaker by `pool/server id`, as in `Status.breakers`."""
        return {
            str(ServerKey(name, server)): breaker
            for name, breakers in self._breakers.items()
            for server, breaker in breakers.states.items()
        }

    def _log_changes(self) -> bool:
        """Log the breakers that have changed since the last call; return whether any has."""
        changed = False
        for name, breakers in self._breakers.items():
            for server, breaker in breakers.changes:
                changed = True
                level = logging.WARNING if breaker.phase is BreakerPhase.OPEN else logging.INFO
                state = f"breaker {breaker.phase.value}"
                key = str(ServerKey(name, server))
                text = f"server {key}: {state}"
                emit(log, "server", key, state, text, level=level, reason=breaker.reason)
            breakers.changes.clear()
        if changed:
            self._panic_checked_for = None
        return changed

    def _check_panic(self, servers: Mapping[str, State]) -> None:
        """Check the panic thresholds after a state change, and log the start and end of panic."""
        if servers is self._panic_checked_for:
            return
        self._panic_checked_for = servers
        states = by_pool(servers)
        pools: dict[str, EligibleServers] = {}
        for name, pool in self._pools.items():
            if not pool.panic_threshold:
                continue
            breakers = self._breakers.get(name)
            current = eligible(pool, states[name], breakers.states if breakers else {})
            pools[name] = current
            previous = self._panic_pools.get(name)
            if current.panic != (previous is not None and previous.panic):
                reason = f"{current.available} of {current.total} servers are available"
                if current.panic:
                    recipients = "all servers get" if pool.panic == "all" else "no server gets"
                    state = "panic"
                    text = f"pool {name}: panic mode, {recipients} requests"
                else:
                    state = "no panic"
                    text = f"pool {name}: panic mode has ended"
                emit(log, "pool", name, state, text, reason=reason)
        self._panic_pools = pools

    def _log_fail_open(self, status: Status) -> None:
        """Log when a pool begins to fail open, and when that ends."""
        if status is self._logged_status:
            return
        self._logged_status = status
        before = self._open_pools
        self._open_pools = set()
        states = by_pool(status.servers)
        for name, fail_open in sorted(fail_open_by_pool(status.server_flags).items()):
            if name not in self._pools:
                continue
            current = eligible(self._pools[name], states[name], {}, (), fail_open)
            if current.fails_open:
                self._open_pools.add(name)
            if current.fails_open and name not in before:
                text = f"pool {name}: fails open for requests that no other region can serve"
                reason = "no server passes its check, but some still accept connections"
                emit(log, "pool", name, "fail open", text, reason=reason)
        for name in sorted(before - self._open_pools):
            text = f"pool {name}: no longer fails open"
            emit(log, "pool", name, "no fail open", text, level=logging.INFO)

    # Status and metrics

    def describe(self) -> BreakersSection:
        """Return the breakers that aren't closed, and the pools that have a panic threshold."""
        now = time.monotonic()
        breakers = {
            key: TrippedBreaker(breaker.phase, breaker.reason, round(now - breaker.since_s, 3))
            for key, breaker in self.states().items()
            if breaker.phase is not BreakerPhase.CLOSED
        }
        panic = {
            name: PoolPanic(servers.panic, servers.available, servers.total)
            for name, servers in self._panic_pools.items()
        }
        return BreakersSection(breakers, panic)

    def gauge(self, put: Callable[..., None]) -> None:
        for name, breakers in self._breakers.items():
            pool = self._pools[name]
            for server in pool.servers:
                breaker = breakers.states.get(server.id)
                current = breaker.phase if breaker is not None else BreakerPhase.CLOSED
                for phase in BreakerPhase:
                    put(
                        "gslb_breaker_state",
                        phase is current,
                        pool=name,
                        server=server.id,
                        state=phase.value,
                    )
                opened = breakers.opened.get(server.id, 0)
                put("gslb_breaker_opened_total", opened, pool=name, server=server.id)
        for name, servers in self._panic_pools.items():
            put("gslb_pool_panic", servers.panic, pool=name)
