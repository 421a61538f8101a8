"""Checks one scenario: gslb must complete every request that nginx completes, in the same way."""

import math
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from tests.lab.interop.differential.load import KEYS_PER_GROUP, UNFINISHED, Outcome, Run

# below it, the scenario or the machine is at fault, and the comparison proves too little
NGINX_MIN_SHARE = 0.99
SLOW_RATIO = 3.0
SLOW_MIN_S = 0.5  # shorter times are mostly noise


@dataclass(frozen=True)
class Comparison:
    requests: int
    nginx_completed: int
    gslb_completed: int
    nginx_s: float
    gslb_s: float
    failures: list[str]

    @property
    def ratio(self) -> float:
        return self.gslb_s / self.nginx_s

    @property
    def is_slow(self) -> bool:
        return self.ratio > SLOW_RATIO and self.gslb_s > SLOW_MIN_S


def compare(expected: Mapping[int, Outcome], nginx: Run, gslb: Run) -> Comparison:
    by_nginx = _wrong(expected, nginx)
    by_gslb = _wrong(expected, gslb)
    failures = _summary(
        "gslb", {key: failure for key, failure in by_gslb.items() if key not in by_nginx}
    )
    if len(expected) - len(by_nginx) < NGINX_MIN_SHARE * len(expected):
        failures += _summary("nginx", by_nginx)
    return Comparison(
        len(expected),
        len(expected) - len(by_nginx),
        len(expected) - len(by_gslb),
        nginx.duration_s,
        gslb.duration_s,
        failures,
    )


def early_starts(proxy: str, run: Run, starts: Iterable[tuple[int, float]]) -> list[str]:
    """The failures for requests that a server has begun to work on while they were incomplete."""
    early = [key for key, started_at in starts if started_at < run.completed_at.get(key, math.inf)]
    return _summary(proxy, dict.fromkeys(early, "got a worker before its body was complete"))


def _wrong(expected: Mapping[int, Outcome], run: Run) -> dict[int, str]:
    """What went wrong, by the key of the request."""
    outcomes = {key: run.outcomes.get(key, UNFINISHED) for key in expected}
    return {
        key: outcome.difference(expected[key])
        for key, outcome in outcomes.items()
        if outcome != expected[key]
    }


def _summary(proxy: str, failures: Mapping[int, str]) -> list[str]:
    counts = Counter((key // KEYS_PER_GROUP, failure) for key, failure in failures.items())
    return [
        f"{proxy}, group {group}: {count} × {failure}"
        for (group, failure), count in sorted(counts.items())
    ]
