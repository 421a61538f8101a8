"""Bounds the queue inside a server that has no `max_connections`, while its checks time out.

Most servers queue requests without a limit, and don't notice that a client has gone. After a peak,
their queue can be longer than any client waits, and then never gets shorter. So such a server may
hold what it held at its last passed check, such as long polls, plus what it answers in BACKLOG_S at
its best recent rate. Further requests wait in the pool's queue, which drops them if their clients
leave. By Little's law, this doesn't slow down a server that answers within BACKLOG_S.

For example, a server usually holds 2 requests. It can answer 5 a second, and gets 25 for 30 s:

     2 s  Its checks begin to time out. It may hold 2 + 30 × 5 = 152 requests.
     8 s  It has 152. Without the limit, it would have 600 at the end of the peak: two minutes of work.
    30 s  The peak ends. All requests that it has got so far are answered within about 30 s.

Each node limits its own requests, by its own counts. The limits of a region's nodes therefore add up
to that of the server, and the nodes needn't hear each other.

Clients that wait for less than BACKLOG_S still give up. load_shedding.py ends that kind of overload.
"""

import math
from collections import deque
from typing import NamedTuple

from gslb.model import TemporaryLimit

# With 10 s, requests waited for servers that had only become slow, and some of them failed.
BACKLOG_S = 30.0
# The limit outlasts the timeouts by this long. Otherwise one passed check would release the pool's
# whole queue into the server.
HOLD_S = 30.0
RECENT_S = 60.0
STEP_S = 1.5  # a rate covers at least this time, which is a little less than the default `interval`
# In RECENT_S. Fewer, such as those for the monitor of a standby, don't show what a server can do.
ANSWERS_MIN = 30


class _Step(NamedTuple):
    ended_at: float
    answers: int
    per_s: float


class BacklogLimiter:
    """Computes the temporary limit of one server. Times are monotonic seconds.

    Attributes:
        limit: None while the server has none.
    """

    __slots__ = ("_allowance", "_counted", "_steps", "_until", "_usual", "limit")

    def __init__(self) -> None:
        self.limit: TemporaryLimit | None = None
        self._usual: TemporaryLimit | None = None  # what it held at its last passed check
        self._allowance = 0  # how many more it may hold
        self._until = -math.inf
        self._counted: tuple[float, int] | None = None  # the time and total of the last step
        self._steps: deque[_Step] | None = None  # those with answers; an idle server needs none

    def record_check(
        self, now: float, answers: int, held: int, *, has_passed: bool, has_timed_out: bool
    ) -> None:
        """Update `limit` at the end of a check.

        Args:
            now: The time.
            answers: The total of the server's responses to this node.
            held: Its requests from this node that hold a slot.
            has_passed: Whether the check has passed.
            has_timed_out: Whether it has timed out.
        """
        self._count(now, answers)
        if has_passed:
            self._usual = TemporaryLimit(held, now)
        if has_timed_out:
            self._until = now + HOLD_S

        best_per_s = self._best_rate() if now < self._until else 0.0
        if not best_per_s or self._usual is None:
            self.limit, self._allowance = None, 0
            return
        # It never falls. A limit can lower the rate, which would lower the limit, and so on.
        self._allowance = max(self._allowance, math.ceil(best_per_s * BACKLOG_S))
        self.limit = self._usual._replace(requests=self._usual.requests + self._allowance)

    def _count(self, now: float, answers: int) -> None:
        then, before = self._counted = self._counted or (now, answers)
        if now - then < STEP_S:
            return
        self._counted = now, answers
        if answers > before:
            self._steps = self._steps or deque()
            self._steps.append(_Step(now, answers - before, (answers - before) / (now - then)))
        while self._steps and now - self._steps[0].ended_at >= RECENT_S:
            self._steps.popleft()

    def _best_rate(self) -> float:
        """Return the most answers a second in any recent step, or 0 if there were too few."""
        if not self._steps or sum(step.answers for step in self._steps) < ANSWERS_MIN:
            return 0.0
        return max(step.per_s for step in self._steps)
