"""Measures how long an algorithm takes to pick a server, through `PoolState` as the proxy does, with active requests.

`pick_us` is the time of the pick alone. `request_us` adds `started` and `ended`, where an algorithm
could hide its work. The clock is read around every pick, and the cost of reading it is subtracted. Of ROUNDS rounds the
fastest counts, of several weightings the slowest. For hash algorithms, every pick has another client's address.
"""

import time
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass

from gslb.balancer.pool import PoolState
from gslb.balancer.selection.algorithm import ALGORITHMS
from gslb.model import Pool, Server
from tests.lab.bench.comparison import Options, Row
from tests.lab.bench.machine import Processes

PICKS = 20_000
ROUNDS = 3
IN_FLIGHT = 256
WEIGHTS = ((1,), (1, 2, 3, 4, 5), tuple(range(1, 998)))


@dataclass(frozen=True, slots=True)
class Cost:
    """Time of one pick, and of a pick with `started` and `ended`, in µs."""

    pick_us: float
    request_us: float


def _keys(algorithm: str, number: int) -> list[bytes | None]:
    """The keys of PICKS requests, as the proxy passes them: a different address for each, or None."""
    if ALGORITHMS.get(algorithm)().key is None:
        return [None] * PICKS
    addresses = (each * 0x9E3779B1 & 0xFFFFFFFF for each in range(number, number + PICKS))
    return [b"%d.%d.%d.%d" % tuple(each.to_bytes(4)) for each in addresses]


def _round(pool: PoolState, running: deque[Server], keys: list[bytes | None]) -> Cost:
    clock = time.perf_counter_ns
    reading = -max(clock() - clock() for _ in range(1000))  # the cheapest pair of readings
    picking = 0
    begin = clock()
    for key in keys:
        before = clock()
        server = pool.pick(key, 0.0)
        picking += clock() - before
        assert server is not None
        pool.started(server)
        running.append(server)
        if len(running) > IN_FLIGHT:
            pool.ended(running.popleft())
    whole = clock() - begin
    return Cost((picking / PICKS - reading) / 1000, (whole / PICKS - 2 * reading) / 1000)


def measure(algorithm: str, count: int, weights: tuple[int, ...]) -> Cost:
    """An algorithm with its default options over `count` servers whose weights repeat `weights`."""
    servers = tuple(
        Server(f"s{n}", f"10.0.{n >> 8}.{n & 255}", 1024, weights[n % len(weights)])
        for n in range(count)
    )
    pool = PoolState(Pool("bench", servers, ALGORITHMS.get(algorithm)()))
    running: deque[Server] = deque()
    rounds = [_round(pool, running, _keys(algorithm, number * PICKS)) for number in range(ROUNDS)]
    return min(rounds, key=lambda cost: cost.request_us)


def slowest(algorithm: str, count: int) -> Cost:
    """The cost with the slowest of the weightings."""
    costs = [measure(algorithm, count, weights) for weights in WEIGHTS]
    return Cost(max(cost.pick_us for cost in costs), max(cost.request_us for cost in costs))


def algorithms() -> list[str]:
    """Every registered algorithm."""
    return list(ALGORITHMS.known())


def rows(_processes: Processes, _options: Options) -> Iterator[Row]:
    for name in algorithms():
        for count in (10, 1_000, 10_000):
            cost = slowest(name, count)
            figures = {"gslb": cost.pick_us, "with started and ended": cost.request_us}
            yield Row(f"{name}, {count:,} servers", "µs", figures)
