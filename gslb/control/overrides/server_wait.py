"""Decides when the servers that a command waits for are spare, idle, healthy or up.

`gslb drain eu-west/web/web-1 --wait 5m` checks that web-1 is `spare`, drains it, and waits for `idle`.
If web-1 finishes its last request at 10 s, a node confirms that at 12 s. `gslb undrain --wait` waits
for `healthy`, removes the drain, and waits for `up`.

Only what a node sees after it has learned of the command counts. A server that is restarted between
two checks never goes down, so its state alone says nothing about the new process.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Annotated, Literal

from gslb.balancer.server_stats import ServerStats
from gslb.common.report_fields import Count, Displayed
from gslb.model import ServerKey, State
from gslb.model.keys import doc

QUIET_S = 2.0  # workers publish the number of active requests only once a second
REASON_MAX = 300

Condition = Literal["spare", "idle", "healthy", "up"]


@dataclass(frozen=True, slots=True)
class WaitProgress:
    """What one node sees of the servers that a command waits for."""

    servers: Annotated[Count, doc("how many of its servers match the target")]
    pending: Annotated[
        Annotated[str, Displayed(REASON_MAX)] | None,
        doc("why one of them doesn't meet the condition; null if all do"),
    ]


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerEvidence:
    """What a node knows about one server.

    Attributes:
        state: Its state, with overrides and maintenance.
        check_result: The result of its last health check, for display; None if it has no check.
        passed_at: When that check began, if it has confirmed that the server is up or a standby.
        is_standby: Whether it is down only because it isn't the primary.
        has_substitute: Whether its pool has a usable server that the command doesn't match.
        session_idle_s: After this time without a request, its sticky sessions count as ended.
    """

    state: State
    stats: ServerStats
    check_result: str | None
    passed_at: float | None
    is_standby: bool
    has_substitute: bool
    is_breaker_open: bool
    session_idle_s: float | None


class ServerWait:
    """Follows the servers of one command at one node, from `now` on."""

    def __init__(self, until: Condition, now: float) -> None:
        self._until = until
        self._began_at = now
        # For each server without requests: since when, and how many it had finished by then.
        self._quiet: dict[ServerKey, tuple[float, int]] = {}

    def observe(
        self, servers: Mapping[ServerKey, ServerEvidence], now: float, *, are_workers_current: bool
    ) -> WaitProgress:
        """Return the progress. `are_workers_current` says that all workers know these states."""
        self._quiet = {key: quiet for key, quiet in self._quiet.items() if key in servers}
        pending = None
        for key, server in servers.items():
            if self._until == "spare":
                reason = _why_not_spare(server)
            elif self._until == "idle":
                reason = self._why_not_idle(key, server, now, may_begin=are_workers_current)
            elif self._until == "healthy":
                reason = self._why_not_healthy(server)
            else:
                reason = _why_not_up(server)
            if reason and not pending:
                pending = f"{key} {reason}"
        return WaitProgress(len(servers), pending)

    def _why_not_idle(
        self, key: ServerKey, server: ServerEvidence, now: float, *, may_begin: bool
    ) -> str | None:
        quiet = self._quiet.pop(key, None)
        if server.state not in {State.DRAINING, State.DOWN}:
            return "is not drained"
        if server.stats.active:
            return f"has active requests: {server.stats.active}"
        if quiet is None and not may_begin:
            return "may have requests of a worker that is outdated, or from before a restart"

        since, finished = quiet or (now, server.stats.total)
        if finished != server.stats.total:
            since = now
        self._quiet[key] = since, server.stats.total
        session_idle_s = server.session_idle_s if server.state is State.DRAINING else None
        if session_idle_s and now - since < session_idle_s:
            return f"may have sticky sessions until it has had no request for {session_idle_s:g} s"
        return f"has not been idle for {QUIET_S:g} s yet" if now - since < QUIET_S else None

    def _why_not_healthy(self, server: ServerEvidence) -> str | None:
        if server.check_result is None:
            return "has no health check"
        if server.passed_at is None or server.passed_at < self._began_at:
            return f"has yet to pass its checks (last result: {server.check_result})"
        return None


def _why_not_spare(server: ServerEvidence) -> str | None:
    is_needed = server.state is State.UP and not server.has_substitute
    return "is needed: its pool would have no usable server left" if is_needed else None


def _why_not_up(server: ServerEvidence) -> str | None:
    if server.is_standby:
        return None
    if server.state is not State.UP:
        return f"is {server.state}"
    return "has an open circuit breaker" if server.is_breaker_open else None
