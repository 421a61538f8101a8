"""Times the failures of a service with a manual failback, whose failover only an operator can undo.

The seconds of failure add up, and four healthy seconds take one off. With `failover_delay: 25s`:

    the region                              its clients
    fails once for 20 s                     stay, and after 80 s the failure is forgotten
    fails for 20 s, works for 4, and fails  leave 6 s into the second failure
    fails for more than a fifth of the time leave sooner or later

Only a failure that takes the region or the service down counts. But it counts from its beginning,
and not for the time in which the checks already pass again, so that `fall` and `rise` don't matter.
"""

import math
from dataclasses import dataclass

RECOVERY_RATE = 0.25
# No more time counts at once, because this node may have been paused. By default, a failure is
# detected sooner.
DETECTION_MAX_S = 15.0


@dataclass(slots=True)
class FailureTimer:
    """Adds up the recent failures of one service in one region."""

    _failed_s: float = 0.0  # at `_counted_until`
    _counted_until: float = -math.inf
    _is_failing: bool = False

    def observe(self, failing_since: float | None, delay_s: float, now: float) -> None:
        """Count the time since the last call. `failing_since` is None while the region works."""
        was_failing, self._is_failing = self._is_failing, failing_since is not None
        if failing_since is None:
            return
        began = self._counted_until if was_failing else max(failing_since, self._counted_until)
        began = min(now, max(began, now - DETECTION_MAX_S))
        self._failed_s = min(delay_s, self.failed_s(began) + now - began)
        self._counted_until = now

    def failed_s(self, now: float) -> float:
        return max(0.0, self._failed_s - RECOVERY_RATE * (now - self._counted_until))
