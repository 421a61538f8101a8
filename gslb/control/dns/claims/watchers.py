"""Chooses among the replicas of a region's watcher.

The claims that have changed last count. So a replica whose connection to the API server hangs never
wins, even before it has noticed that.
"""

import math
from dataclasses import dataclass

from gslb.control.cluster.members import ALIVE_S
from gslb.control.dns.claims.models import WatcherReport

# After a replica has failed, older claims of the others don't replace its own for this time. By
# then they have caught up, or report an error.
CATCH_UP_S = 60.0
REPLICAS_MAX = 8


@dataclass(slots=True)
class _Replica:
    """The last report of a replica, and the last claims that it reported without an error."""

    received_at: float = -math.inf
    error: str = ""
    digest: str = ""
    authority: str = ""
    changed_at: float = -math.inf
    healthy_at: float = -math.inf


class Watchers:
    """The replicas of one region's watcher. `now` is on the monotonic clock."""

    def __init__(self) -> None:
        self._replicas: dict[str, _Replica] = {}  # in the order of their last reports

    def record(self, node: str, report: WatcherReport, sent_at_s: float, now: float) -> None:
        """Record a report, which was made at `sent_at_s` on the watcher's clock."""
        replica = self._replicas.pop(node, None) or _Replica()
        if len(self._replicas) >= REPLICAS_MAX:
            del self._replicas[next(iter(self._replicas))]
        self._replicas[node] = replica

        replica.received_at = now
        replica.error = report.error or ("" if report.digest else "it is still reading its cluster")
        if not replica.error:
            # The least delayed report of these claims tells best when they have changed.
            changed_at = now - max(0.0, sent_at_s - report.changed_at_s)
            if report.digest != replica.digest or changed_at < replica.changed_at:
                replica.changed_at = changed_at
            replica.digest = report.digest
            replica.authority = report.authority
            replica.healthy_at = now

    def wanted(self, now: float) -> str:
        """Return the digest of the claims that should be used; "" to keep the current ones."""
        recent = [each for each in self._replicas.values() if now - each.healthy_at <= CATCH_UP_S]
        newest = max(recent, key=lambda replica: replica.changed_at, default=_Replica())
        working = (self._replicas[node] for node, error in self.errors(now).items() if not error)
        return newest.digest if any(each.digest == newest.digest for each in working) else ""

    def in_different_clusters(self, now: float) -> list[str]:
        """Return one working replica of each cluster if there are several, and otherwise none."""
        working = (node for node, error in self.errors(now).items() if not error)
        by_authority = {self._replicas[node].authority: node for node in working}
        return list(by_authority.values()) if len(by_authority) > 1 else []

    def errors(self, now: float) -> dict[str, str]:
        """Return the replicas that report, each with its error or ""."""
        return {
            node: replica.error
            for node, replica in sorted(self._replicas.items())
            if now - replica.received_at <= ALIVE_S
        }
