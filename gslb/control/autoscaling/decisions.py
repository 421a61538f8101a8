"""Decides when a pool needs more or fewer servers.

The decision depends on the mean load over a window, upper and lower thresholds, and cooldowns.
Control measures a pool once a second and calls `decide`.

Servers are added as soon as one metric exceeds its upper threshold, as many as that metric needs.
Servers are removed only if all metrics are below their lower thresholds, and the remaining servers
would stay below the upper ones. A new window starts after each decision, because older samples
were taken with a different number of servers.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Literal

from gslb.control.autoscaling.responses import (
    PoolLoad,
)
from gslb.model import ScalingRule, Thresholds

SAMPLES_MAX = 4000  # enough for a window of an hour with one sample per second
_UNITS = {
    "cpu": "",
    "connections": " active requests",
    "requests": " requests/s",
    "latency_s": " s",
}
_DIVISIBLE_METRICS = ("cpu", "connections", "requests")  # metrics that fall when servers are added


@dataclass(frozen=True, slots=True)
class Load:
    """The load of a pool at one moment. Metrics are averages per server, or None if unknown.

    Attributes:
        servers: The number of servers, excluding those that are being removed.
        active: How many of them receive requests.
    """

    servers: int
    active: int
    cpu: float | None = None
    connections: float | None = None
    requests: float | None = None
    latency_s: float | None = None


@dataclass(frozen=True, slots=True)
class ScalingDecision:
    """A decision to change the number of servers from `servers` to `desired`.

    Attributes:
        reason: The reason, for operators.
        trace: One line for each metric.
    """

    servers: int
    desired: int
    reason: str
    trace: tuple[str, ...] = ()

    @property
    def action(self) -> Literal["up", "down"]:
        return "up" if self.desired > self.servers else "down"


class Scaler:
    """Makes the scaling decisions for one pool. `now` is in seconds on a monotonic clock."""

    def __init__(self, rule: ScalingRule) -> None:
        self.rule = rule
        self._loads: deque[tuple[float, Load]] = deque(maxlen=SAMPLES_MAX)
        # When the cooldowns end.
        self.up_from = -math.inf
        self.down_from = -math.inf

    def add(self, load: Load, now: float) -> None:
        """Add a sample, and discard those that have left the window."""
        self._loads.append((now, load))
        while len(self._loads) > 1 and self._loads[1][0] <= now - self.rule.window_s:
            self._loads.popleft()  # one older sample stays: it shows that the window is full

    def forget(self) -> None:
        """Discard all samples, which starts a new window."""
        self._loads.clear()

    def decide(self, now: float) -> ScalingDecision | None:
        """Evaluate the window, and start the cooldowns if it returns a decision."""
        if not self._loads or now - self._loads[0][0] < self.rule.window_s:
            return None
        load = self._loads[-1][1]
        decision = self._enforce_limits(load, now) or self._evaluate_load(load, now)
        if decision is not None:
            self.begin(decision.action, now)
        return decision

    def begin(self, action: str, now: float) -> None:
        """Start the cooldowns and a new window after scaling "up" or "down"."""
        self._loads.clear()
        self.down_from = now + self.rule.cooldown.down_s
        if action == "up":
            self.up_from = now + self.rule.cooldown.up_s

    def _enforce_limits(self, load: Load, now: float) -> ScalingDecision | None:
        """Correct a number of servers outside `min` and `max`, regardless of the load.

        A pool counts as too small only if it was below `min` during the whole window.
        """
        rule = self.rule
        count = load.servers
        peak = max((sample.servers for _, sample in self._loads), default=count)
        if peak < rule.min and now >= self.up_from:
            desired = min(rule.min, count + rule.step.up)
            return ScalingDecision(
                count, desired, f"{count} servers are fewer than min, {rule.min}"
            )
        if count > rule.max and now >= self.down_from:
            desired = max(rule.max, count - rule.step.down)
            return ScalingDecision(count, desired, f"{count} servers are more than max, {rule.max}")
        return None

    def _evaluate_load(self, load: Load, now: float) -> ScalingDecision | None:
        """Compare the mean load with the thresholds."""
        rule = self.rule
        count = load.servers
        metrics = list(self._compare_metrics())
        trace = tuple(text for _, _, text in metrics)
        exceeded = [(ratio, text) for ratio, _, text in metrics if ratio > 1]
        if exceeded and now >= self.up_from and rule.min <= count < rule.max:
            ratio, text = max(exceeded)
            additional = max(1, math.ceil(load.active * ratio - 1e-9) - load.active)
            desired = min(count + min(additional, rule.step.up), rule.max)
            return ScalingDecision(count, desired, text, trace)
        underused = (
            not exceeded and rule.down != Thresholds() and all(is_low for _, is_low, _ in metrics)
        )
        if underused and now >= self.down_from and count > rule.min:
            desired = max(rule.min, count - rule.step.down)
            if self._is_enough(load, count - desired):
                return ScalingDecision(count, desired, "; ".join(trace), trace)
        return None

    def mean(self, name: str) -> float | None:
        """Return the mean of a metric over the window; None unless most samples have it."""
        samples = (getattr(load, name) for _, load in self._loads)
        values = [value for value in samples if value is not None]
        return sum(values) / len(values) if len(values) * 2 > len(self._loads) else None

    def _compare_metrics(self) -> Iterator[tuple[float, bool, str]]:
        """Compare each metric that has a threshold with its thresholds.

        Yields:
            The ratio of the mean to the upper threshold, whether the mean is below the lower
            threshold, and a description.
        """
        for name, unit in _UNITS.items():
            high = getattr(self.rule.up, name)
            low = getattr(self.rule.down, name)
            mean = self.mean(name)
            if not (high or low):
                continue
            label = name.removesuffix("_s")
            if mean is None:
                # An unknown metric never adds servers. An unknown latency (no responses) doesn't
                # prevent scaling down either.
                yield 0.0, name == "latency_s", f"{label} is unknown"
                continue
            ratio = mean / high if high else 0.0
            is_low = mean < low if low else True
            if ratio > 1:
                comparison = f"over {high:g}"
            elif low and is_low:
                comparison = f"under {low:g}"
            else:
                comparison = f"up {high:g} down {low:g}"
            scope = f"mean per server over {self.rule.window_s:g} s"
            yield ratio, is_low, f"{label} {mean:.4g}{unit}, {comparison} ({scope})"

    def _is_enough(self, load: Load, removed: int) -> bool:
        """Return whether the remaining servers would stay within the upper thresholds."""
        remaining = load.active - removed
        for name in _DIVISIBLE_METRICS:
            high = getattr(self.rule.up, name)
            mean = self.mean(name)
            if (
                high
                and mean is not None
                and (remaining <= 0 or mean * load.active / remaining > high)
            ):
                return False
        return True

    def describe(self, now: float) -> PoolLoad:
        """Return the last sample, the means over the window, and the remaining cooldowns."""
        last = self._loads[-1][1] if self._loads else None
        return PoolLoad(
            servers=last.servers if last else None,
            active=last.active if last else None,
            min=self.rule.min,
            max=self.rule.max,
            means={name.removesuffix("_s"): self.mean(name) for name in _UNITS},
            window_s=round(now - self._loads[0][0], 1) if self._loads else 0.0,
            up_after_s=round(max(0.0, self.up_from - now), 1),
            down_after_s=round(max(0.0, self.down_from - now), 1),
        )
