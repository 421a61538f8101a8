"""Decides whether a failed request is retried, when, and on which server.

The proxy creates a RetryState when the first try of a request fails. All tries share one deadline.

After a failed connect, nothing has been sent, so `other_server` returns the next server at once,
and each server only once.

After other failures, the proxy calls `may_retry`, waits for `delay_s`, and gets the server from
`next_server`. This applies only to the configured kinds of failure, and only if the request is
idempotent and still buffered completely. These retries use exponential backoff with jitter, and are
limited by the pool's retry budget.
"""

from __future__ import annotations

from collections.abc import Callable, Collection

from gslb.balancer.pool import PoolState
from gslb.model import Retries, Server

# Only requests with these methods are sent again after a server may have received them.
IDEMPOTENT = frozenset({b"GET", b"HEAD", b"OPTIONS", b"PUT", b"DELETE"})  # RFC 9110 §9.2.2

ATTEMPTS_MAX = 10
BACKOFF_GROWTH_MAX = 10.0  # no pause is longer than this many times `retries.backoff`, as in Envoy
# This many retries may be in progress or have failed, however few requests a pool has. It is the
# number of requests that a browser sends at once over HTTP/2.
BUDGET_MIN = 100
REFILL_PER_S = 1.0  # so that the budget of a quiet pool recovers, too

# Returns the next server for a session, given the ids of the servers that were tried.
Successor = Callable[[Collection[str]], Server | None]


def _no_successor(_tried: Collection[str]) -> None:
    """The Successor of a request without a session."""


class RetryBudget:
    """Limits the failed retries of one worker for a pool.

    Without it, a failing pool would get `attempts` times its usual load when it can least bear it.
    Each retry is withdrawn from the budget, and each request adds `share`, as in Finagle. A retry
    that succeeds is refunded, as in the AWS SDKs: it only moved a request from a bad server to a
    good one.
    """

    __slots__ = ("_refilled_at", "_requests", "_spent", "share")

    def __init__(self, share: float) -> None:
        self.share = share
        self._spent = 0.0
        self._requests = 0
        self._refilled_at = 0.0

    def withdraw(self, requests: int, active: int, now: float) -> bool:
        """Take one retry from the budget, and return whether there was one.

        Args:
            requests: How many requests of the pool have ended so far.
            active: How many are in progress. A full budget has a retry for each of them.
            now: The time in seconds.
        """
        refill = self.share * (requests - self._requests) + REFILL_PER_S * (now - self._refilled_at)
        self._requests = requests
        self._refilled_at = now
        self._spent = max(0.0, self._spent - refill)

        if self._spent + 1 > max(BUDGET_MIN, active):
            return False
        self._spent += 1
        return True

    def refund(self) -> None:
        """Return a retry that has succeeded."""
        self._spent -= 1


class RetryState:
    """Records the tries of one request, and decides about the next one.

    Args:
        retries: The retry settings.
        deadline: No try starts after this time, on the caller's clock.
        first: The server whose try has failed.
        successor: Finds the next server for the request's session, if it has one.
    """

    __slots__ = ("attempts", "deadline", "retries", "successor", "tried")

    def __init__(
        self, retries: Retries, deadline: float, first: Server, successor: Successor = _no_successor
    ) -> None:
        self.successor = successor
        self.retries = retries
        self.deadline = deadline
        self.tried: tuple[str, ...] = (first.id,)  # server ids, in the order of the tries
        self.attempts = 1  # without those that only failed to connect

    def other_server(self, pool: PoolState, key: bytes | int | None, now: float) -> Server | None:
        """After a failed connect, return an untried server with a free slot, if there is one."""
        if not self._may_connect(now):
            return None
        server = self.successor(self.tried) or pool.pick(key, now, self.tried)
        if server is not None:
            self.tried += (server.id,)
        return server

    def add_try(self, server: Server) -> None:
        """Note a try at a server that somebody else has chosen, such as a queue."""
        self.tried += (server.id,)

    def has_other_server(self, pool: PoolState, now: float) -> bool:
        """Whether the request could go to an untried server that is not a suspect."""
        return self._may_connect(now) and pool.has_trusted(self.tried)

    def may_wait(self, pool: PoolState, now: float) -> bool:
        """If `other_server` found none: whether an untried server may have a free slot later."""
        return self._may_connect(now) and any(
            server.id not in self.tried for server in pool.candidates()
        )

    def _may_connect(self, now: float) -> bool:
        """Whether a request of which nothing was sent may be sent to another server."""
        if "connect" not in self.retries.on or self.retries.attempts < 2:
            return False
        return len(self.tried) < ATTEMPTS_MAX and now < self.deadline

    def may_retry(self, kind: str, repeatable: bool, now: float) -> bool:
        """Whether the settings allow another try. It also needs room in the RetryBudget.

        Args:
            kind: How the last try failed: "connect" (nothing was sent), "reset", "timeout" or
                "status".
            repeatable: The request is idempotent (RFC 9110 §9.2.2), and still buffered completely.
            now: The time, on the clock of `deadline`.
        """
        retries = self.retries
        if kind not in retries.on or not (repeatable or kind == "connect"):
            return False
        tries = len(self.tried) if kind == "connect" else self.attempts
        return tries < min(retries.attempts, ATTEMPTS_MAX) and now < self.deadline

    def delay_s(self, kind: str, chance: float) -> float:
        """Return the wait before the next try: exponential backoff with full jitter, as at AWS.

        There is no wait after the first lost connection, because the other servers have no more to
        do than before.

        Args:
            kind: How the last try failed; see `may_retry`.
            chance: A random number from 0 to 1.
        """
        if kind == "reset" and self.attempts == 1:
            return 0.0
        growth = min(BACKOFF_GROWTH_MAX, 2.0 ** (self.attempts - 1))
        return chance * growth * self.retries.backoff_s

    def next_server(self, pool: PoolState, key: bytes | int | None, now: float) -> Server | None:
        """Return the server for the next try, or None if no time or no free slot is left.

        A server is tried again only if no other has a free slot, so a pool of one server has
        retries, too.
        """
        if now >= self.deadline:
            return None
        server = self.successor(self.tried) or pool.pick(key, now, self.tried)
        server = server or pool.pick(key, now, self.tried[-1:]) or pool.pick(key, now)
        if server is not None:
            self.tried += (server.id,)
            self.attempts += 1
        return server
