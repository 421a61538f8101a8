"""Measures gslb and its peers by turns, and holds the results."""

from __future__ import annotations

import statistics
import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass

Run = Callable[[], float]  # returns the CPU time for each answer, in µs


@dataclass(frozen=True, slots=True)
class Options:
    """What the command line asked for."""

    builds: Mapping[str, str]  # the program `gslb` of each checkout, by its name in the results
    peers: tuple[str, ...]  # of the proxy
    rounds: int


@dataclass(frozen=True, slots=True)
class Row:
    """One result: a figure for "gslb", and for each server that it is compared with."""

    what: str
    unit: str
    figures: Mapping[str, float]

    def figure(self, name: str) -> str:
        value = self.figures[name]
        digits = 1 if value < 20 else 0
        return f"{value:,.{digits}f} {self.unit}"

    def ratio(self, name: str) -> float:
        return self.figures["gslb"] / self.figures[name]

    def __str__(self) -> str:
        lines = [self.what]
        for name, value in self.figures.items():
            line = f"  {name:<22}{self.figure(name):>12}"
            if name != "gslb" and value:
                line += f"   gslb: {self.ratio(name):.2f} times"
            lines.append(line)
        return "\n".join(lines)


def say(text: str) -> None:
    """Prints a line of progress."""
    sys.stderr.write(f"bench: {text}\n")


def by_turns(what: str, runs: Mapping[str, Run], rounds: int) -> Row:
    """The mean of short rounds in alternating order, because a virtual machine's speed changes within seconds."""
    samples: dict[str, list[float]] = {name: [] for name in runs}
    order = list(runs)
    for _ in range(rounds):
        for name in order:
            samples[name].append(runs[name]())
        order.reverse()
    return Row(what, "µs", {name: statistics.mean(each) for name, each in samples.items()})
