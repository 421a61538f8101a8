"""Tells an application that hangs from one that is slow, while its clients keep waiting.

A request is *overdue* if it has no response after OVERDUE_FACTOR times `timeouts.slow`. A pool *hangs*
while most of its requests become overdue, although it used to be quick. Spillover and the alert
`error_rate` then take its slow requests for failures. The requests themselves go on.

For example, a pool responds in 50 ms until its database locks up. Its requests are slow after 2 s, and
overdue after 10 s. Another 10 s later, that is an outage (health/outage.py). The first real failure
would come only after five minutes, with `timeouts.first_byte`.
"""

from __future__ import annotations

import math
from collections.abc import Iterable

from gslb.health.passive_checks import RECENT_VOTES, PathHistory, SampleWindow, Score

OVERDUE_FACTOR = 5
HANGING_SHARE = 0.5
# A pool is quick while less than this share of its requests is slow. The gap to HANGING_SHARE keeps
# a steady share of long polls from crossing both by chance.
QUICK_BELOW = 1 / 3
QUICK_UPDATES_MAX = 300  # after five minutes, slowness is usual for a pool


class HangDetector:
    """Watches one service and pool. Call `update` once a second."""

    def __init__(self) -> None:
        # The quick seconds minus the slow ones. The pool "used to be quick" while this is above 0.
        # A flag would not do, because even a pool of long polls has no slow request in its first
        # seconds.
        self._quick_updates = 0

    def update(
        self, here: SampleWindow, windows: Iterable[SampleWindow], paths: PathHistory, now: float
    ) -> None:
        """Set `is_hanging` for each place that serves the pool's requests. `here` is one of them."""
        for window in windows:
            window.is_hanging = self._quick_updates > 0 and _is_mostly_overdue(window, paths, now)

        votes = here.all_votes(now, -math.inf, RECENT_VOTES)
        if not any(vote.slow for vote in votes) or Score.of(votes).slow < QUICK_BELOW:
            self._quick_updates = min(QUICK_UPDATES_MAX, self._quick_updates + 1)
        elif not here.is_hanging:
            self._quick_updates = max(0, self._quick_updates - 1)


def _is_mostly_overdue(window: SampleWindow, paths: PathHistory, now: float) -> bool:
    """Whether most requests become overdue, on paths that have worked, as a mean over the networks."""
    samples = list(window.samples(now, -math.inf, RECENT_VOTES))
    overdue = [
        vote
        for sample in samples
        for vote in sample.overdue
        if not paths.has_never_worked(vote.failed_path)
    ]
    if not overdue:
        return False
    requests = [vote._replace(failed=0) for sample in samples for vote in sample.votes]
    return Score.of(requests + overdue).failed > HANGING_SHARE
