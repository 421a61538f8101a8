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
from dataclasses import dataclass, replace

RECOVERY_RATE = 0.25
# No more time counts at once, because this node may have been paused. By default, a failure is
# detected sooner.
DETECTION_MAX_S = 15.0


@dataclass(frozen=True, slots=True)
class FailureTimer:
    """The recent failures of one service in one region: `counted_s` of them at `counted_until`."""

    counted_s: float = 0.0
    counted_until: float = -math.inf
    is_failing: bool = False

    def advanced(self, failing_since: float | None, delay_s: float, now: float) -> FailureTimer:
        """Count the time until now. `failing_since` is None while the region works."""
        if failing_since is None:
            return replace(self, is_failing=False) if self.is_failing else self
        began = self.counted_until if self.is_failing else max(failing_since, self.counted_until)
        began = min(now, max(began, now - DETECTION_MAX_S))
        return FailureTimer(min(delay_s, self.failed_s(began) + now - began), now, is_failing=True)

    def failed_s(self, now: float) -> float:
        return max(0.0, self.counted_s - RECOVERY_RATE * (now - self.counted_until))
