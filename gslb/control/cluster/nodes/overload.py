"""Detects that a node gets too little CPU time, from how late the timers of control are."""

import math
from collections import deque
from collections.abc import Iterator
from statistics import median_high

from gslb.model.problems import Problem, Subject

# A health check needs about ten turns of the event loop, and its usual timeout is a second.
LATE_S = 0.1
# Half of this many timers must be late. A reload or a pause of the machine delays only one or two.
TIMERS = 10
RECOVERY_S = 30.0  # the problem lasts this much longer, so that its symptoms end first


class OverloadDetector:
    """Reports that the host of a node is overloaded. `now` is on the monotonic clock."""

    def __init__(self, node: str) -> None:
        self._node = node
        self._delays_s = deque([0.0] * TIMERS, maxlen=TIMERS)
        self._overloaded_at = -math.inf
        self._usual_delay_s = 0.0

    def record(self, late_s: float, now: float) -> None:
        """Record by how much a periodic timer was late."""
        self._delays_s.append(late_s)
        usual_delay_s = median_high(self._delays_s)
        if usual_delay_s >= LATE_S:
            self._overloaded_at = now
            self._usual_delay_s = usual_delay_s

    def problems(self, now: float) -> Iterator[Problem]:
        """Report if the host is overloaded, or has only just recovered."""
        if now - self._overloaded_at < RECOVERY_S:
            headline = f"The host of {self._node} is overloaded"
            evidence = f"the node's timers are {self._usual_delay_s:.1f} s late"
            yield Problem("host_overloaded", Subject(node=self._node), headline, (evidence,))
