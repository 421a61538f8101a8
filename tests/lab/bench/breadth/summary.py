"""Sums up all kinds of work: the geometric mean of the ratios, and the worst rows."""

from collections.abc import Iterable, Sequence
from statistics import geometric_mean, median

from tests.lab.bench.comparison import Row

PEERS = ("nginx", "HAProxy", "Caddy", "Knot")
HIGH_RATIO = 3


def to_cheapest(row: Row, build: str = "gslb") -> float:
    """The CPU time of gslb as a multiple of that of the cheapest peer in this row."""
    cheapest = min((peer for peer in PEERS if peer in row.figures), key=row.figures.__getitem__)
    return median(row.ratios(build, cheapest))


def with_peers(rows: Iterable[Row]) -> list[Row]:
    """The rows that have a peer, the worst first."""
    compared = (row for row in rows if row.figures.keys() & PEERS)
    return sorted(compared, key=to_cheapest, reverse=True)


def means(rows: Sequence[Row], build: str = "gslb") -> dict[str, tuple[float, int]]:
    """The mean ratio to the cheapest peer and to each one, with the number of rows that it has."""
    ratios = {"the cheapest peer": [to_cheapest(row, build) for row in rows]}
    for peer in PEERS:
        ratios[peer] = [median(row.ratios(build, peer)) for row in rows if peer in row.figures]
    return {peer: (geometric_mean(each), len(each)) for peer, each in ratios.items() if each}


def describe(rows: Sequence[Row], build: str) -> str:
    """Two lines for the end of a run. `rows` have peers."""
    each = ", ".join(f"{mean:.2f} times {peer}" for peer, (mean, _) in means(rows, build).items())
    ratios = {row.what: to_cheapest(row, build) for row in rows}
    worst = max(ratios, key=ratios.__getitem__)
    high = sum(ratio > HIGH_RATIO for ratio in ratios.values())
    return (
        f"{build}, the geometric mean of {len(rows)} kinds of work: {each}\n"
        f"  {high} cost over {HIGH_RATIO} times the cheapest peer; the worst is {ratios[worst]:.1f}: {worst}"
    )
