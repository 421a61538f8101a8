"""Turns the results of checks into a state that doesn't flap.

docs/health.md#rise-and-fall has the rule, with `rise`, `fall` and `ok`. It is that of
gdnsd (`ok_thresh`), so a target that fails every second check goes down. From UNKNOWN, one success
is enough, because a starting node must answer; one failure is not.

The flap score is our addition. It rises by one each time the target goes down, by one more if there
were successes between the failures, and by one each time a series of successes ends before the
target is up. It decays with the time constant FADE_S. For every FLAPS points after the first, the
target needs `rise` more successes, up to `rise_max`. Akamai's max(instant, decayed) has the same
idea: intermittent failures are remembered, and a clean recovery is quick.
"""

from __future__ import annotations

import math

from gslb.model import State

OK_DEFAULT = 10
FADE_S = 300.0
FLAPS = 2.0
RISE_MAX_FACTOR = 8


class Tracker:
    """The state of one target according to one observer's checks: UNKNOWN, UP or DOWN.

    Args:
        rise: Consecutive successes that lead from DOWN to UP.
        fall: Failures that lead to DOWN.
        ok: Consecutive successes that reset the count of failures while the target is up.
        initial: The state before the first result.
        rise_max: The limit to which `rise` grows while the target flaps; by default 8 × `rise`.
        first: Consecutive successes that lead from UNKNOWN to UP.
    """

    __slots__ = (
        "_failures",
        "_fall",
        "_first",
        "_mixed",
        "_ok",
        "_rise",
        "_rise_max",
        "_rise_now",
        "_score",
        "_scored_at",
        "_successes",
        "since",
        "state",
    )

    def __init__(
        self,
        rise: int,
        fall: int,
        ok: int = OK_DEFAULT,
        initial: State = State.UNKNOWN,
        rise_max: int | None = None,
        first: int = 1,
    ) -> None:
        self._rise = max(1, rise)
        self._rise_now = self._rise
        if rise_max is None:
            rise_max = RISE_MAX_FACTOR * self._rise
        self._rise_max = max(self._rise, rise_max)
        self._score = 0.0
        self._scored_at = 0.0
        self._first = max(1, first)
        self._fall = max(1, fall)
        self._ok = max(1, ok)
        self._enter(initial, 0.0)

    def _enter(self, state: State, now: float) -> State:
        self.state = state
        self.since = now
        self._reset()
        return state

    def _reset(self) -> None:
        self._failures = 0  # consecutive; while it is up, all since the last reset
        self._successes = 0  # consecutive; while it is up, counted only after a failure
        self._mixed = False  # while it is up: there were successes between the failures

    def observe(self, success: bool, now: float) -> State | None:
        """Count one result. If the state changes, return it, and set `since` to `now`."""
        if not success:
            return self._observe_failure(now)
        if self.state is State.UP:
            if self._failures > 0:
                self._successes += 1
            if self._successes >= self._ok:
                self._reset()
            return None
        self._successes += 1
        self._failures = 0
        needed = self._rise_now if self.state is State.DOWN else self._first
        return self._enter(State.UP, now) if self._successes >= needed else None

    def _observe_failure(self, now: float) -> State | None:
        if self.state is State.DOWN:
            if self._successes:
                self._add_flaps(now, 1.0)
            self._successes = 0
            return None
        self._mixed = self._mixed or (self.state is State.UP and self._successes > 0)
        self._successes = 0
        self._failures += 1
        if self._failures < self._fall:
            return None
        self._add_flaps(now, 2.0 if self._mixed else 1.0)
        return self._enter(State.DOWN, now)

    def _add_flaps(self, now: float, points: float) -> None:
        """Add to the flap score, and adjust `rise` to it."""
        self._score = self._score * math.exp(-max(0.0, now - self._scored_at) / FADE_S) + points
        self._scored_at = now
        more = max(0.0, self._score - 1.0) / FLAPS
        self._rise_now = min(self._rise_max, int(self._rise * (1.0 + more)))

    @property
    def recovering(self) -> bool:
        """Whether it is down, but its last check was a success."""
        return self.state is State.DOWN and self._successes > 0

    @property
    def recovery_progress(self) -> tuple[int, int]:
        """While it is down: the consecutive successes so far, and how many it needs."""
        return self._successes, self._rise_now

    @property
    def changing(self) -> bool:
        """Whether the state is unknown or may be about to change. It is then checked more often."""
        return self.state is State.UNKNOWN or self._failures > 0 or self._successes > 0

    def changes_in(self, interval_s: float) -> float | None:
        """Return the seconds until the earliest possible change, or None if it isn't changing.

        No DNS answer should live longer than that; gdnsd limits its TTLs in the same way.

        Args:
            interval_s: The time between two checks.
        """
        if not self.changing:
            return None
        if self.state is State.DOWN:
            return (self._rise_now - self._successes) * interval_s
        checks_left = self._fall - self._failures
        if self.state is not State.UP:
            checks_left = min(checks_left, self._first - self._successes)
        return checks_left * interval_s


def server_state(
    checks: State = State.UP,
    *,
    maintenance: bool = False,
    agent: State | None = None,
    forced: State | None = None,
) -> State:
    """Return the state of a server from all evidence about it.

    In order of precedence: an override, anything that says down, anything that drains, and the
    checks. Circuit breakers and ejections are separate, because they change with requests.

    Args:
        checks: UNKNOWN, UP or DOWN. A server without checks counts as up.
        maintenance: Whether the server is in maintenance.
        agent: The state according to the server's agent; never UP.
        forced: The state that an override sets.
    """
    if forced is not None:
        return forced
    if State.DOWN in (checks, agent):
        return State.DOWN
    if maintenance or agent is State.DRAINING:
        return State.DRAINING
    return checks
