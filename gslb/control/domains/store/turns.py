"""Decides when a node that has one value for its replies goes on to other requests."""

import math
from collections.abc import Hashable, Iterable

TURN_S = 10.0  # a node that doesn't fetch its reply keeps the others waiting this long


class Turns[R: Hashable]:
    """The queue of the requests to one node. A request lasts until its sender has the reply.

    Args:
        turn_s: For how long a reply that is still wanted isn't replaced.
    """

    def __init__(self, turn_s: float = TURN_S) -> None:
        self._turn_s = turn_s
        self._queue: dict[R, None] = {}
        self._answered: set[R] = set()
        self._answered_at = -math.inf

    def due(self, requests: Iterable[R], now: float) -> list[R] | None:
        """Return the requests for a new reply, the longest waiting first; None to keep the reply."""
        current = dict.fromkeys(requests)
        self._queue = {one: None for one in self._queue if one in current} | current
        self._answered.intersection_update(current)
        if current and self._answered == current.keys():
            return None
        if self._answered and now - self._answered_at < self._turn_s:
            return None
        return sorted(self._queue, key=self._answered.__contains__)

    def record_reply(self, answered: Iterable[R], now: float) -> None:
        self._answered = set()
        self._answered_at = now
        for request in answered:
            self._answered.add(request)
            self._queue[request] = self._queue.pop(request)  # it moves to the end
