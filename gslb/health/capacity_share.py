"""Decides for what share of its clients a region has healthy servers.

docs/reference/health.md#capacity-share has the rules. The share is the healthy servers' part of the
weights times 1.4 (Envoy's overprovisioning factor), rounded up to a quarter. So all clients stay
until more than 46 % of the servers are down.

The last quarter always stays. Only a self-report of no servers, or the probes of other nodes, take
a whole region out of service. What the remaining servers make of their clients is judged by
share_controller.py.

A region with another balancer reports nothing, so its observers apply the same rule to its targets.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from typing import NamedTuple

STEPS = 4  # the share changes in quarters
SHARE_STEP = 1 / STEPS
SHARE_MIN = SHARE_STEP
OVERPROVISIONED = 1.4
RECOVERY_S = 2.0  # for each quarter


class TargetStates(NamedTuple):
    """The current addresses of a region, and those of them that are down."""

    ipv4: Collection[str]
    ipv6: Collection[str]
    down: Collection[str]

    @property
    def healthy(self) -> float:
        """The share of the addresses that aren't down, in the family that has lost the most.

        A family without any such address doesn't count. Its clients have left the region already,
        and it says nothing about the room for those of the other family.
        """
        shares = [
            sum(address not in self.down for address in family) / len(family)
            for family in (self.ipv4, self.ipv6)
            if family
        ]
        return min(filter(None, shares), default=1.0)


class CapacityShare:
    """The share of its clients for which a region node has servers, or an external region targets.

    Attributes:
        share: The current share, from SHARE_MIN to 1.
        reason: Why the share is below 1, or "" if it isn't.
    """

    def __init__(self) -> None:
        self.share = 1.0
        self.reason = ""
        self._changed_at = -math.inf

    def update(self, healthy: float, now: float) -> float:
        """Return the new share, given the healthy share of the servers' weights."""
        overprovisioned = min(1.0, OVERPROVISIONED * healthy)
        target = max(SHARE_MIN, math.ceil(STEPS * overprovisioned) / STEPS)
        if target < self.share:  # servers that are down can't be used, so don't wait
            self.share = target
            self._changed_at = now
        elif target > self.share and now - self._changed_at >= RECOVERY_S:
            self.share += SHARE_STEP
            self._changed_at = now
        self.reason = f"{healthy:.0%} of its capacity is healthy" if self.share < 1.0 else ""
        return self.share
