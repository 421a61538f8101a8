"""Decides what share of its clients a region can take, from its own measurements.

docs/health.md#capacity-share has the rules. The share for the healthy servers is their part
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

STEPS = 4
SHARE_STEP = 1 / STEPS
SHARE_MIN = SHARE_STEP
OVERPROVISIONED = 1.4
STEP_S = 5.0
RECOVERY_S = 15.0
SERVER_RECOVERY_S = 2.0
# Thresholds of the load, as a share of the capacity.
OVERLOADED = 1.0
RELAXED = 0.8
# Thresholds of the share of failed requests.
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


class _Level:
    """A share that falls and rises by quarters, with a minimum time between two steps."""

    def __init__(self, recovery_s: float) -> None:
        self.share = 1.0
        self._recovery_s = recovery_s
        self.moved_at = -math.inf

    def move(self, bad: bool, good: bool, now: float) -> None:
        if bad and self.share > SHARE_MIN and now - self.moved_at >= STEP_S:
            self.share -= SHARE_STEP
            self.moved_at = now
        elif good and self.share < 1.0 and now - self.moved_at >= self._recovery_s:
            self.share += SHARE_STEP
            self.moved_at = now
        elif bad and self.share <= SHARE_MIN:
            self.moved_at = now


class ShareController:
    """Adjusts the share of one region node. `reason` has the reason if it is below 1."""

    def __init__(self) -> None:
        self.share = 1.0
        self.reason = ""
        self._healthy = _Level(SERVER_RECOVERY_S)
        self._load = _Level(RECOVERY_S)
        self._failing = _Level(RECOVERY_S)
        self._average = 0.0  # the decaying average of the share of failures
        self._scored_at = 0.0

    def update(self, sample: CapacitySample, now: float) -> float:
        """Add a sample, and return the new share. Call this about once a second."""
        overprovisioned = min(1.0, OVERPROVISIONED * sample.healthy)
        wanted = max(SHARE_MIN, min(1.0, math.ceil(STEPS * overprovisioned) / STEPS))
        healthy = self._healthy
        if wanted < healthy.share:  # servers that are down can't be used, so don't wait
            healthy.share = wanted
            healthy.moved_at = now
        else:
            healthy.move(bad=False, good=wanted > healthy.share, now=now)
        self._load.move(sample.load > OVERLOADED, sample.load < RELAXED, now)
        if not sample.healthy:  # the self-report covers this case, so failures don't count
            self._failing = _Level(RECOVERY_S)
            self._average = 0.0
            sample = replace(sample, requests=0, failed=0)
        score = self._score(sample, now)
        self._failing.move(score >= FAILING, score < RECOVERED, now)
        reasons = {
            f"{sample.healthy:.0%} of its capacity is healthy": healthy.share,
            f"it is at {sample.load:.0%} of its capacity": self._load.share,
            f"{score:.0%} of its requests fail": self._failing.share,
        }
        self.share = min(reasons.values())
        self.reason = "; ".join(
            reason for reason, share in reasons.items() if share == self.share < 1.0
        )
        return self.share

    def _score(self, sample: CapacitySample, now: float) -> float:
        """Return the current share of failures or its decaying average, whichever is larger."""
        decay = math.exp(-max(0.0, now - self._scored_at) / DECAY_S)
        self._scored_at = now
        # A smaller share of the clients sends fewer requests. With a fixed minimum, they would be
        # no evidence: all clients would come back, and then leave again.
        is_evidence = sample.requests >= REQUESTS_MIN * self.share
        instant = sample.failed / sample.requests if is_evidence else 0.0
        self._average = self._average * decay + instant * (1 - decay)
        return max(instant, self._average)
