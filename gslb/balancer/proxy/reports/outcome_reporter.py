"""Reports the results of a worker's requests to control, and sends the probes that control permits.

A pool has an `OutcomeRecorder` if it has a circuit breaker or an algorithm
that uses response times. The `OutcomeReporter` sends failures and the results of probes within
REPORT_INTERVAL_S, and successes once a second. `balancer/breakers/outcomes.py` decides how many
failures are too many.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import NamedTuple

from gslb.balancer.availability import by_pool
from gslb.balancer.breakers.outcomes import Outcome, OutcomeTally
from gslb.balancer.pool import PoolState
from gslb.model import BreakerState, Server

# Reports of failures are at least REPORT_INTERVAL_S apart. Without failures, a report is sent every
# PLAIN_INTERVAL_S.
REPORT_INTERVAL_S = 0.05
PLAIN_INTERVAL_S = 1.0

# Control opens a breaker within this time after a report, or else it has decided against it.
DECISION_S = 2.0

# A permit that no request has used within this time is returned, so that another worker gets it.
PROBE_START_S = 1.0

# Every server accepts a request of this size. It is uWSGI's limit for a head.
SMALL_BYTES_MAX = 4096

# At most this many permits may wait for a request.
PROBES_HELD_MAX = 1000

Report = Callable[[tuple[Outcome, ...]], bool]
_SERVER_ERROR_DIGIT = ord("5")

# These statuses mean that the client's method or version is unknown, so the server hasn't failed.
# HAProxy treats them in the same way.
_CLIENT_STATUSES = frozenset({b"501", b"505"})

# The reasons in `own_responses.ERRORS` that are a server's fault.
FAILURES = {
    "connect_failed",
    "connect_timeout",
    "first_byte_timeout",
    "idle_timeout",
    "upstream_closed",
    "bad_response",
    "truncated",
    "total_timeout",
    "refused_status",
    "tls_failed",
}

# This maps reasons to the label `reason` of `gslb_http_upstream_errors_total`.
ERROR_LABELS = {
    "connect_failed": "connect",
    "server_busy": "connect",
    "connect_timeout": "connect_timeout",
    "first_byte_timeout": "first_byte_timeout",
    "upstream_closed": "reset",
    "bad_response": "bad_response",
    "refused_status": "status",
    "total_timeout": "total_timeout",
    "no_healthy_server": "no_server",
    "tls_failed": "tls",
    "servers_full": "servers_full",
    "servers_overloaded": "servers_overloaded",
    "queue_full": "queue_full",
    "queue_timeout": "queue_timeout",
}


class _HeldPermit(NamedTuple):
    """The permission to send one probe to a half-open server, until a request uses it."""

    server_id: str
    epoch: int
    permit: int
    start_by: float


def is_server_failure(line: bytes) -> bool:
    """Whether a response with this status line counts against its server."""
    return line[9] == _SERVER_ERROR_DIGIT and line[9:12] not in _CLIENT_STATUSES


def blamed(reason: str, size: int, *, unfinished: bool, is_late: bool, is_paced: bool) -> str:
    """Return `reason`, or "" if the client may be the cause, so that the server isn't blamed.

    Many servers close the connection if a request is too large, or if its client sends or reads too
    slowly.

    Args:
        reason: One of `own_responses.ERRORS`.
        size: The size of the request in bytes, if it was sent as a whole.
        unfinished: The request's body is incomplete.
        is_late: The body was complete long after the head.
        is_paced: The client sent its body or read the response in parts, or it may have requested
            an event stream, or a host for which the server has no certificate.
    """
    excused = {
        "upstream_closed": unfinished or is_paced or size > SMALL_BYTES_MAX,
        "truncated": unfinished or is_paced,
        "idle_timeout": is_paced,
        "tls_failed": is_paced,
        # If the body is unfinished, the server has not read it.
        "total_timeout": is_late and not unfinished,
    }
    return "" if excused.get(reason) else reason


class OutcomeRecorder:
    """Records the results of one pool's requests in one worker.

    The proxy calls `answered` or `ended` after each try. The results feed the pool's algorithm, if
    it uses response times, and the tally from which control decides about circuit breakers.

    To test a half-open server, control gives the worker a permit. The recorder holds it until `pick`
    turns a request into a probe.

    Args:
        state: The state of the pool.
        reporter: Sends the tally to control.
        on_probes: Called when `probes` may have become empty or non-empty.
    """

    __slots__ = ("_has_breaker", "_on_probes", "_reporter", "_state", "probes", "tally")

    def __init__(
        self, state: PoolState, reporter: OutcomeReporter, on_probes: Callable[[], None]
    ) -> None:
        self._state = state
        self._reporter = reporter
        self._on_probes = on_probes
        self.tally = OutcomeTally(state.pool.name, state.pool.breaker)
        self._has_breaker = state.pool.breaker is not None
        self.probes: deque[_HeldPermit] = deque()

    def configure(self) -> None:
        """Apply a new Plan. The pool's state must be updated first."""
        pool = self._state.pool
        self._has_breaker = pool.breaker is not None
        self.tally.configure(pool.breaker)
        self.tally.keep_only({server.id for server in pool.servers})

    def update(self, breakers: Mapping[str, BreakerState]) -> None:
        """Apply the states of this pool's breakers in a new Status, by server id."""
        self.tally.update(breakers)

    # Outcomes

    def answered(self, server: Server, line: bytes, began: float) -> None:
        """Record a try that got a complete response.

        Args:
            server: The server of the try.
            line: Starts with the status line.
            began: When the try started; 0.0 if its duration says more about the client.
        """
        observe = self._state.observe
        if observe is not None and began:
            now = self._reporter.clock()
            observe(server.id, now - began, True, now)

        # The rest is needed only for circuit breakers.
        if not self._has_breaker:
            return

        if is_server_failure(line):
            self._record_failure(server, has_responded=True)
            return

        self.tally.succeeded(server)
        # Report the result of a probe promptly, because control is waiting for it.
        if server.permit:
            self._reporter.wake()

    def ended(self, server: Server, reason: str, began: float) -> None:
        """Record a try without a complete response.

        Args:
            server: The server of the try.
            reason: One of `own_responses.ERRORS`; empty if the server did not fail.
            began: When the try started.
        """
        observe = self._state.observe
        if observe is not None and reason:
            now = self._reporter.clock()
            observe(server.id, now - began, False, now)

        if not self._has_breaker:
            return

        if reason in FAILURES:
            self._record_failure(server, has_responded=reason == "refused_status")
        elif server.permit:
            # The probe has ended without saying anything about the server.
            self.tally.probed(server, ok=None)
            self._reporter.wake()

    def _record_failure(self, server: Server, *, has_responded: bool) -> None:
        """Count a failure, and take the server out of use if it has failed too often."""
        now = self._reporter.clock()
        if self.tally.failed(server, now, has_responded=has_responded):
            rule = self._state.pool.breaker
            self._state.trip(server.id, now + (rule.open_for_s if rule is not None else 0.0))
        self._reporter.wake()

    def reported(self, now: float) -> None:
        """Leave it to control whether the servers that this worker has taken out stay out.

        Control may refuse because of `max_open`, or may exit before it reads the report. It sends
        no message in either case, and the status shows a closed breaker.
        """
        self._state.shorten_trips(now + DECISION_S)

    def forget(self, server_ids: Sequence[str]) -> None:
        """Forget the failures of servers that are used again without control's decision."""
        for server_id in server_ids:
            self.tally.forget(server_id)

    # Probes

    def accept_permit(self, server_id: str, epoch: int, permit: int, now: float) -> None:
        """Accept a permit, so that one of the next requests goes to this half-open server."""
        if len(self.probes) < PROBES_HELD_MAX:
            self.probes.append(_HeldPermit(server_id, epoch, permit, now + PROBE_START_S))
            self._on_probes()

    def pick(
        self, key: bytes | int | None, now: float, tried: Collection[str] = ()
    ) -> Server | None:
        """Pick a half-open server for which a permit is held, or else ask the pool."""
        # Use the first permit that is still valid, and return the expired or outdated ones.
        server = None
        while self.probes and server is None:
            server_id, epoch, permit, start_by = self.probes.popleft()
            server = self._state.probe(server_id, epoch, permit) if now < start_by else None
            if server is None:
                self._return_permit(server_id, epoch, permit)

        # Without permits, the pool can go back to picking servers directly.
        if not self.probes:
            self._on_probes()

        return server or self._state.pick(key, now, tried)

    def _return_permit(self, server_id: str, epoch: int, permit: int) -> None:
        self.tally.answer(server_id, epoch, permit, None)
        self._reporter.wake()

    def sweep(self, now: float) -> None:
        """Return the permits that no request has used in time."""
        while self.probes and self.probes[0].start_by <= now:
            server_id, epoch, permit, _ = self.probes.popleft()
            self._return_permit(server_id, epoch, permit)
        if not self.probes:
            self._on_probes()


class OutcomeReporter:
    """Collects the results of all pools of a worker, and sends them to control.

    It also passes the breaker states and the permits from control on to the right pool.

    Args:
        loop: The worker's event loop.
        clock: Returns the current time, in monotonic seconds.
        report: Sends a batch of outcomes to control. It returns False if control is unreachable.
    """

    def __init__(
        self, loop: asyncio.AbstractEventLoop, clock: Callable[[], float], report: Report
    ) -> None:
        self.clock = clock
        self.report = report
        self._loop = loop
        self._recorders: dict[str, OutcomeRecorder] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._reported_at = 0.0

    def configure(
        self,
        recorders: Mapping[str, OutcomeRecorder],
        breakers: Mapping[str, BreakerState],
    ) -> None:
        """Register the pools of a new Plan."""
        self._recorders = dict(recorders)
        for recorder in recorders.values():
            recorder.configure()
        self.update(breakers)

    def update(self, breakers: Mapping[str, BreakerState]) -> None:
        """Pass the breaker states of a new Status on to all pools."""
        states = by_pool(breakers)
        for name, recorder in self._recorders.items():
            recorder.update(states[name])

    def accept_permit(self, pool: str, server_id: str, epoch: int, permit: int) -> None:
        """Pass a permit from control on to its pool, if that still exists."""
        recorder = self._recorders.get(pool)
        if recorder is not None:
            recorder.accept_permit(server_id, epoch, permit, self.clock())

    # Reports

    def wake(self) -> None:
        """Schedule a report for now, or for REPORT_INTERVAL_S after the last one."""
        if self._timer is None:
            wait_s = max(0.0, self._reported_at + REPORT_INTERVAL_S - self.clock())
            self._timer = self._loop.call_later(wait_s, self._report)

    def sweep(self, now: float) -> None:
        """Return unused permits, and report if nothing was reported for PLAIN_INTERVAL_S."""
        for recorder in self._recorders.values():
            recorder.sweep(now)
        if self._recorders and now >= self._reported_at + PLAIN_INTERVAL_S and self._timer is None:
            self._report()

    def _report(self) -> None:
        """Report all new outcomes.

        A lost report does no harm: a breaker depends on no single result, and permits expire. While
        control is unreachable, a server that this worker has taken out stays out for `open_for`.
        """
        self._timer = None
        self._reported_at = self.clock()
        outcomes = tuple(
            outcome for recorder in self._recorders.values() for outcome in recorder.tally.take()
        )
        if outcomes and self.report(outcomes):
            for recorder in self._recorders.values():
                recorder.reported(self._reported_at)

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
