"""Tells a primary that only this node can't reach from one that is gone.

Requests wait for a primary because a standby is about to be promoted. If only our link to the
primary has failed, none will be, and waiting just delays the spillover to a region that works. So
region nodes report the primaries that they see.

One such report proves nothing, because nodes notice a change at different times. Another region may
still report a primary that has just died, or already report one that has just restarted. Ending the
wait then would fail all waiting requests. So the two nodes must disagree for long enough that both
have checked again: 6 s with `interval: 1s` and `timeout: 2s`.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Annotated

from gslb.common.report_fields import Entries, Name, Quantity, ReportField, declare_field
from gslb.health.regions.region_reports import FRESH_S, Voter

# Further pools, and larger ones, aren't reported. Their requests always wait.
POOLS_MAX = 100
SERVERS_MAX = 100

Addresses = Annotated[tuple[Name, ...], Entries(SERVERS_MAX)]


@dataclass(frozen=True, slots=True)
class PrimaryView:
    """What the last checks of one node say about a pool with `role: primary`.

    Attributes:
        servers: The address of each server.
        primaries: Those that are up, and have passed a check within `period_s`.
        silent: Those that haven't replied at all.
        period_s: The longest time between two results for a server.
    """

    servers: Addresses
    primaries: Addresses
    silent: Addresses
    period_s: Quantity


PRIMARY_VIEWS: ReportField[Mapping[str, PrimaryView]] = declare_field(
    "primary_views",
    Annotated[Mapping[Name, PrimaryView], Entries(POOLS_MAX)],
    default={},
    from_any_region=True,
)


def misses_primary(ours: PrimaryView, theirs: PrimaryView) -> bool:
    """Whether another node sees a primary of the same database, which doesn't reply to us."""
    servers = set(ours.servers)
    # Each region may have a database of its own, in pools of the same name.
    if not theirs.primaries or servers.isdisjoint(theirs.servers):
        return False
    # We may know their primary by another address, such as that of a tunnel.
    candidates = servers.intersection(theirs.primaries) or servers.difference(theirs.servers)
    return bool(candidates) and candidates.issubset(ours.silent)


class UnreachablePrimaryDetector:
    """Compares the views of this node with those of other regions."""

    def __init__(self) -> None:
        self._missed_since: dict[tuple[str, str], float] = {}  # by pool and other node

    def update(
        self, views: Mapping[str, PrimaryView], others: Iterable[Voter], now: float
    ) -> dict[str, str]:
        """Return the pools whose primary we can't reach, each with a region that reaches it."""
        previous = self._missed_since
        self._missed_since = {}
        unreachable: dict[str, str] = {}
        for other in others:
            reported_at = other.current_at(PRIMARY_VIEWS)
            if now - reported_at > FRESH_S:
                continue
            for pool, theirs in other.get(PRIMARY_VIEWS).items():
                ours = views.get(pool)
                if ours is None or not misses_primary(ours, theirs):
                    continue
                key = pool, other.node
                since = self._missed_since[key] = previous.get(key, now)
                # FRESH_S allows for the time that a result takes to get here.
                if reported_at - since >= max(ours.period_s, theirs.period_s) + FRESH_S:
                    unreachable[pool] = min(other.region, unreachable.get(pool, other.region))
        return unreachable
