"""What a node knows about its servers and pools. Times are monotonic seconds."""

import math
from collections.abc import Collection, Hashable
from dataclasses import dataclass, field

from gslb.balancer.server_stats import ServerStats
from gslb.health.check import ProbeResult
from gslb.health.checks.http import HTTPS_REDIRECT
from gslb.health.passive.busy_pool import BusyPool, Totals
from gslb.health.passive.load_shedding import LoadShedder
from gslb.health.passive.temporary_limit import TemporaryLimiter
from gslb.health.primaries import Role
from gslb.health.server_verdict import PoolHistory, is_unanswered
from gslb.health.tracker import Tracker
from gslb.model import HealthCheck, Server
from gslb.model.identifiers import ServerKey

TIMEOUT_SHARE = 0.95  # a check that fails after this share of its timeout has timed out


@dataclass(slots=True, eq=False)
class WatchedServer:
    """A server with a health check.

    Attributes:
        key: Its pool and its id.
        tracker: The state that follows from its checks.
        check_settings: How it is checked. If this changes, the server gets a new tracker.
        address: Its host and port.
        new: Whether it must pass a check before it gets requests.
        health: Its check.
        is_checked_directly: Whether the check connects to the port that requests use.
        is_strict: Whether its failed checks are never ignored, except for `restart_timeout`.
        has_passed: Whether it has ever passed a check at this address.
        accepts: False unless it may accept connections, as far as its last check can tell.
        role: None unless its pool has a role.
        reason: The result of the last check, as text.
        at: The time of the last check on the monotonic clock.
        passed_at: When the last check began; None unless it has passed, or has shown a standby.
        is_redirected: Whether its last check has passed only with a redirect to HTTPS.
        was_refused: Whether it was too busy for the last check. The next one follows soon, because
            only a check that gets into its queue shows that it isn't failing them on purpose.
        has_restarted: Whether a failure was ignored as a restart, and the tracker still counts it.
        shedder: Decides whether it is overloaded.
        limiter: Computes its temporary limit; None if it never gets one.
        is_timing_out: See `ServerFlags`.
        has_timed_out: Whether its last check has timed out.
        is_reachable: Whether its last check has shown that this node has a path to it.
    """

    key: ServerKey
    tracker: Tracker
    check_settings: Hashable
    address: str
    new: bool
    health: HealthCheck
    is_checked_directly: bool
    is_strict: bool
    has_passed: bool
    accepts: bool
    role: Role | None
    reason: str = "not checked yet"
    at: float | None = None
    passed_at: float | None = None
    is_redirected: bool = False
    was_refused: bool = False
    has_restarted: bool = False
    shedder: LoadShedder = field(default_factory=LoadShedder)
    limiter: TemporaryLimiter | None = None
    is_timing_out: bool = False
    has_timed_out: bool = False
    is_reachable: bool = False

    def is_working(self, probe: ProbeResult, now: float) -> bool:
        """See `LoadShedder.is_working`. A dead server accepts no connection, whatever it did before."""
        return is_unanswered(probe) and self.shedder.is_working(now)

    @property
    def liveness(self) -> Tracker | None:
        return self.role.liveness if self.role else None

    @property
    def is_replaced(self) -> bool:
        return self.role is not None and self.role.is_replaced

    def record_check(self, probe: ProbeResult, now: float, *, has_requests: bool) -> None:
        """Note what a check has shown, whether or not its result will count."""
        self.at = now
        self.has_passed |= probe.ok
        self.is_reachable = probe.ok or probe.failed_while_running
        self.is_redirected = probe.excerpt == HTTPS_REDIRECT
        self.passed_at = now - probe.took_s if probe.ok else None
        has_connected = probe.round_trip_s is not None
        self.accepts = has_connected or not self.is_checked_directly
        is_late = probe.took_s >= TIMEOUT_SHARE * self.health.timeout_s
        self.has_timed_out = is_late and not probe.ok
        # Reports slow down the workers, which a server that is dead for days must not do.
        self.is_timing_out = self.has_timed_out and has_requests
        may_shed = self.health.shed_load and not self.is_strict
        self.shedder.record_check(now, has_timed_out=may_shed and self.has_timed_out)


@dataclass(slots=True, eq=False)
class WatchedPool:
    """A pool's share of the FailureEvidence. `weighted` has the ids of its servers with a weight."""

    busy: BusyPool = field(default_factory=BusyPool)
    history: PoolHistory = field(default_factory=PoolHistory)
    weighted: Collection[str] = ()
    members: Collection[tuple[Server, WatchedServer | None]] = ()  # None: it isn't checked
    restart_timeout_s: float = 0.0
    has_spillover: bool = True
    long_check_passed_at: float = -math.inf  # see LONG_CHECK_S
    may_check_down_servers: bool = False  # see `take_down_servers` in extra_checks.py

    def record_load(
        self,
        server: WatchedServer,
        probe: ProbeResult,
        stats: ServerStats,
        now: float,
        *,
        has_hanging_pages: bool,
    ) -> None:
        """Note how a server's requests have fared since its last check."""
        if server.limiter is not None:
            server.limiter.record_check(
                now,
                stats.answers,
                stats.slots_in_use,
                has_passed=probe.ok,
                has_timed_out=server.has_timed_out,
            )
        answers, troubles = stats.answers - stats.errors, stats.waits + stats.failed
        self.busy.record(
            server.key.server,
            Totals(answers, stats.slow_answers, stats.resumed, troubles, stats.errors),
            probe.took_s / server.health.timeout_s,
            now,
            passed=probe.ok,
            has_replied=probe.has_replied,
            is_working=server.is_working(probe, now),
            has_hanging_pages=has_hanging_pages,
        )
