"""The part of a region's traffic weight that an observer derives from its own probes.

It is lowered for two reasons, and then rises one step at a time. The first makes it the slow start
factor of steering/traffic_weight.py, and the second the passive health factor.

- The region was down. Its caches are cold, so all its clients at once might take it down again.
  The steps take a minute, or 6 s while its clients fail where they are.
- The region has another balancer, which sends no self-report, and its probes have become slow.
  That is the only sign of an overload. Without this rule, the probes would soon time out, and all
  its clients would move on to overload the next region.

For example, a region that was down for 30 s returns with 10 % of its clients. It has 25 % after
10 s, 40 % after 20 s, and all after a minute. Or the probes of another balancer, 20 ms away, take
500 ms instead of the usual 50. Its weight falls to 85 % with the third slow probe, and by another
step every 5 s, as long as another region is fine.

A *relapse* is a new failure within two minutes of a return. The returning clients may have caused
it, so the next return is never fast.

There are few steps, because each new weight clears the cache of DNS answers. Edges that see the same
things take the same steps, and so give the same answers.
"""

import math
from dataclasses import dataclass
from enum import Enum, auto

from gslb.health.passive.outage import RELAPSE_S
from gslb.model import RegionStatus, State

WEIGHTS = (0.1, 0.25, 0.4, 0.55, 0.7, 0.85, 1.0)
RISE_S = 10.0  # between two steps up, so that a return takes a minute
FAST_RISE_S = 1.0  # regions report on their requests this often
CUT_S = 5.0  # between two steps down
# After a shorter outage, many clients still have the region's address, and a gradual return would
# move more of them than the outage did.
AWAY_MIN_S = 10.0
RELAPSE_AWAY_MIN_S = 3.0  # or else a region that restarts quickly could crash again and again
# A probe is slow if it takes this much longer than usual, and the network doesn't explain it.
SLOW_S = 0.25
# Clients move after so many slow probes in a row, which lost packets rarely cause, and after this
# time, in which the probes of other regions show whether those are slow, too.
SLOW_PROBES_MIN = 3
SLOW_MIN_S = 2.0
# The delay that the network may explain, in round trips. A lost packet costs three, and a longer
# path adds up to four: for TCP, TLS 1.2 and the request. Each probe's own TCP handshake is the
# measure. The region's kernel answers that, so it grows with a longer path or a busy observer, but
# not with load.
NETWORK_ROUND_TRIPS = 4
# A region can take the clients of another if its probes have less delay, whatever the reason. With
# the allowance above, a distant region would seem fine during a slowness that all regions have.
FINE_S = SLOW_S / 2
# The usual duration rises by this much each second, so that a check that has become slower for
# good is normal again after a few minutes.
USUAL_DRIFT = 0.004
# For this long after a slow probe has passed, timeouts and 503s count as overload, and not as
# failures. It is the time for all steps down. With 20 s, a region that had 1.7 times the clients
# that it could serve still went down in most runs of a model.
OVERLOAD_S = 30.0
# Nothing but 503s for this long is no overload. A full queue still lets some probes in to wait, but a
# balancer without servers doesn't.
REFUSAL_S = 5.0

_FULL = len(WEIGHTS) - 1


class Cause(Enum):
    """Why a weight is lowered."""

    RETURNING = auto()
    OVERLOADED = auto()


@dataclass(slots=True)
class ObservedWeight:
    """One observer's weight for one region.

    Call `update` with each new status of the region, and then read `weight`. If it has another
    balancer, also pass in the results of its probes.

    Attributes:
        was_up: Whether the region has had clients. A new one gets them all at once.
        cause: Why the weight is lowered, or None if it isn't.
        returns_fast: Whether this slow start has taken a step early.
    """

    was_up: bool = False
    cause: Cause | None = None
    returns_fast: bool = False
    _step: int = _FULL  # an index of WEIGHTS
    _changed_at: float = -math.inf
    _away_since: float | None = None
    _was_away: bool = False  # for RELAPSE_AWAY_MIN_S, and hasn't been up since
    _returned_at: float = -math.inf
    _has_relapsed: bool = False
    _usual_s: float = math.inf
    _delay_s: float = 0.0  # how much longer than usual the last passed probe took
    _passed_at: float = 0.0
    _timed_out_at: float = 0.0
    _slow_probes: int = 0  # in a row
    _slow_since: float = 0.0

    @property
    def is_fine(self) -> bool:
        """Whether the region has all its clients, and its probes are as fast as usual."""
        return self.cause is None and self._delay_s < FINE_S

    def record_pass(self, took_s: float, handshake_s: float | None, now: float) -> None:
        """Record a probe that has passed. Without a timed TCP handshake, it is no evidence."""
        if handshake_s is None:
            return
        self._usual_s = min(took_s, self._usual_s + USUAL_DRIFT * (now - self._passed_at))
        self._delay_s = took_s - self._usual_s
        self._passed_at = now
        self._record(now, is_slow=self._delay_s > SLOW_S + NETWORK_ROUND_TRIPS * handshake_s)

    def record_failure(self, now: float, *, may_be_overload: bool, has_replied: bool) -> bool:
        """Record a probe that has failed, and return whether overload explains it.

        A queue grows gradually, so probes are slow before they time out. A region that hangs goes
        from fast responses to none, and nothing excuses its failures.
        """
        was_slow = self._slow_probes > 0
        if not has_replied:
            self._timed_out_at = now
        has_waited = now - max(self._passed_at, self._timed_out_at) < REFUSAL_S
        is_overload = (
            may_be_overload and was_slow and has_waited and now - self._passed_at < OVERLOAD_S
        )
        self._record(now, is_slow=is_overload)
        return is_overload

    def _record(self, now: float, *, is_slow: bool) -> None:
        if not self._slow_probes:
            self._slow_since = now
        self._slow_probes = self._slow_probes + 1 if is_slow else 0

    def update(
        self,
        status: RegionStatus,
        now: float,
        *,
        is_failing: bool,
        other_is_up: bool,
        other_is_fine: bool,
        other_is_worse: bool = False,
    ) -> None:
        """Take the next step, if one is due.

        Args:
            status: The region's status, by health and overrides.
            now: The time on the monotonic clock.
            is_failing: Whether there is current evidence against the region. Without it, the state
                DOWN may be left over from an isolation of this observer.
            other_is_up: Whether its clients have another region to go to.
            other_is_fine: Whether such a region shows no sign of overload.
            other_is_worse: Whether requests fail in such a region, but not in this one.
        """
        is_up = status.state is State.UP
        self.was_up |= is_up
        away_s = self._time_outage(
            now, is_up=is_up, has_lost_clients=self.was_up and is_failing and other_is_up
        )
        is_away = away_s >= (RELAPSE_AWAY_MIN_S if self._has_relapsed else AWAY_MIN_S)
        may_rise_fast = other_is_worse and not self._has_relapsed and not self._slow_probes
        is_overloaded = (
            self._slow_probes >= SLOW_PROBES_MIN and now - self._slow_since >= SLOW_MIN_S
        )
        if not other_is_up or (is_up and status.forced):
            self._move_to(_FULL, None, now)
        elif is_away or (self.cause is Cause.RETURNING and not is_up):
            # The return begins when the region is up, also if `failback` drains it until then.
            self._move_to(0, Cause.RETURNING, now)
        elif is_up and other_is_fine and is_overloaded:
            if now - self._changed_at >= CUT_S:
                self._move_to(max(0, self._step - 1), Cause.OVERLOADED, now)
        elif self.cause is Cause.RETURNING and may_rise_fast:
            if now - self._changed_at >= FAST_RISE_S:
                self.returns_fast = True
                self._move_to(self._step + 1, self.cause, now)
        elif self.cause is not None and now - self._changed_at >= RISE_S:
            self._move_to(self._step + 1, self.cause, now)

    def _time_outage(self, now: float, *, is_up: bool, has_lost_clients: bool) -> float:
        """Return for how long the region has been without its clients, and notice a relapse."""
        if is_up and self._was_away:
            self._was_away = False
            self._returned_at = now
        if not has_lost_clients:
            self._away_since = None
            return 0.0
        if self._away_since is None:
            self._away_since = now
            self._has_relapsed = now - self._returned_at < RELAPSE_S
            self.returns_fast = False
        self._was_away |= now - self._away_since >= RELAPSE_AWAY_MIN_S
        return now - self._away_since

    def _move_to(self, step: int, cause: Cause | None, now: float) -> None:
        self._step = step
        self.cause = cause if step < _FULL else None
        if self.cause is not None:
            self._changed_at = now

    @property
    def weight(self) -> float:
        """The fraction of its clients that the region gets."""
        return WEIGHTS[self._step]
