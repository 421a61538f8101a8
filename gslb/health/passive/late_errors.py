"""Finds a server that answers its requests slowly, but only to say that they have failed.

A GraphQL server that has lost its database waits for it, and then responds with 200 and an error in
the body. That looks like a queue that moves (busy_pool.py). Its check says 503, but only after it has
timed out. So a server with slow answers gets a patient check, too. A *late error* is a wrong reply to
it, which a regular check would have missed. Two in a row outweigh all signs of work.

A full server may also refuse a check after a wait. But it then refuses requests, too, so it doesn't
hide its failures, and its good responses can be believed. Its late errors don't count.
"""

import math
from dataclasses import dataclass

LATE_ERRORS_MIN = 2  # in a row
# A patient check takes a worker from a busy server, so there is a pause unless the last has failed.
PAUSE_S = 20.0
ERRORS_SHARE_MIN = 0.1  # of the slow answers; fewer responses with a 5xx status may be usual
ERRORS_S = 15.0  # a full server with few clients refuses one of their requests within this time


@dataclass(slots=True)
class LateErrors:
    """Those of one server. Times are monotonic seconds."""

    _in_a_row: int = 0
    _checked_at: float = -math.inf
    _requests_failed_at: float = -math.inf

    @property
    def are_confirmed(self) -> bool:
        return self._in_a_row >= LATE_ERRORS_MIN

    def is_check_due(self, now: float, long_check_passed_at: float) -> bool:
        """Whether a server that gives slow answers should get a patient check.

        A long check that has passed in its pool has answered the same question.
        """
        return self._in_a_row > 0 or now - max(self._checked_at, long_check_passed_at) >= PAUSE_S

    def begin_check(self, now: float) -> None:
        self._checked_at = now

    def record_responses(self, now: float, *, errors: int, slow_answers: int) -> None:
        """Count the responses since the server's last regular check."""
        if errors > ERRORS_SHARE_MIN * slow_answers:
            self._requests_failed_at = now

    def record_check(self, now: float, *, is_late_error: bool) -> None:
        """Count a patient check, or a regular one that has passed."""
        counts = is_late_error and now - self._requests_failed_at >= ERRORS_S
        self._in_a_row = self._in_a_row + 1 if counts else 0
