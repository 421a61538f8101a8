"""Decides when a pool needs more or fewer servers.

The decision depends on the mean load over a window, upper and lower thresholds, and cooldowns.
Control measures a pool once a second and calls `decide`.

Servers are added as soon as one metric exceeds its upper threshold, as many as that metric needs.
Servers are removed only if all metrics are below their lower thresholds, and the remaining servers
would stay below the upper ones. A new window starts after each decision, because older samples
were taken with a different number of servers.
"""

import math
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Literal, NamedTuple

from gslb.control.balancing.autoscaling.responses import PoolLoad
from gslb.model import ScalingRule, Thresholds

SAMPLES_MAX = 4000  # enough for a window of an hour with one sample per second
# The metrics on which a pool can be scaled, each with the unit that follows its value in texts.
_METRIC_UNITS = {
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


class _MetricResult(NamedTuple):
    """The result of comparing the mean of one metric with its thresholds.

    Attributes:
        ratio: The mean divided by the upper threshold; 0 if either is unknown.
        is_low: Whether this metric allows scaling down.
        text: A description for operators.
    """

    ratio: float
    is_low: bool
    text: str


class Scaler:
    """Decides how many servers one pool should have.

    Call `add` with each new measurement, and then `decide`. In all methods, `now` is the time in
    seconds on a monotonic clock.
    """

    def __init__(self, rule: ScalingRule) -> None:
        self.rule = rule
        self._samples: deque[tuple[float, Load]] = deque(maxlen=SAMPLES_MAX)
        # The times at which the cooldowns end, and the pool may be scaled up or down again.
        self.up_from = -math.inf
        self.down_from = -math.inf

    def add(self, load: Load, now: float) -> None:
        """Add a sample, and discard those that have left the window."""
        self._samples.append((now, load))
        while len(self._samples) > 1 and self._samples[1][0] <= now - self.rule.window_s:
            self._samples.popleft()  # one older sample stays: it shows that the window is full

    def forget(self) -> None:
        """Discard all samples, which starts a new window."""
        self._samples.clear()

    def decide(self, now: float) -> ScalingDecision | None:
        """Evaluate the window, and start the cooldowns if it returns a decision."""
        if not self._samples or now - self._samples[0][0] < self.rule.window_s:
            return None
        load = self._samples[-1][1]
        decision = self._enforce_limits(load, now) or self._evaluate_load(load, now)
        if decision is not None:
            self.begin(decision.action, now)
        return decision

    def begin(self, action: str, now: float) -> None:
        """Start the cooldowns and a new window after scaling "up" or "down"."""
        self._samples.clear()
        self.down_from = now + self.rule.cooldown.down_s
        if action == "up":
            self.up_from = now + self.rule.cooldown.up_s

    def _enforce_limits(self, load: Load, now: float) -> ScalingDecision | None:
        """Correct a number of servers outside `min` and `max`, regardless of the load.

        A pool counts as too small only if it was below `min` during the whole window.
        """
        rule = self.rule
        count = load.servers
        peak = max((sample.servers for _, sample in self._samples), default=count)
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
        trace = tuple(metric.text for metric in metrics)
        exceeded = [(metric.ratio, metric.text) for metric in metrics if metric.ratio > 1]
        if exceeded and now >= self.up_from and rule.min <= count < rule.max:
            ratio, text = max(exceeded)
            additional = max(1, math.ceil(load.active * ratio - 1e-9) - load.active)
            desired = min(count + min(additional, rule.step.up), rule.max)
            return ScalingDecision(count, desired, text, trace)
        has_lower_thresholds = rule.down != Thresholds()
        are_all_low = all(metric.is_low for metric in metrics)
        underused = not exceeded and has_lower_thresholds and are_all_low
        if underused and now >= self.down_from and count > rule.min:
            desired = max(rule.min, count - rule.step.down)
            if self._can_remove(load, count - desired):
                return ScalingDecision(count, desired, "; ".join(trace), trace)
        return None

    def mean(self, name: str) -> float | None:
        """Return the mean of a metric over the window; None unless most samples have it."""
        samples = (getattr(load, name) for _, load in self._samples)
        values = [value for value in samples if value is not None]
        return sum(values) / len(values) if len(values) * 2 > len(self._samples) else None

    def _compare_metrics(self) -> Iterator[_MetricResult]:
        """Yield a result for each metric that has an upper or a lower threshold."""
        for name, unit in _METRIC_UNITS.items():
            high = getattr(self.rule.up, name)
            low = getattr(self.rule.down, name)
            mean = self.mean(name)
            if not (high or low):
                continue
            label = name.removesuffix("_s")
            if mean is None:
                # An unknown metric never adds servers. An unknown latency (no responses) doesn't
                # prevent scaling down either.
                yield _MetricResult(0.0, is_low=name == "latency_s", text=f"{label} is unknown")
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
            yield _MetricResult(ratio, is_low, f"{label} {mean:.4g}{unit}, {comparison} ({scope})")

    def _can_remove(self, load: Load, removed: int) -> bool:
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
        last = self._samples[-1][1] if self._samples else None
        return PoolLoad(
            servers=last.servers if last else None,
            active=last.active if last else None,
            min=self.rule.min,
            max=self.rule.max,
            means={name.removesuffix("_s"): self.mean(name) for name in _METRIC_UNITS},
            window_s=round(now - self._samples[0][0], 1) if self._samples else 0.0,
            up_after_s=round(max(0.0, self.up_from - now), 1),
            down_after_s=round(max(0.0, self.down_from - now), 1),
        )
