"""The samples of a soak test, and the judgement whether something keeps growing.

The first quarter of a series is its warm-up, and the rest has three equal parts. The level of a part is its lower
quartile, which ignores bursts and garbage that awaits a collection. A series keeps growing if its level rises by more
than the tolerance from the first part to the second, and again to the third. So a cache that fills and a single step
pass. A process that is replaced begins a new series.
"""

import csv
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

JUDGED_MIN_S = 20 * 60  # a process needs several minutes to meet each kind of event
PART_SAMPLES_MIN = 5
GAUGE = "gauge"  # the kind of a gauge of active work that wasn't 0 at the end


class Sample(NamedTuple):
    """One measurement. `instance` is the ID of a process, and 0 for what outlives processes."""

    at_s: float
    kind: str
    name: str
    instance: int
    value: float


@dataclass(frozen=True)
class Kind:
    """What is measured, and by how much it may grow.

    Attributes:
        tolerance: The rise from one part to the next that is still noise.
        filling_per_hour: A further rise, for what takes longer than any run to reach its limit.
        growth_max: The limit from the first sample to the last, which also applies to short series.
    """

    title: str
    unit: str
    tolerance: float
    filling_per_hour: float = 0.0
    growth_max: float = float("inf")


KINDS = {
    "control": Kind("Memory of control", "MiB", 1.5, growth_max=64),
    "memory": Kind("Memory of the other processes", "MiB", 1.5, growth_max=64),
    "descriptors": Kind("Descriptors of each process", "descriptors", 4, growth_max=100),
    "series": Kind("Metrics of each node", "series", 10),
    "redis": Kind("Data in each Redis", "KiB", 32),
    "state": Kind("State directories: state", "KiB", 32),
    # The timeline and the servers' metrics fill for days. SQLite's log restarts, and takes up to 4 MiB.
    "history": Kind("State directories: histories and caches", "MiB", 2.5, filling_per_hour=8),
}


@dataclass
class Verdict:
    """`judged` and `too_short` have the names of the series, each once."""

    failures: list[str] = field(default_factory=list)
    judged: set[str] = field(default_factory=set)
    too_short: set[str] = field(default_factory=set)

    @property
    def summary(self) -> str:
        if not self.judged:
            return f"growth was not judged: that needs more than {JUDGED_MIN_S // 60} minutes"
        return (
            f"growth was judged for {len(self.judged)} series; "
            f"{len(self.too_short - self.judged)} others were too short"
        )


def append(path: Path, samples: Iterable[Sample]) -> None:
    with path.open("a", newline="") as file:
        csv.writer(file).writerows(samples)


def read(path: Path) -> list[Sample]:
    with path.open(newline="") as file:
        return [
            Sample(float(at_s), kind, name, int(instance), float(value))
            for at_s, kind, name, instance, value in csv.reader(file)
        ]


def series_of(samples: Iterable[Sample]) -> list[list[Sample]]:
    found = defaultdict(list)
    for sample in samples:
        found[sample.kind, sample.name, sample.instance].append(sample)
    return list(found.values())


def levels(series: Sequence[Sample]) -> list[float] | None:
    """Return the levels of the three parts, or None if the series is too short."""
    start_s = series[0].at_s
    duration_s = series[-1].at_s - start_s
    if duration_s < JUDGED_MIN_S:
        return None
    quarters: list[list[float]] = [[], [], [], []]
    for sample in series:
        quarters[min(3, int(4 * (sample.at_s - start_s) / duration_s))].append(sample.value)
    parts = quarters[1:]
    if any(len(part) < PART_SAMPLES_MIN for part in parts):
        return None
    return [sorted(part)[len(part) // 4] for part in parts]


def judge(samples: Iterable[Sample]) -> Verdict:
    verdict = Verdict()
    for series in series_of(samples):
        first, last = series[0], series[-1]
        if first.kind == GAUGE:
            verdict.failures.append(f"{first.name} is {last.value:g} at the end")
            continue
        kind = KINDS[first.kind]
        name = f"{first.name} ({first.kind})"
        if last.value - first.value > kind.growth_max:
            verdict.failures.append(
                f"{name} has grown from {first.value:g} to {last.value:g} {kind.unit}"
            )
        found = levels(series)
        if found is None:
            verdict.too_short.add(name)
            continue
        verdict.judged.add(name)
        part_hours = (last.at_s - first.at_s) / 4 / 3600
        allowed = kind.tolerance + kind.filling_per_hour * part_hours
        if all(later - earlier > allowed for earlier, later in pairwise(found)):
            steps = ", ".join(f"{level:g}" for level in found)
            verdict.failures.append(f"{name} keeps growing: {steps} {kind.unit}")
    return verdict
