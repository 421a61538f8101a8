"""Decides for what share of its clients a region has healthy servers.

docs/reference/health.md#capacity-share has the rules. The share is the healthy servers' part of the
weights times 1.4 (Envoy's overprovisioning factor), rounded up to a quarter. So all clients stay
until more than 46 % of the servers are down.

The last quarter always stays. Only a self-report of no servers, or the probes of other nodes, take
a whole region out of service. What the remaining servers make of their clients is judged by
share_controller.py.
"""

from __future__ import annotations

import math

STEPS = 4  # the share changes in quarters
SHARE_STEP = 1 / STEPS
SHARE_MIN = SHARE_STEP
OVERPROVISIONED = 1.4
RECOVERY_S = 2.0  # for each quarter


class CapacityShare:
    """The share of its clients for which one region node has servers.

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
