"""The states of a pause at one region node.

    pausing ──► paused ──► resuming ──► resumed
       └──────────┴► expired   └► no_primary

Requests wait in the first three. A node is `paused` once no worker has a request in flight, and
`resuming` from the end of the operator's command until it has found the primary. It goes to the
lower row when the time is up, and to `cancelled` if the override is removed early. A pause that has
ended never begins again, whatever arrives later.

The old primary may still be restarting as a standby, so a node that has found the new one also
waits up to SERVERS_WAIT_S for the service's other servers. A TCP pool that had no primary before
the pause isn't waited for.
"""

from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace

from gslb.control.overrides.pauses.models import UNPAUSED_MAX, PauseReport, PauseState
from gslb.health.overrides.kinds import ServicePause
from gslb.model.pauses import PATHS_MAX, PauseCounts

SERVERS_WAIT_S = (
    10.0  # after the command; a standby that stays down must not keep all requests parked
)
EXPIRY_MARGIN_S = 2.0  # that wait ends this early, so that it never makes a pause expire


@dataclass(slots=True)
class NodePause:
    """One pause at one region node. Times that end in `_at` are on the monotonic clock.

    Attributes:
        override: The override as it first arrived.
        since_ms: Since when the same processes have applied it.
        primary_pools: The pools that must have a primary before the node resumes.
        counts: The last totals of each worker, by slot.
        old_counts: Those of the workers from before a restart, by pid; None until one has paused.
        command_ended_at: When the node learned that the command has ended.
        outcome: The final state; None while requests wait.
        unpaused_services: The services that share a pool with this one, and weren't paused with it.
        first_primaries: What `observe_primaries` got when the pause began.
        has_primary_moved: None if no check of this node finds a primary.
    """

    override: ServicePause
    since_ms: int
    expires_at: float
    primary_pools: Collection[str]
    counts: dict[int, PauseCounts] = field(default_factory=dict)
    old_counts: dict[int, PauseCounts | None] = field(default_factory=dict)
    command_ended_at: float | None = None
    outcome: PauseState | None = None
    unpaused_services: set[str] = field(default_factory=set)
    first_primaries: Mapping[str, set[str]] | None = None
    has_primary_moved: bool | None = None

    @property
    def service(self) -> str:
        return self.override.parsed_target.service

    def follow(self, current: ServicePause | None, now: float) -> None:
        """Move on by the current override, which is None if the table has dropped it."""
        if now >= self.expires_at:
            self.outcome = "expired" if self.command_ended_at is None else "no_primary"
        elif current is None or current.is_over:
            self.outcome = "cancelled"
        elif current.is_resuming and self.command_ended_at is None:
            self.command_ended_at = now

    def observe_primaries(self, primaries: Mapping[str, set[str]]) -> None:
        """Compare the servers that lead each pool, and the service's region, with the first ones.

        All must be new, because several application servers may share one primary. If one of them
        restarts, that is no switchover.
        """
        if self.first_primaries is None:
            self.first_primaries = primaries
        if self.first_primaries:
            self.has_primary_moved = any(
                primaries.get(name) and first.isdisjoint(primaries[name])
                for name, first in self.first_primaries.items()
            )

    def has_time_for_servers(self, now: float) -> bool:
        """Whether a resuming node may still wait for servers other than the primary."""
        assert self.command_ended_at is not None
        return now < min(self.command_ended_at + SERVERS_WAIT_S, self.expires_at - EXPIRY_MARGIN_S)

    def record_old_workers(self, running: Mapping[int, PauseCounts | None]) -> None:
        """Update `old_counts`. Of a worker that has exited, only the totals remain."""
        self.old_counts = {
            pid: replace(counts, in_flight=0, unanswered=0)
            for pid, counts in self.old_counts.items()
            if counts is not None
        }
        self.old_counts.update(running)

    def report(self, workers: int, old_workers: int) -> PauseReport:
        """Return the progress of a node with so many new workers, and old ones that can't pause."""
        workers += len(self.old_counts)
        counts = [*self.counts.values(), *filter(None, self.old_counts.values())]
        in_flight = sum(each.in_flight for each in counts)
        paths = Counter(path for each in counts for path in each.paths)
        state: PauseState = "pausing"
        if self.command_ended_at is not None:
            state = "resuming"
        elif len(counts) == workers and not in_flight and not old_workers:
            state = "paused"
        return PauseReport(
            state=self.outcome or state,
            since_ms=self.since_ms,
            in_flight=in_flight,
            old_workers=old_workers,
            waited=sum(each.waited for each in counts),
            unanswered=sum(each.unanswered for each in counts),
            failed=sum(each.failed for each in counts),
            longest_wait_s=round(max((each.longest_wait_s for each in counts), default=0.0), 1),
            silent_workers=max(0, workers - len(counts)),
            paths=tuple(path for path, _ in paths.most_common(PATHS_MAX)),
            unpaused_services=tuple(sorted(self.unpaused_services)[:UNPAUSED_MAX]),
            has_primary_moved=self.has_primary_moved,
        )
