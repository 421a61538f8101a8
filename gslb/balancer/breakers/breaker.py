"""The circuit breaker of one server: closed, open or half-open.

It runs in control, for all workers of the node. docs/reference/server-states.md#circuit-breaker has the rules.

A half-open breaker lets only probes through: requests for which a worker has a *permit*. A permit
ends with the result of its request, when the worker returns it unused or dies, or when it expires.
So the number of probes is limited, and a lost result can't keep the breaker half-open; other
implementations have had both bugs. The result of an expired permit still counts while the breaker is
half-open. Otherwise a server that responds later than PERMIT_S would never recover.

Every change of phase clears all permits and counts. Results carry the epoch in which their request
began, and `pool_breakers.py` checks it, so requests that began before a change don't count after
it.
"""

from dataclasses import dataclass

from gslb.balancer.breakers.failure_window import FailureWindow
from gslb.model import BreakerPhase, BreakerRule
from gslb.model.units import format_duration

PERMIT_S = 10.0  # a probe without a result makes room for another one after this time
OPEN_GROWTH_MAX = 8  # the breaker stays open at most for this many times `open_for`
EXPIRED_MAX = 16  # expired permits whose result would still count


@dataclass(slots=True)
class _Permit:
    """Which worker may send a probe, and until when its result is awaited."""

    owner: int
    until_s: float


class Breaker:
    """The state machine of one server's circuit breaker.

    While the breaker is closed, `count` takes the results of requests, and opens it if too many
    fail. After a while, `tick` makes it half-open. Then `grant_permit` allows a few probes, and
    `result` closes or reopens the breaker according to how they end.

    Times are in seconds, on the caller's monotonic clock.
    """

    __slots__ = (
        "_backoff_factor",
        "_expired",
        "_last_permit",
        "_open_for_s",
        "_permits",
        "_rule",
        "_successes",
        "_window",
        "phase",
        "reason",
        "since_s",
    )

    def __init__(self, rule: BreakerRule) -> None:
        self._rule = rule
        self._window = FailureWindow(rule)
        self.phase = BreakerPhase.CLOSED
        self.reason = ""
        self.since_s = 0.0
        self._backoff_factor = 1  # multiplies `open_for`
        self._open_for_s = 0.0  # how long it stays open this time, or stayed open last time
        self._last_permit = 0  # the numbers of permits are never reused
        self._permits: dict[int, _Permit] = {}
        self._expired: dict[int, _Permit] = {}
        self._successes = 0

    def _enter_phase(self, phase: BreakerPhase, reason: str, now: float) -> None:
        """Change to a new phase, and clear all counts and permits."""
        if phase is BreakerPhase.OPEN:
            # It stays open twice as long each time, unless it has been closed for as long as it was
            # open.
            was_closed = self.phase is BreakerPhase.CLOSED
            resets_backoff = was_closed and now - self.since_s >= self._open_for_s
            self._backoff_factor = (
                1 if resets_backoff else min(2 * self._backoff_factor, OPEN_GROWTH_MAX)
            )
            self._open_for_s = self._rule.open_for_s * self._backoff_factor
            reason += f"; retry after {format_duration(self._open_for_s)}"
        self.phase = phase
        self.reason = reason
        self.since_s = now
        self._successes = 0
        self._window.clear()
        self._permits.clear()
        self._expired.clear()

    # Results and time

    def count(self, successes: int, failures: int, run: int, now: float, tripped: str = "") -> None:
        """Count a batch of results. They are ignored unless the breaker is closed.

        Args:
            successes: The number of successful requests.
            failures: The number of failed requests.
            run: How many of the failures came after the last success.
            now: The time in seconds.
            tripped: Why a worker's own count has opened the breaker; "" if it hasn't.
        """
        if self.phase is not BreakerPhase.CLOSED:
            return
        reason = self._window.add(successes, failures, run, now) or tripped
        if reason:
            self._enter_phase(BreakerPhase.OPEN, reason, now)

    def close(self, reason: str, now: float) -> None:
        """Close the breaker without a probe."""
        self._enter_phase(BreakerPhase.CLOSED, reason, now)

    def tick(self, now: float) -> None:
        """Advance the time: an open breaker becomes half-open, and permits expire."""
        if self.phase is BreakerPhase.OPEN and now >= self.since_s + self._open_for_s:
            self._enter_phase(
                BreakerPhase.HALF_OPEN,
                f"open for {format_duration(self._open_for_s)}; waiting for probes",
                now,
            )
        overdue = [number for number, permit in self._permits.items() if now >= permit.until_s]
        for number in overdue:
            self._expired[number] = self._permits.pop(number)
        while len(self._expired) > EXPIRED_MAX:
            del self._expired[next(iter(self._expired))]

    # Probes

    @property
    def free(self) -> int:
        """How many permits may be granted now."""
        if self.phase is not BreakerPhase.HALF_OPEN:
            return 0
        return self._rule.half_open_probes - len(self._permits)

    def grant_permit(self, owner: int, now: float) -> int | None:
        """Grant a worker a permit for one probe. Returns its number, or None if none is free."""
        if self.free <= 0:
            return None
        self._last_permit += 1
        self._permits[self._last_permit] = _Permit(owner, now + PERMIT_S)
        return self._last_permit

    def result(self, number: int, ok: bool | None, now: float) -> None:
        """Record the result of a probe. An unknown permit number is ignored.

        `ok` is None if the probe was not sent, or if its client disconnected.
        """
        if self._permits.pop(number, None) is None and self._expired.pop(number, None) is None:
            return
        if ok:
            self._successes += 1
            if self._successes >= self._rule.half_open_successes:
                self._enter_phase(BreakerPhase.CLOSED, f"{self._successes} probes succeeded", now)
        elif ok is False:
            self._enter_phase(BreakerPhase.OPEN, "a probe failed", now)

    def lost(self, owner: int) -> None:
        """Delete the permits of a worker that has exited."""
        for permits in (self._permits, self._expired):
            owned = [number for number, permit in permits.items() if permit.owner == owner]
            for number in owned:
                del permits[number]
