"""Measures gslb and its peers by turns, and holds the results."""

import statistics
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

Run = Callable[[], float]  # returns a figure, such as the CPU time for each answer in µs


@dataclass(frozen=True, slots=True)
class Options:
    """What the command line asked for."""

    builds: Mapping[str, str]  # the program `gslb` of each checkout, by its name in the results
    peers: tuple[str, ...]  # of the proxy
    scenarios: tuple[str, ...]  # of the proxy
    rounds: int
    work: tuple[str, ...] = ()  # only the kinds of work whose titles have one of these words


@dataclass(frozen=True, slots=True)
class Row:
    """One result: a figure for "gslb", and for each server that it is compared with."""

    what: str
    unit: str
    figures: Mapping[str, float]
    # The result of each round, if the figures are medians.
    samples: Mapping[str, Sequence[float]] = field(default_factory=dict)

    def figure(self, name: str) -> str:
        """A median comes with its range."""
        value = self.figures[name]
        if samples := self.samples.get(name):
            low, high = _two_digits(min(samples)), _two_digits(max(samples))
            return f"{self.median(name)} ({low} to {high})"
        digits = 1 if value < 20 else 0
        return f"{value:,.{digits}f} {self.unit}"

    def median(self, name: str) -> str:
        """With two digits, because a third would be noise."""
        return f"{_two_digits(self.figures[name])} {self.unit}"

    def ratios(self, name: str, peer: str) -> list[float]:
        """The ratio in each round, which cancels out the machine's speed at that time."""
        pairs = zip(self.samples[name], self.samples[peer], strict=True)
        return [ours / theirs for ours, theirs in pairs]

    def ratio(self, peer: str) -> str:
        """gslb's figure as a multiple of the peer's."""
        if not self.samples:
            ratio = self.figures["gslb"] / self.figures[peer]
            return f"{ratio:.2f}" if ratio < 2 else _two_digits(ratio)
        ratios = self.ratios("gslb", peer)
        return f"{statistics.median(ratios):.1f} ({min(ratios):.1f} to {max(ratios):.1f})"

    def __str__(self) -> str:
        lines = [self.what]
        for name, value in self.figures.items():
            line = f"  {name:<24}{self.figure(name):<30} "
            if name != "gslb" and value:
                line += f"gslb: {self.ratio(name)} times"
            lines.append(line.rstrip())
        return "\n".join(lines)


def _two_digits(value: float) -> str:
    rounded = float(f"{value:.2g}")
    return f"{rounded:,.{1 if rounded < 10 else 0}f}"


def say(text: str) -> None:
    """Prints a line of progress."""
    sys.stderr.write(f"bench: {text}\n")


def by_turns(rows: Mapping[str, Mapping[str, Run]], rounds: int, unit: str = "µs") -> Iterator[Row]:
    """The medians of short runs, which are given by row and server.

    A virtual machine's speed changes within seconds. So each round has one run of every server in every row, and the
    next round has the opposite order.
    """
    samples = {what: {name: list[float]() for name in runs} for what, runs in rows.items()}
    order = [(what, name) for what, runs in rows.items() for name in runs]
    for number in range(1, rounds + 1):
        say(f"round {number} of {rounds}")
        for what, name in order:
            samples[what][name].append(rows[what][name]())
        order.reverse()
    for what, by_name in samples.items():
        medians = {name: statistics.median(each) for name, each in by_name.items()}
        yield Row(what, unit, medians, by_name)
