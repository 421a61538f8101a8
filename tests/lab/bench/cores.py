"""Requests a second by the number of cores, for one region and for two: small bodies over HTTP/1.1.

gslb gets 1, 2, 4 … cores, with one worker for each. The load and the backends get the other cores. If fewer than half
are left, they share all cores with gslb, and the row says so: its rate is then less than what these cores could serve.
"""

from __future__ import annotations

import functools
import os
import statistics
import tempfile
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import load
import peers
from cluster import SERVICE, Cluster, Node
from comparison import ROUNDS, say
from machine import Processes, tree
from table import Row

GOAL = 100_000  # requests a second
CONNECTIONS = 64  # for each worker

Cores = Sequence[int]


def layouts(cores: Cores) -> Iterator[tuple[Cores, Cores]]:
    """The cores of gslb, and those of the load."""
    for count in (1 << power for power in range(len(cores).bit_length())):
        yield cores[:count], cores[count:] if 2 * count <= len(cores) else cores


def listed(cores: Cores) -> str:
    """As taskset reads them."""
    return ",".join(map(str, cores))


def rows(folder: Path, seconds: int) -> Iterator[Row]:
    """For each layout the rate, and how many cores GOAL takes if each request costs what it did there."""
    for ours, others in layouts(sorted(os.sched_getaffinity(0))):
        for regions, name in ((1, "one region"), (2, "two regions")):
            what = f"{name}, {len(ours)} core{'s' * (len(ours) > 1)}{', shared with the load' * (ours[0] in others)}"
            say(what)
            with tempfile.TemporaryDirectory(dir=folder) as own, Processes(Path(own)) as processes:
                rates, used = zip(*_measure(processes, regions, ours, others, seconds), strict=True)
            details = {"rate": list(rates), "cores used": list(used)}
            yield Row(f"{what}: requests", "/s", statistics.median(rates), details=details)
            needed = statistics.median(
                GOAL * busy / rate for rate, busy in zip(rates, used, strict=True)
            )
            yield Row(f"  calculated from its CPU time: {GOAL:,} /s take", "cores", needed)


def _measure(
    processes: Processes, regions: int, ours: Cores, others: Cores, seconds: int
) -> list[tuple[float, float]]:
    """For each round the requests a second, and the cores that all processes of the regions have used."""
    cluster = Cluster(
        processes, processes.folder / "gslb", peers.backends(processes, listed(others))
    )
    parts = [ours[at::regions] or ours for at in range(regions)]
    workers = len(parts[0])
    nodes = [
        cluster.other_region(f"r{at}", core=listed(part), workers=workers)
        for at, part in enumerate(parts)
    ]
    wrk = functools.partial(
        load.wrk, connections=CONNECTIONS * workers, core=listed(others), threads=workers
    )

    def run(node: Node) -> load.Sample:
        return wrk(tree(node.process.pid), f"http://127.0.0.1:{node.http}/", SERVICE, seconds)

    with ThreadPoolExecutor(regions) as pool:
        rounds = [list(pool.map(run, nodes)) for _ in range(ROUNDS)]
    return [
        (sum(one.rate for one in samples), sum(one.busy for one in samples)) for samples in rounds
    ]
