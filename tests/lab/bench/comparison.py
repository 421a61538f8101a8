"""Measures gslb and its peers by turns, and makes rows of it."""

from __future__ import annotations

import statistics
import subprocess
import sys
from collections.abc import Callable

from load import Sample
from machine import NotMeasuredError
from table import Row

ROUNDS = 3

Run = Callable[[], Sample]


def say(text: str) -> None:
    """Prints a line of progress."""
    sys.stderr.write(f"bench: {text}\n")


def attempt(what: str, unit: str, measure: Callable[[], Row]) -> Row:
    """Returns the measured row, or one with the error."""
    say(what)
    try:
        return measure()
    except (NotMeasuredError, subprocess.TimeoutExpired, OSError) as error:
        return Row(what, unit, error=str(error))


def by_turns(runs: dict[str, Run], rounds: int = ROUNDS) -> dict[str, list[Sample]]:
    """So many samples of each."""
    samples: dict[str, list[Sample]] = {name: [] for name in runs}
    for _ in range(rounds):
        for name, run in runs.items():
            samples[name].append(run())
    return samples


def cpu_us(runs: dict[str, Run], rounds: int = ROUNDS) -> dict[str, list[float]]:
    """The CPU time per answer of each sample."""
    return {
        name: [one.cpu_us for one in samples] for name, samples in by_turns(runs, rounds).items()
    }


def beside(
    what: str, ours: Run, theirs: dict[str, Run], bar: float | None, rounds: int = ROUNDS
) -> list[Row]:
    """CPU time per answer: one row for each peer, with the limit on the first. Runs alternate between the servers."""
    samples: dict[str, list[Sample]] = {}

    def measure() -> Row:
        samples.update(by_turns({"gslb": ours, **theirs}, rounds))
        return row(next(iter(theirs)), bar)

    def row(peer: str, bar: float | None) -> Row:
        cpu = {name: [one.cpu_us for one in runs] for name, runs in samples.items()}
        middle = {name: statistics.median(values) for name, values in cpu.items()}
        details = {f"{name} cpu_us": cpu[name] for name in ("gslb", peer)}
        details |= {f"{name} rate": [one.rate for one in samples[name]] for name in ("gslb", peer)}
        details |= {f"{name} busy": [one.busy for one in samples[name]] for name in ("gslb", peer)}
        return Row(what, "µs", middle["gslb"], peer, middle[peer], bar, details=details)

    first = attempt(what, "µs", measure)
    return [first] if first.error else [first, *(row(peer, None) for peer in list(theirs)[1:])]
