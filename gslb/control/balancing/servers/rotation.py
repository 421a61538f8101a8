"""Notices DNS answers that each hold another part of a pool.

Route 53 answers with at most eight records of a multivalue or weighted name, and Consul has
`a_record_limit`. Neither marks such an answer. It only shows over time: the same servers keep
returning while others leave. In a rolling deployment, a server returns once, or never.
"""

from collections import Counter

RETURNS_MAX = 3  # of one server: a deployment, its rollback and the fix
# The history is forgotten if no server has returned for this many answers, and for this long.
QUIET_ANSWERS = 8
QUIET_S = 60.0
HISTORY_MAX = 50_000  # servers


class Rotation:
    """The recent answers for one pool.

    Attributes:
        since: When the answers were found to rotate; None if they don't.
    """

    def __init__(self) -> None:
        self.since: float | None = None
        self._current: frozenset[str] = frozenset()
        self._seen: set[str] = set()
        self._returns: Counter[str] = Counter()
        self._quiet_answers = 0
        self._quiet_since = 0.0

    @property
    def seen_count(self) -> int:
        """The number of different servers in the recent answers."""
        return len(self._seen)

    def observe(self, servers: frozenset[str], now: float) -> None:
        """Add an answer, as the ids of its servers."""
        returned = (servers - self._current) & self._seen
        self._quiet_answers += 1
        if returned and self._current - servers:
            self._quiet_answers, self._quiet_since = 0, now
            self._returns.update(returned)
            if self.since is None and any(self._returns[one] > RETURNS_MAX for one in returned):
                self.since = now

        is_quiet = self._quiet_answers >= QUIET_ANSWERS and now - self._quiet_since >= QUIET_S
        if is_quiet or len(self._seen) > HISTORY_MAX:
            self.since = None
            self._seen.clear()
            self._returns.clear()
            self._quiet_answers, self._quiet_since = 0, now
        self._seen |= servers
        self._current = servers
