"""Tells how many primaries a pool with `role: primary` has, and which of them have been replaced.

The check of such a pool passes only at a primary. For example, two of four servers pass. If they
are databases, there are two primaries. If they are HTTP servers, they are taken to share one.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from enum import Enum, auto

from gslb.health.check import ProbeResult
from gslb.health.tracker import Tracker
from gslb.model import State

# A primary gives a wrong response now and then, too: while it starts, or with too many connections.
STANDBY_CHECKS_MIN = 3


class Primaries(Enum):
    """The number of primaries behind a pool."""

    NONE = auto()
    ONE = auto()
    SEVERAL = auto()


def count_primaries(passing: int, total: int, *, is_tcp: bool) -> Primaries:
    """Return what it means that `passing` of a pool's `total` servers pass their checks.

    Behind a TCP listener, each server is a database. In an HTTP pool, several application servers
    may use the same primary, so only the lack of any standby shows that there are several.
    """
    if not passing:
        return Primaries.NONE
    if passing > 1 and (is_tcp or passing == total):
        return Primaries.SEVERAL
    return Primaries.ONE


@dataclass(slots=True)
class Role:
    """What is known about the role of one server.

    Attributes:
        checks: Whether it passes its checks. UNKNOWN means that it did before a restart or reload.
        liveness: Whether it responds to them at all.
        is_replaced: Whether it gets no clients even if it passes: see `mark_replaced`.
        is_contested: The same, because it isn't the only primary: see `mark_contested`.
        forced: The state that an override sets.
        standby_checks: How many checks in a row it has answered wrongly while it was down.
        failed_at: When its last check began; None if that has passed, or it may only be busy.
        primary_since: When it began to respond as a primary. Timeouts don't end that. It is 0 if
            that was before these checks began, and None for a standby or a new server.
        last_passed_at: When it last passed a check.
        is_silent: Whether its last check has failed without any reply.
    """

    checks: Tracker
    liveness: Tracker
    is_replaced: bool = False
    is_contested: bool = False
    forced: State | None = None
    standby_checks: int = 0
    failed_at: float | None = None
    primary_since: float | None = None
    last_passed_at: float = 0.0
    is_silent: bool = False

    def observe(self, probe: ProbeResult, now: float) -> None:
        """Record a result that `checks` has already counted."""
        # A primary that has yet to reach `rise` must not appear as a standby meanwhile.
        if not self.checks.recovering:
            self.liveness.observe(probe.has_replied, now)
        is_standby = not self.passes and not probe.ok and probe.has_replied
        self.standby_checks = self.standby_checks + 1 if is_standby else 0
        self.is_silent = not probe.ok and not probe.has_replied
        may_be_busy = probe.may_be_overload and not probe.has_replied
        self.failed_at = None if probe.ok or may_be_busy else now - probe.took_s
        if self.is_standby:
            self.primary_since = None
        elif probe.ok:
            self.last_passed_at = now
            if self.primary_since is None:
                self.primary_since = now

    @property
    def is_standby(self) -> bool:
        return self.standby_checks > 0

    @property
    def passes(self) -> bool:
        return self.checks.state is not State.DOWN

    @property
    def leads(self) -> bool:
        """Whether it counts as a primary. A drain doesn't change that."""
        if self.forced in {State.UP, State.DOWN}:
            return self.forced is State.UP
        return self.passes and not self.is_replaced

    def is_ruled_out(self, since: float) -> bool:
        """Return whether it is known not to lead. Checks that began before `since` don't count."""
        if self.is_replaced or self.forced is State.DOWN:
            return True
        return not self.leads and self.failed_at is not None and self.failed_at >= since


def mark_replaced(databases: Collection[Role]) -> None:
    """Update `is_replaced` for the servers of a TCP pool.

    A primary that has crashed may restart as a primary, and discard its new writes when it learns
    of its successor. So a server that is dead while another leads counts as replaced, until it
    responds as a standby, an operator forces it up, or no other server leads.

    That no other leads must be shown by checks from after its return. When this node starts, or
    its network recovers, all servers are down, and the replaced one may be the first to pass. A
    successor that accepts connections and then times out may still lead.
    """
    if any(one.is_replaced and one.passes and one.forced is State.UP for one in databases):
        for server in databases:  # the operator has chosen between two primaries
            server.is_replaced |= server.leads

    for server in databases:
        if server.standby_checks >= STANDBY_CHECKS_MIN or server.forced is State.UP:
            server.is_replaced = False
        elif server.is_replaced and server.passes:
            since = server.checks.since
            server.is_replaced = not all(other.is_ruled_out(since) for other in databases)

    if any(server.leads for server in databases):
        for server in databases:
            if server.liveness.state is State.DOWN and not server.leads:
                server.is_replaced = True


def mark_contested(databases: Collection[Role]) -> None:
    """Update `is_contested` for the servers of a TCP pool, after `mark_replaced`.

    Two may lead although neither was seen dead: this node was down during the failover, or Sentinel
    has promoted a replica, and demotes the old primary ten seconds later. One of them will discard
    its writes, and we can't tell which. So connections wait, as they do without any primary.
    """
    leaders = sum(server.leads and server.forced is not State.DRAINING for server in databases)
    for server in databases:
        server.is_contested = leaders > 1 and server.leads


def silent_primaries(servers: Mapping[str, Role]) -> list[str]:
    """Return the servers of an HTTP pool that are down, but may well still use the primary.

    The check of a busy application server times out, while it goes on executing its requests.
    Aborting them would report committed writes as failed. So they continue until it responds as a
    standby, or another server takes over. One that was a primary beside it hasn't taken over.
    """
    promotions = (server.primary_since or 0.0 for server in servers.values() if server.leads)
    promoted_at = max(promotions, default=0.0)
    return [
        key
        for key, server in servers.items()
        if not server.passes
        and server.forced is not State.DOWN
        and server.primary_since is not None
        and server.last_passed_at >= promoted_at
    ]
