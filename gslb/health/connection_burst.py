"""Decides whether a server's check timed out only because we opened many TLS connections.

A handshake costs a server a millisecond or more. After a burst of thousands, the handshake of the
health check waits behind them for seconds, while the server answers the requests on its open
connections. All servers of a pool get such a burst at once, so the whole region would be down.
"""

from __future__ import annotations

import math

BURST_CONNECTIONS = 100  # new TLS connections between two checks
GRACE_S = 15.0  # timeouts are ignored for at most this long after the last successful check


class ConnectionBurst:
    """Detects bursts of new TLS connections to one server.

    Pass the result of each of the server's health checks to `excuses`, together with the server's
    traffic counters. It compares them with those at the previous check.
    """

    __slots__ = ("_burst_at", "_connects", "_passed_at", "_responses")

    def __init__(self) -> None:
        self._connects: float = math.inf  # the first result only sets the baseline
        self._responses = 0
        self._burst_at = -math.inf
        self._passed_at = -math.inf

    def excuses(
        self, *, passed: bool, timed_out: bool, connects: int, responses: int, now: float
    ) -> bool:
        """Record the result of a check, and return whether it is a failure that doesn't count.

        Args:
            passed: Whether the check succeeded.
            timed_out: Whether it took its whole timeout.
            connects: The total of the TLS connections that requests have begun to this server.
            responses: The total of its responses without a 5xx status.
            now: Monotonic seconds.
        """
        if connects - self._connects >= BURST_CONNECTIONS:
            self._burst_at = now
        is_answering = responses > self._responses
        self._connects = connects
        self._responses = responses
        if passed:
            self._passed_at = now
            return False
        return timed_out and is_answering and now < min(self._burst_at, self._passed_at) + GRACE_S
