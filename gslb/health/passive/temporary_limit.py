"""Bounds the queue inside a server that has no `max_connections`, while its checks time out.

Most servers queue requests without a limit, and don't notice that a client has gone. After a peak,
their queue can be longer than any client waits, and then never gets shorter. So its requests in
flight are limited: to those at its last passed check, such as long polls, plus an *allowance* of what
it answers in BACKLOG_S at its best recent rate. Further requests wait in the pool's queue, which drops
them if their clients leave. By Little's law, this slows no server that answers within BACKLOG_S.

For example, a server usually holds 2 requests. It can answer 5 a second, and gets 25 for 30 s:

     2 s  Its checks begin to time out. It may hold 2 + 30 × 5 = 152 requests.
     8 s  It has 152. Without the limit, it would have 600 at the end of the peak: two minutes of work.
    30 s  The peak ends. All requests that it has got so far are answered within about 30 s.

Each node limits its own requests, by its own counts. The limits of a region's nodes therefore add up
to that of the server, and the nodes needn't hear each other. But their requests are not evenly mixed in
the server's queue, so for a few seconds, one node may get all answers. If that raised its limit, each
node would soon allow the whole 30 s. So a limit rises only by a rate that has lasted for as many answers
as the limit has allowed, which is one pass through the server's queue.

A check may also time out because it, or the database, is a little slow. Long polls would then fill the
limit although they are in no queue. So a server that uses half of its allowance also gets long checks,
and when one passes, the requests then in flight no longer count against it. Other servers get none,
because each check occupies a worker, and would make a small server slower still.

Clients that wait for less than BACKLOG_S still give up. load_shedding.py ends that kind of overload.
"""

import math
from bisect import bisect_right
from operator import attrgetter
from typing import NamedTuple

from gslb.model import TemporaryLimit

# A shorter time, such as 10 s, makes requests wait for servers that have only become slow.
BACKLOG_S = 30.0
# The limit outlasts the timeouts by this long. Otherwise one passed check would release the pool's
# whole queue into the server.
HOLD_S = 30.0
RECENT_S = 60.0
STEP_S = 1.5  # a rate covers at least this time, which is a little less than the default `interval`
# It also covers this many answers. Fewer, such as those for the monitor of a standby, show no rate.
ANSWERS_MIN = 30


class _Sample(NamedTuple):
    at: float
    answers: int  # the total by then


_ANSWERS = attrgetter("answers")


class TemporaryLimiter:
    """Computes the temporary limit of one server. Times are monotonic seconds.

    Attributes:
        limit: None while the server has none.
    """

    __slots__ = ("_allowance", "_has_passed_late", "_held", "_samples", "_until", "_usual", "limit")

    def __init__(self) -> None:
        self.limit: TemporaryLimit | None = None
        self._usual: TemporaryLimit | None = None  # its requests in flight at its last passed check
        self._allowance = 0  # how many more it may have
        self._held = 0  # its requests in flight at its last check
        self._until = -math.inf
        self._has_passed_late = False
        self._samples: list[_Sample] = []  # of the last RECENT_S, or the last two

    @property
    def is_half_used(self) -> bool:
        """Whether it has a limit, and used at least half of its allowance at its last check."""
        return self.limit is not None and self.limit.requests - self._held <= self._allowance / 2

    def record_late_pass(self) -> None:
        """Note that a check with a longer timeout has passed. It counts with the next regular one."""
        self._has_passed_late = True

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
        self._held = held
        # A server that passes while it holds much of its allowance has no queue: it keeps these
        # requests on purpose, like long polls. So let it have more.
        if has_passed and self.is_half_used:
            self._allowance *= 2
        if has_passed or self._has_passed_late:
            self._usual, self._has_passed_late = TemporaryLimit(held, now), False
        if has_timed_out:
            self._until = now + HOLD_S

        if now >= self._until or self._usual is None or not self._best_rate(ANSWERS_MIN):
            self.limit, self._allowance = None, 0
            return
        # The allowance never falls. A limit can lower the rate, which would lower the limit, and so on.
        best_per_s = self._best_rate(max(ANSWERS_MIN, self._allowance))
        self._allowance = max(self._allowance, math.ceil(best_per_s * BACKLOG_S))
        self.limit = self._usual._replace(requests=self._usual.requests + self._allowance)

    def _count(self, now: float, answers: int) -> None:
        samples = self._samples
        if samples and now - samples[-1].at < STEP_S:
            return
        if samples and answers < samples[-1].answers:  # the counters were reset
            samples.clear()
        # Keep only the first and last sample of an idle period: most servers of a large region idle.
        if len(samples) > 1 and samples[-2].answers == answers:
            samples.pop()
        samples.append(_Sample(now, answers))
        while now - samples[0].at > RECENT_S and len(samples) > 2:
            del samples[0]

    def _best_rate(self, answers: int) -> float:
        """Return the highest recent rate over at least so many answers, or 0 if there are fewer."""
        best_per_s = 0.0
        for last in self._samples:
            earlier = bisect_right(self._samples, last.answers - answers, key=_ANSWERS)
            if earlier:
                first = self._samples[earlier - 1]
                best_per_s = max(best_per_s, (last.answers - first.answers) / (last.at - first.at))
        return best_per_s
