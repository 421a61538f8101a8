"""Decides what share of its clients a region can take, from its own measurements.

docs/reference/health.md#capacity-share has the rules. The share for the healthy servers is their part
of the weights times 1.4 (Envoy's overprovisioning factor), rounded up to a quarter. So all clients
stay until more than 46 % of the servers are down. The decaying average of failures is Akamai's
score, in which intermittent failures count, too.

A quarter is restored after RECOVERY_S, or after SERVER_RECOVERY_S if servers are healthy again. The
share rises more slowly than it falls, to avoid oscillation. The last quarter always stays, because
without clients there is no evidence of recovery. Only a self-report of no servers, or the probes of
other nodes, take a whole region out of service.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, replace

STEPS = 4  # the share changes in quarters
SHARE_STEP = 1 / STEPS
SHARE_MIN = SHARE_STEP
OVERPROVISIONED = 1.4
STEP_S = 5.0  # the minimum time before the share falls again because of load or failures
RECOVERY_S = 15.0
SERVER_RECOVERY_S = 2.0
# The share falls while the load, relative to the capacity, is above OVERLOADED. It rises while the
# load is below RELAXED.
OVERLOADED = 1.0
RELAXED = 0.8
# The corresponding thresholds for the fraction of requests that fail.
FAILING = 0.5
RECOVERED = 0.1
REQUESTS_MIN = 20  # at the full share; fewer requests in a sample are no evidence
DECAY_S = 10.0


@dataclass(frozen=True, slots=True)
class CapacitySample:
    """One measurement of a region node.

    Attributes:
        healthy: The healthy share of the servers' weights.
        load: The load as a share of the capacity; 0.0 if it is unknown.
        requests: The number of requests since the last sample.
        failed: How many of them failed.
    """

    healthy: float
    load: float
    requests: int
    failed: int


class _SteppedShare:
    """A share that falls and rises by quarters, with a minimum time between two steps."""

    def __init__(self, recovery_s: float) -> None:
        self.share = 1.0
        self._recovery_s = recovery_s
        self.changed_at = -math.inf

    def adjust(self, should_fall: bool, may_rise: bool, now: float) -> None:
        """Take one step down or up, if enough time has passed since the last change.

        While a share that should fall is already at its minimum, its recovery is postponed.
        """
        if should_fall and self.share > SHARE_MIN and now - self.changed_at >= STEP_S:
            self.share -= SHARE_STEP
            self.changed_at = now
        elif may_rise and self.share < 1.0 and now - self.changed_at >= self._recovery_s:
            self.share += SHARE_STEP
            self.changed_at = now
        elif should_fall and self.share <= SHARE_MIN:
            self.changed_at = now


class ShareController:
    """Computes the share of its clients that one region node can take.

    Three signals each limit the share: the healthy servers, the load, and the failed requests. The
    lowest limit applies. Call `update` with a new sample about once a second.

    Attributes:
        share: The current share, from SHARE_MIN to 1.
        reason: Why the share is below 1, or "" if it isn't.
    """

    def __init__(self) -> None:
        self.share = 1.0
        self.reason = ""
        self._by_health = _SteppedShare(SERVER_RECOVERY_S)
        self._by_load = _SteppedShare(RECOVERY_S)
        self._by_failures = _SteppedShare(RECOVERY_S)
        self._failure_average = 0.0  # the decaying average of the share of failures
        self._scored_at = 0.0

    def update(self, sample: CapacitySample, now: float) -> float:
        """Add a sample, and return the new share. Call this about once a second."""
        overprovisioned = min(1.0, OVERPROVISIONED * sample.healthy)
        target_share = max(SHARE_MIN, min(1.0, math.ceil(STEPS * overprovisioned) / STEPS))
        by_health = self._by_health
        if target_share < by_health.share:  # servers that are down can't be used, so don't wait
            by_health.share = target_share
            by_health.changed_at = now
        else:
            by_health.adjust(should_fall=False, may_rise=target_share > by_health.share, now=now)
        self._by_load.adjust(sample.load > OVERLOADED, sample.load < RELAXED, now)
        if not sample.healthy:  # the self-report covers this case, so failures don't count
            self._by_failures = _SteppedShare(RECOVERY_S)
            self._failure_average = 0.0
            sample = replace(sample, requests=0, failed=0)
        score = self._failure_score(sample, now)
        self._by_failures.adjust(score >= FAILING, score < RECOVERED, now)
        reasons = {
            f"{sample.healthy:.0%} of its capacity is healthy": by_health.share,
            f"it is at {sample.load:.0%} of its capacity": self._by_load.share,
            f"{score:.0%} of its requests fail": self._by_failures.share,
        }
        self.share = min(reasons.values())
        self.reason = "; ".join(
            reason for reason, share in reasons.items() if share == self.share < 1.0
        )
        return self.share

    def _failure_score(self, sample: CapacitySample, now: float) -> float:
        """Return the current share of failures or its decaying average, whichever is larger."""
        decay = math.exp(-max(0.0, now - self._scored_at) / DECAY_S)
        self._scored_at = now
        # A smaller share of the clients sends fewer requests. With a fixed minimum, they would be
        # no evidence: all clients would come back, and then leave again.
        is_evidence = sample.requests >= REQUESTS_MIN * self.share
        instant = sample.failed / sample.requests if is_evidence else 0.0
        self._failure_average = self._failure_average * decay + instant * (1 - decay)
        return max(instant, self._failure_average)
