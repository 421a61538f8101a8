"""Retries one request, by the rules of `balancer/retry_policy.py`."""

from __future__ import annotations

from typing import Protocol

from gslb.balancer.proxy.pool import ProxyPool
from gslb.balancer.proxy.reports.outcome_reporter import ERROR_LABELS
from gslb.balancer.proxy.runtime import Deadlines, Runtime
from gslb.balancer.proxy.upstream import ServerConnections
from gslb.balancer.retry_policy import RetryState, Successor
from gslb.http import grpc
from gslb.model import BuiltinLimit, Server

REFUSALS_MAX = 10  # after more refused streams, the server counts as unreachable


class RetriedRequest(Protocol):
    """What RequestRetries needs from its request. See UpstreamRequest."""

    runtime: Runtime
    deadlines: Deadlines
    message: bytes
    key: bytes | None
    started: float
    attempt: int
    server: Server | None

    @property
    def repeatable(self) -> bool: ...
    def release_server(self, reason: str = "") -> None: ...
    def pause(self, deadline: float) -> None: ...
    def enqueue(self, pool: ProxyPool) -> bool: ...
    def connect(self, pool: ProxyPool, connections: ServerConnections) -> None: ...
    def try_next(self, pool: ProxyPool, server: Server) -> None: ...
    def fail(self, reason: str) -> None: ...


class RequestRetries:
    """Schedules further tries of a request whose first try has failed.

    The request creates this object at its first failure, and calls `retry` after each failed try.
    `RetryState` decides whether and where to retry; this class sets the timers and counts the
    metrics. The request calls `answered` when a response is passed on to its client.

    Args:
        request: The request.
        pool: Its pool.
        first: The server of the first try, which has failed.
        successor: Finds the server that takes over the request's sticky session.

    Attributes:
        lost_at: The ids of the servers that got the request and did not answer.
        tried_at: When the last try started.
        unread: The last server has exited without reading the request.
    """

    __slots__ = (
        "_is_refundable",
        "_pool",
        "_refusals",
        "_request",
        "_state",
        "lost_at",
        "tried_at",
        "unread",
    )

    def __init__(
        self, request: RetriedRequest, pool: ProxyPool, first: Server, successor: Successor
    ) -> None:
        deadline = request.started + request.deadlines.timeouts.first_byte_s
        self._request = request
        self._pool = pool
        self._state = RetryState(pool.state.pool.retries, deadline, first, successor)
        self._refusals = 0
        self._is_refundable = False  # whether the current try was taken from the budget
        self.lost_at: frozenset[str] = frozenset()
        self.tried_at = request.started
        self.unread = False

    @property
    def tried(self) -> tuple[str, ...]:
        """The ids of the servers that were tried, in order."""
        return self._state.tried

    @property
    def deadline(self) -> float:
        """The time after which no try starts, in monotonic seconds."""
        return self._state.deadline

    def retry(self, kind: str, reason: str) -> bool:
        """Schedule another try, if the policy allows one.

        Args:
            kind: The kind of failure, as in `retry_policy.py`.
            reason: One of `own_responses.ERRORS`.

        Returns:
            False if there is no other try. The client then gets the result of the last one.
        """
        request = self._request
        pool = self._pool
        runtime = self._request.runtime
        now = runtime.clock()
        if kind in {"reset", "timeout"}:
            self.add_loss()
        if kind == "connect" and self._try_other_server(reason, now):
            return True
        if kind == "connect" and pool.queue is not None and self._state.may_wait(pool.state, now):
            self._count_retry(reason)
            request.enqueue(pool)
            return True
        # All gRPC calls are POSTs. The pool's statuses say after which ones a retry is safe.
        repeatable = request.repeatable or (kind == "status" and grpc.is_call(request.message))
        self._is_refundable = self._state.may_retry(kind, repeatable, now) and self._withdraw(now)
        if not self._is_refundable:
            if kind != "status":
                request.release_server(reason)
            return False
        self._count_retry(reason)
        request.pause(self._state.deadline)
        runtime.loop.call_later(
            self._state.delay_s(kind, runtime.random()),
            self._retry_after_backoff,
            request.attempt,
            reason,
        )
        return True

    def _withdraw(self, now: float) -> bool:
        """Take a retry from the pool's budget, or report that it is used up."""
        pool = self._pool
        if pool.budget.withdraw(pool.responses, pool.active, now):
            return True
        pool.runtime.limit_log.reached(BuiltinLimit.RETRY_BUDGET, pool=pool.name)
        return False

    def after_refusal(self, connections: ServerConnections) -> None:
        """Resend a request of any method that the server has not processed (RFC 9113 §8.7)."""
        request = self._request
        self._refusals += 1
        # Most often, the server only ends a connection that is old enough.
        if request.message and self._refusals <= REFUSALS_MAX:
            request.connect(self._pool, connections)
            return
        kind = "connect" if request.message else "reset"
        reason = "connect_failed" if request.message else "upstream_closed"
        if not self.retry(kind, reason):
            request.fail(reason)

    def leave_slow_server(self) -> None:
        """Try a server that isn't suspect, because the current one is slow to accept.

        A request with a session waits instead: its server may be alive, and another one doesn't
        know who has logged in.
        """
        if (
            self._pool.state.has_trusted(self._state.tried)
            and self._state.successor(self._state.tried) is None
        ):
            self._try_other_server("connect_timeout", self._request.runtime.clock())

    def has_untried_server(self) -> bool:
        """Whether the request could go to another server of its pool."""
        return self._state.has_other_server(self._pool.state, self._request.runtime.clock())

    def _try_other_server(self, reason: str, now: float) -> bool:
        """Try another server at once. Nothing was sent, so this takes no retry budget.

        Returns:
            False if there is no other server.
        """
        request = self._request
        server = self._state.other_server(self._pool.state, request.key, now)
        if server is None:
            return False
        self._count_retry(reason)
        request.pause(self._state.deadline)
        request.runtime.loop.call_soon(self._start_try, request.attempt, server)
        return True

    def _count_retry(self, reason: str) -> None:
        """Release the server of a failed try, and count the failure and the retry."""
        pool = self._pool
        self._request.release_server(reason)
        pool.failed(ERROR_LABELS[reason])
        pool.cells[pool.retries] += 1

    def add_loss(self) -> None:
        """Note that the current server got the request and did not answer."""
        if self._request.server is not None:
            self.lost_at |= {self._request.server.id}

    def add(self, server: Server) -> None:
        """Note that the next try starts now at `server`, after a wait in the queue."""
        self._state.tried += (server.id,)
        self.tried_at = self._request.runtime.clock()

    def _start_try(self, attempt: int, server: Server) -> None:
        """Make the next try, unless the client is gone or the deadline has passed."""
        if self._request.attempt == attempt:
            self.tried_at = self._request.runtime.clock()
            self._request.try_next(self._pool, server)

    def _retry_after_backoff(self, attempt: int, reason: str) -> None:
        """Choose a server after the backoff delay, and make the next try."""
        request = self._request
        if request.attempt != attempt:
            return  # the client is gone, or the deadline has passed
        server = self._state.next_server(self._pool.state, request.key, request.runtime.clock())
        if server is not None:
            self._start_try(attempt, server)
        elif request.runtime.clock() >= self._state.deadline:
            request.fail("first_byte_timeout" if reason == "refused_status" else reason)
        else:
            request.enqueue(self._pool)

    def answered(self) -> None:
        """Refund the last retry, unless its response would have been retried, too."""
        if self._is_refundable:
            self._is_refundable = False
            self._pool.budget.refund()
