"""Keeps new requests from a server that only works for clients that have left.

Most servers queue requests without a limit, and don't notice that a client has gone. Once the queue
takes longer than clients wait, every request fails, but still adds to the queue. For example, a
server can answer 5 requests a second and gets 10, from clients that wait for 10 s:

     2 s  Its checks begin to time out. From now on, the workers report on its requests.
    20 s  Requests have waited for 10 s, and their clients give up.
    25 s  Nearly all clients of the last 5 s have given up. It is overloaded, and gets no requests.
    50 s  It has worked off its queue, answers two checks in time, and gets requests again.

A temporary limit (temporary_limit.py) keeps that queue to about 30 s, which is too long for these clients.

From 20 s on, the server seems to hang, because its responses go to closed connections. Only the beginning
differs. A server that hangs stops answering first, and its clients give up later. An overloaded server
still gives slow answers (busy_pool.py) when its clients begin to give up. Only such a server counts as
*working*, and stays up.
"""

import math

from gslb.health.passive.busy_pool import ANSWER_S
from gslb.health.passive.sample_window import PRECISE_VOTES, SampleWindow
from gslb.health.passive.samples import RequestSample
from gslb.health.passive.score import NETWORKS_MIN

TIMEOUTS_MIN = 3  # checks in a row
RISE = 2  # checks in a row that end in time
WINDOW_S = 5.0  # a score covers this time, or less once it has PRECISE_VOTES
OVERLOADED_SHARE = 0.9
# Some clients always leave early. This many leave only because of the queue.
BACKLOG_SHARE = 1 / 3
# Shedding ends at the latest this long after the server's last request has ended. The server may have begun
# to hang meanwhile, and must go down. Or only its check hangs, which must not keep clients away for ever.
SILENCE_MAX_S = 60.0
SCORE_INTERVAL_S = 0.5  # every worker sends samples, and a score for each would take too long


class LoadShedder:
    """Decides whether one server is overloaded. Times are monotonic seconds.

    Attributes:
        is_overloaded: Whether the server must get no new requests.
        timeouts: How many of its last checks have timed out in a row.
    """

    def __init__(self) -> None:
        self.is_overloaded = False
        self.timeouts = 0
        self._checks_in_time = 0
        self._window: SampleWindow | None = None  # most servers never need one
        self._sampled_at = -math.inf
        self._scored_at = -math.inf
        self._working_until = -math.inf
        self._recovering_until = -math.inf

    def record_check(self, now: float, *, has_timed_out: bool) -> None:
        """Count a check. Any check that ends in time shows that the queue is gone, even a failed check."""
        if has_timed_out:
            self.timeouts += 1
            self._checks_in_time = 0
        else:
            self.timeouts = 0
            self._checks_in_time += 1
            self._window = None

        if not self.is_overloaded:
            return
        if not has_timed_out:
            self._recovering_until = now + WINDOW_S
        if self._checks_in_time >= RISE or now - self._sampled_at >= SILENCE_MAX_S:
            self.is_overloaded = False
            self._working_until = -math.inf

    def record_requests(self, sample: RequestSample, now: float, answered_at: float) -> None:
        """Count a worker's sample, in which the requests that were given up are the failures.

        `answered_at` is the server's `BusyPool.answered_slowly_at`.
        """
        if not self.timeouts:
            return
        self._sampled_at = now
        if self.is_overloaded:
            return

        self._window = self._window or SampleWindow()
        self._window.add(sample, now)
        if now - self._scored_at >= SCORE_INTERVAL_S:
            self._scored_at = now
            self._decide(self._window, now, answered_at)

    def _decide(self, window: SampleWindow, now: float, answered_at: float) -> None:
        window.expire(now)
        score = window.score(now, since=now - WINDOW_S, enough=PRECISE_VOTES)
        if score.failed_networks < NETWORKS_MIN:
            return
        if score.failed >= BACKLOG_SHARE and now - answered_at < ANSWER_S:
            self._working_until = now + WINDOW_S
        if score.failed >= OVERLOADED_SHARE and self.timeouts >= TIMEOUTS_MIN:
            self.is_overloaded = True
            if self.is_working(now):
                self._working_until = math.inf

    def is_working(self, now: float) -> bool:
        """Whether the server is assumed to answer requests, although their clients have left."""
        return now < self._working_until

    def is_recovering(self, now: float) -> bool:
        """Whether to check the server often: it gets requests again soon, and may get too many."""
        return now < self._recovering_until
