"""Decides whether a server's check has failed only because its pool is busy.

A check waits in the same queue as the requests, so under load it times out, or is turned away with
them. Taking the server out would give its requests to the others, which are just as busy: they
would take turns going down. So a failed check doesn't count if all of this is true:

- The server still answers requests. One that hangs doesn't.
- Its requests wait, too. Otherwise only the check is slow, such as for a database that hangs.
- The checks of most servers that get requests are slow. Otherwise the others can take over.
- The check has timed out. If it got an error instead, the server must also be turning away requests,
  and a check must have waited within WAIT_S. One that always says at once that it isn't ready means it.

Requests can also wait for a TLS handshake, which costs a server a millisecond or more. After a burst
of thousands, the check's handshake waits for seconds, while open connections get quick answers.
"""

from __future__ import annotations

import math
from dataclasses import dataclass

SLOW_SHARE = 0.5  # of the check's timeout; a check or a request that takes longer has waited
TIMED_OUT_SHARE = 0.99  # the timers of the event loop may end a millisecond early
BURST_CONNECTIONS = 100  # new TLS connections between two checks
# Checks can be 0.3 s apart, and a slow server doesn't finish a request between each two of them.
ANSWER_S = 3.0
WAIT_S = 15.0  # how long a sign of waiting is remembered


@dataclass(frozen=True, slots=True)
class RequestTotals:
    """The totals of a server's requests.

    Attributes:
        answers: Responses without a 5xx status.
        errors: Responses with one.
        took_s: The time of all responses.
        tls_connects: The TLS connections that requests have begun.
    """

    answers: int = 0
    errors: int = 0
    took_s: float = 0.0
    tls_connects: int = 0


@dataclass(frozen=True, slots=True)
class CheckResult:
    """The result of one check.

    Attributes:
        passed: Whether it succeeded.
        timeout_share: Its duration as a share of its timeout.
        may_be_refusal: It got a reply, which may be that of a server without room for it.
    """

    passed: bool
    timeout_share: float
    may_be_refusal: bool = False


@dataclass(slots=True)
class _Signs:
    """A server's traffic at its last check, and when it last showed each sign of being busy."""

    traffic: RequestTotals
    answered_at: float = -math.inf
    refused_at: float = -math.inf
    requests_waited_at: float = -math.inf
    check_waited_at: float = -math.inf


class BusyPool:
    """Watches the servers of one pool. Pass the result of each of their checks to `excuses`."""

    def __init__(self) -> None:
        self._signs: dict[str, _Signs] = {}
        # The servers whose checks pass at once, and those whose checks wait. Both have only servers
        # that answer requests: idle backups say nothing about the load, and neither do dead servers.
        self._fast: set[str] = set()
        self._slow: set[str] = set()

    def keep_only(self, servers: set[str]) -> None:
        """Forget all other servers."""
        self._signs = {server: signs for server, signs in self._signs.items() if server in servers}
        self._fast &= servers
        self._slow &= servers

    def excuses(
        self, server: str, check: CheckResult, traffic: RequestTotals, timeout_s: float, now: float
    ) -> bool:
        """Record the result of a check, and return whether it is a failure that doesn't count."""
        signs = self._signs.setdefault(server, _Signs(traffic))
        _note_traffic(signs, traffic, SLOW_SHARE * timeout_s, now)
        timed_out = not check.passed and check.timeout_share >= TIMED_OUT_SHARE
        if timed_out or (check.passed and check.timeout_share >= SLOW_SHARE):
            signs.check_waited_at = now

        self._fast.discard(server)
        self._slow.discard(server)
        if now - signs.answered_at < ANSWER_S:
            if now - signs.check_waited_at < WAIT_S:
                self._slow.add(server)
            elif check.passed:
                self._fast.add(server)

        was_refused = check.may_be_refusal and now - signs.refused_at < ANSWER_S
        return (
            not check.passed
            and (timed_out or was_refused)
            and server in self._slow
            and now - signs.requests_waited_at < WAIT_S
            and len(self._slow) > len(self._fast)
        )


def _note_traffic(signs: _Signs, traffic: RequestTotals, slow_s: float, now: float) -> None:
    before = signs.traffic
    signs.traffic = traffic
    answers = traffic.answers - before.answers
    if answers > 0:
        signs.answered_at = now
    if traffic.errors > before.errors:
        signs.refused_at = now

    # Quick refusals must not lower the mean, so they aren't in its divisor.
    are_slow = answers > 0 and traffic.took_s - before.took_s >= slow_s * answers
    if are_slow or traffic.tls_connects - before.tls_connects >= BURST_CONNECTIONS:
        signs.requests_waited_at = now
