"""The circuit breakers of one pool.

They run in control, for all workers of the node. `add` counts the workers' results, and `tick`
advances the time. `grant_permits` lets the workers take turns at probing half-open servers.
`states` goes into the Status, and `changes` into the logs.

Each change of a server's state begins a new epoch. Results carry their epoch, so late ones don't
count.

Any failure may be the fault of one request, which fails on every server. That includes a refused
connection, if the request crashes servers that restart at once. So only `max_open` of the breakers
open. Beyond that, failures are ignored.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from gslb.balancer.availability import OPEN_PHASES, breaker_room, unavailable, without
from gslb.balancer.breakers.breaker import Breaker
from gslb.balancer.breakers.outcomes import Outcome
from gslb.model import BreakerPhase, BreakerState, Pool, State


@dataclass(frozen=True, slots=True)
class ProbePermit:
    """The permission for worker `owner` to send one request to the half-open `server`."""

    server: str
    epoch: int
    permit: int
    owner: int


class PoolBreakers:
    """Decides the breaker state of each server in a pool. Servers are given by their ids.

    Args:
        pool: The pool's configuration.
        first_epoch: All epochs are higher than this, so that a new control process doesn't reuse an
            epoch.
        now: The time in seconds, on the caller's monotonic clock.
    """

    def __init__(self, pool: Pool, first_epoch: int, now: float) -> None:
        self._pool = pool
        self._first_epoch = first_epoch
        self._breakers: dict[str, Breaker] = {}
        self._turn = 0  # which worker gets the next permit
        self._room: int | None = None  # caches `breaker_room` until the next tick or change
        # Whether `max_open` has kept failures from counting. The caller resets this.
        self.has_ignored_failures = False
        self.states: dict[str, BreakerState] = {}
        # The caller empties this list after each call.
        self.changes: list[tuple[str, BreakerState]] = []
        self.opened: dict[str, int] = {}  # by server, how often its breaker opened
        self.configure(pool, now)

    def configure(self, pool: Pool, now: float) -> None:
        """Apply a new Plan. Servers keep their state, unless the rule has changed."""
        ids = {server.id for server in pool.servers}
        self._server_ids = ids
        self._room = None
        old = self._pool
        self._pool = pool
        if pool.breaker != old.breaker:
            self._breakers = {}
        self._breakers = {
            server: breaker for server, breaker in self._breakers.items() if server in ids
        }
        self.opened = {server: count for server, count in self.opened.items() if server in ids}
        self.states = {server: state for server, state in self.states.items() if server in ids}
        for server in tuple(self.states):
            self._update_state(server, now)

    # Results and time

    def add(self, outcome: Outcome, states: Mapping[str, State], now: float) -> None:
        """Count a worker's report, unless it is from another epoch.

        `states` has the health of the servers that are not up.
        """
        server = outcome.server
        state = self.states.get(server)
        if outcome.epoch != (state.epoch if state else 0) or server not in self._server_ids:
            return
        breaker = self._breaker_for(server)
        if breaker is not None:
            if outcome.probe is not None:
                breaker.result(*outcome.probe, now)
            if breaker.phase is BreakerPhase.CLOSED:
                self._count(breaker, outcome, states, now)
        self._update_state(server, now)

    def _count(
        self, breaker: Breaker, outcome: Outcome, states: Mapping[str, State], now: float
    ) -> None:
        """Pass a report to a closed breaker, within the limit of `max_open`."""
        failures = outcome.failures
        if failures and self._room is None:
            self._room = breaker_room(self._pool, states, self.states)
        if failures and self._room is not None and self._room <= 0:
            self.has_ignored_failures = True
            breaker.count(outcome.successes, 0, 0, now)
        else:
            breaker.count(outcome.successes, failures, outcome.run, now, outcome.tripped)

    def _close_excess(self, states: Mapping[str, State], now: float) -> None:
        """Keep to `max_open` when other servers go down or leave."""
        opened = {server for server, state in self.states.items() if state.phase in OPEN_PHASES}
        if not opened:
            return
        excess = max(0, -breaker_room(self._pool, states, self.states))
        healthy = without(self._pool.weighted, unavailable(self._pool, states, {}))
        for server in [server for server in healthy if server in opened][:excess]:
            self._breakers[server].close("too few other servers are left (max_open)", now)
            self._update_state(server, now)

    def tick(self, states: Mapping[str, State], now: float) -> None:
        """Advance the time. Call this several times a second."""
        self._room = None
        self._close_excess(states, now)
        for server, state in tuple(self.states.items()):
            # A closed breaker doesn't change with time.
            if state.phase is not BreakerPhase.CLOSED and server in self._breakers:
                self._breakers[server].tick(now)
                self._update_state(server, now)

    def lost(self, owner: int) -> None:
        """Delete the permits of a worker that has exited."""
        for breaker in self._breakers.values():
            breaker.lost(owner)

    # Probes

    def grant_permits(self, owners: Sequence[int], now: float) -> list[ProbePermit]:
        """Grant a permit for each probe that may be sent now, to the workers in `owners` in turn."""
        grants = []
        for server, state in self.states.items():
            while owners and state.phase is BreakerPhase.HALF_OPEN:
                owner = owners[self._turn % len(owners)]
                number = self._breakers[server].grant_permit(owner, now)
                if number is None:
                    break
                self._turn += 1
                grants.append(ProbePermit(server, state.epoch, number, owner))
        return grants

    def cancel(self, grant: ProbePermit) -> None:
        """Cancel a permit that could not be sent to its owner."""
        self._breakers[grant.server].result(grant.permit, None, 0.0)

    # States

    def _breaker_for(self, server: str) -> Breaker | None:
        """Return the server's breaker, which is created with its first result."""
        rule = self._pool.breaker
        if rule is None:
            return None
        breaker = self._breakers.get(server)
        if breaker is None:
            breaker = Breaker(rule)
            self._breakers[server] = breaker
        return breaker

    def _update_state(self, server: str, now: float) -> None:
        """Update a server's state. A change begins a new epoch."""
        breaker = self._breakers.get(server)
        if breaker is not None:
            phase = breaker.phase
            reason = breaker.reason
        else:
            phase = BreakerPhase.CLOSED
            reason = ""
        old = self.states.get(server)
        if phase is (old.phase if old else BreakerPhase.CLOSED):
            return
        new = BreakerState(phase, (old.epoch if old else self._first_epoch) + 1, reason, now)
        self.states[server] = new
        self._room = None
        self.changes.append((server, new))
        if phase is BreakerPhase.OPEN:
            self.opened[server] = self.opened.get(server, 0) + 1
