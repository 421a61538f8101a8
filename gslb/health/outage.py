"""Tells an outage from the errors that a healthy application has now and then.

With `spillover: outage`, only an outage moves clients. In every mode, only an outage takes them away
from the regions of their `geo`, `cidr` or `asn` rule.

An *outage* is an error rate of at least 20 % for 10 s, in at least five client networks. The rate
is that of a score (passive_checks.py). For example, with clients in 100 networks:

- 30 % of the requests fail. That is an outage after 11 s, because the score lags by a second.
- A deployment fails all requests for 5 s. That is too short.
- 10 % fail for a minute. That is too few.
"""

from __future__ import annotations

import math

from gslb.health.passive_checks import (
    NETWORKS_MIN,
    PRECISE_VOTES,
    RECENT_VOTES,
    SampleWindow,
    Score,
)

# A move may log users out, or send their writes to a read-only copy. A deployment that answers 502 for
# some seconds costs less than that, and so does an error rate below this one.
OUTAGE_ERROR_RATE = 0.2
OUTAGE_S = 10.0
TOTAL_ERROR_RATE = 0.9  # not 1, because a request that times out is counted before it fails
# If a region fails again so soon after its clients have returned, their load may be the cause.
RELAPSE_S = 120.0


class OutageDetector:
    """Watches the failures of one service and pool. Call `update` once a second.

    A second with too many failures counts for an outage, and any other second against it. Starting
    anew after each good second would miss a real error rate of 25 %, whose samples are often below 20 %.
    """

    def __init__(self) -> None:
        self._failing_s = 0.0
        self._began_at = math.inf
        self._scanners: set[int] = set()

    def update(self, window: SampleWindow, elapsed_s: float, now: float) -> bool:
        """Return whether OUTAGE_ERROR_RATE of the requests have been failing for OUTAGE_S."""
        # While only a few networks fail, take them for scanners, and leave them out. At night, they
        # may be a fifth of all networks. They would keep the timer at OUTAGE_S, and the first
        # second of a deployment would then be an outage.
        votes = window.votes(now, now - OUTAGE_S, PRECISE_VOTES)
        failing = {vote.network for vote in votes if vote.failed}
        if len(failing) < NETWORKS_MIN:
            self._scanners = failing
        recent = window.votes(now, -math.inf, RECENT_VOTES)
        score = Score.of(vote for vote in recent if vote.network not in self._scanners)

        is_failing = score.failed >= OUTAGE_ERROR_RATE
        if not self._failing_s:
            self._began_at = now
        change_s = elapsed_s if is_failing else -elapsed_s
        self._failing_s = min(OUTAGE_S, max(0.0, self._failing_s + change_s))
        if not is_failing or self._failing_s < OUTAGE_S:
            return False

        # In a quiet pool, the recent score goes far back, and stays high after a short fault. So
        # confirm it with only the votes since the timer started.
        since_start = window.score(now, self._began_at, PRECISE_VOTES)
        return (
            since_start.failed >= OUTAGE_ERROR_RATE and since_start.failed_networks >= NETWORKS_MIN
        )
