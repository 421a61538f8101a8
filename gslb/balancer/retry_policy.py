"""Decides whether a failed request is retried, when, and on which server.

The proxy creates a RetryState when the first try of a request fails. All tries share one deadline.
It describes each failure as a `FailedTry`, and `RetryState.next_steps` decides what follows.
"""

from collections.abc import Callable, Collection
from enum import Enum, auto
from typing import NamedTuple

from gslb.balancer.pool import PoolState
from gslb.model import Retries, Server

SAFE_METHODS = frozenset({b"GET", b"HEAD", b"OPTIONS"})  # RFC 9110 §9.2.1
# By default, only these methods are sent again after a server may have received them.
IDEMPOTENT = frozenset({b"GET", b"HEAD", b"OPTIONS", b"PUT", b"DELETE"})  # RFC 9110 §9.2.2

ATTEMPTS_MAX = 10
REFUSALS_MAX = 10  # after more refused streams, the server counts as unreachable
BACKOFF_GROWTH_MAX = 10.0  # no pause is longer than this many times `retries.backoff`, as in Envoy
# This many retries may be in progress or have failed, however few requests a pool has. It is the
# number of requests that a browser sends at once over HTTP/2.
BUDGET_MIN = 100
REFILL_PER_S = 1.0  # so that the budget of a quiet pool recovers, too

# Returns the next server for a session, given the ids of the servers that were tried.
Successor = Callable[[Collection[str]], Server | None]


def _no_successor(_tried: Collection[str]) -> None:
    """The Successor of a request without a session."""


class TryError(Enum):
    """Why a try has failed."""

    UNREACHABLE = auto()  # there was no connection, so nothing was sent
    REFUSED = auto()  # the server has refused the stream without processing it (RFC 9113 §8.7)
    UNREAD = auto()  # it has reset the connection, probably before it read the request
    CLOSED = auto()  # it has closed the connection before a complete response head
    LATE_BODY = auto()  # it has given up waiting for the client's body
    TIMEOUT = auto()
    STATUS = auto()  # it has answered with one of `retries.statuses`


class FailedTry(NamedTuple):
    """What is known about a try that has failed."""

    error: TryError
    repeatable: bool  # see `RetryState.may_retry`
    is_grpc_call: bool
    was_idle: bool  # the server has closed a connection that was idle until this try
    is_declined: bool  # its status is in DECLINED_STATUSES, and all of it can be sent again

    @property
    def kind(self) -> str:
        """Its name in `retries.on`. Only "connect" means that no server has processed it."""
        # A reset is no proof, so it doesn't count for a request that must not run twice.
        is_unread = self.error is TryError.UNREAD and self.repeatable
        if is_unread or self.error in {TryError.UNREACHABLE, TryError.REFUSED}:
            return "connect"
        return {TryError.TIMEOUT: "timeout", TryError.STATUS: "status"}.get(self.error, "reset")


class NextStep(Enum):
    """What may follow a failed try."""

    RECONNECT = auto()  # to the same server, at once; it doesn't count as a retry
    OTHER_SERVER = auto()  # at once, if an untried one has a free slot
    QUEUE = auto()  # if the pool has a queue, and an untried server is full
    BACKOFF = auto()  # wait `delay_s` and try `next_server`, if the RetryBudget has room
    PASS_ON = auto()  # the client gets the server's response
    TIME_OUT_CLIENT = auto()  # it gets a 408, and the server isn't blamed
    FAIL = auto()  # the request's owner answers with the try's error, or tries another region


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

    def __init__(
        self, retries: Retries, deadline: float, first: Server, successor: Successor = _no_successor
    ) -> None:
        self.successor = successor
        self.retries = retries
        self.deadline = deadline
        self.tried: tuple[str, ...] = (first.id,)  # server ids, in the order of the tries
        self.attempts = 1  # without those that only failed to connect
        self.lost_at: frozenset[str] = frozenset()  # servers that got it and did not answer
        self.unread = False  # the last server has exited without reading it
        self.was_received = False  # a server may have processed one of the failed tries
        self.stays_in_pool = False  # only `non_idempotent` allows further tries
        self._refusals = 0

    def record(self, failed: FailedTry, server: Server | None) -> None:
        """Note a failed try, before `next_steps`. `server` is None during a backoff."""
        self._refusals += failed.error is TryError.REFUSED
        self.unread = failed.error is TryError.UNREAD and failed.kind == "connect"
        self.was_received |= failed.kind != "connect"
        self.stays_in_pool |= failed.is_declined and not (failed.repeatable or failed.is_grpc_call)
        is_lost = failed.kind in {"reset", "timeout"} and failed.error is not TryError.LATE_BODY
        if is_lost and server is not None:
            self.lost_at |= {server.id}

    def next_steps(self, failed: FailedTry, now: float) -> list[NextStep]:
        """Decide what follows a failed try, without changing anything.

        The caller takes the first step that is available; the last one always is. There are
        several because asking for a server or for the budget uses up a turn or a retry.
        """
        if failed.error is TryError.LATE_BODY:
            return [NextStep.TIME_OUT_CLIENT]

        # Healthy servers end idle and old connections, so these don't depend on the settings.
        if failed.was_idle and failed.repeatable:
            return [NextStep.RECONNECT]
        if failed.error is TryError.REFUSED and self._refusals <= REFUSALS_MAX:
            return [NextStep.RECONNECT]

        steps = []
        if failed.kind == "connect" and self._may_connect(now):
            steps += [NextStep.OTHER_SERVER, NextStep.QUEUE]

        # All gRPC calls are POSTs. The pool's statuses say after which ones a retry is safe.
        has_response = failed.error is TryError.STATUS
        repeatable = failed.repeatable or (has_response and failed.is_grpc_call)
        repeatable |= has_response and failed.is_declined and self.retries.non_idempotent
        if self.may_retry(failed.kind, repeatable, now):
            steps.append(NextStep.BACKOFF)
        return [*steps, NextStep.PASS_ON if has_response else NextStep.FAIL]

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

    def may_wait(self, pool: PoolState) -> bool:
        """If `other_server` found none: whether an untried server may have a free slot later."""
        return any(server.id not in self.tried for server in pool.candidates())

    def _may_connect(self, now: float) -> bool:
        """Whether a request of which nothing was sent may be sent to another server."""
        if "connect" not in self.retries.on or self.retries.attempts < 2:
            return False
        return len(self.tried) < ATTEMPTS_MAX and now < self.deadline

    def may_retry(self, kind: str, repeatable: bool, now: float) -> bool:
        """Whether the settings allow another try. It also needs room in the RetryBudget.

        Args:
            kind: How the last try failed; see `FailedTry.kind`.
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
            kind: How the last try failed; see `FailedTry.kind`.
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
        self.attempts += 1  # also if all are full, because the try then starts from the queue
        server = self.successor(self.tried) or pool.pick(key, now, self.tried)
        server = server or pool.pick(key, now, self.tried[-1:]) or pool.pick(key, now)
        if server is not None:
            self.tried += (server.id,)
        return server
