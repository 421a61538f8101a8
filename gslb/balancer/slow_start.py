"""Slow start: gradually increases the share of a server that recovers or joins.

The weight grows linearly, as by default in Envoy's slow start mode. This applies after a server was
down or has joined, and after its breaker has closed.

The pool's algorithm doesn't see a server in slow start. An algorithm that compares loads would send
it nearly every request, because it is idle, or none, because its weight is small. Instead,
`PoolState` sends it every n-th request, where n is the sum of all weights divided by its weight. So
its share is the same with every algorithm.
"""

from __future__ import annotations

import heapq
from dataclasses import replace

from gslb.model import Server, SlowStart

STEPS = 10  # per window
INITIAL_SHARE = 0.1  # of the full weight
WEIGHT_SCALE = 100  # weights are integers, so all are multiplied by this during a slow start


class SlowStarts:
    """Schedules the requests for the servers of one pool that are in slow start.

    `start` begins a slow start, and `step` advances it with time. Whenever a weight or the set of
    servers changes, the pool calls `divide`. For each request, it calls `next` to learn whether a
    starting server is due.

    Times are in seconds, on the caller's monotonic clock.
    """

    __slots__ = ("_requests", "_schedule", "_starts", "_steps")

    def __init__(self) -> None:
        self._starts: dict[str, tuple[float, SlowStart]] = {}
        self._steps: dict[str, int] = {}  # the current step, by server id
        self._requests = 0  # requests of the pool since the last `divide`
        # A heap of (number of its next request, position, interval in requests, server).
        self._schedule: list[tuple[float, int, float, Server]] = []

    def __bool__(self) -> bool:
        return bool(self._starts)

    def start(self, server: str, shape: SlowStart, now: float) -> None:
        """Begin a slow start for the server with this id."""
        self._starts[server] = now, shape
        self._steps[server] = 0

    def step(self, now: float) -> bool:
        """Advance to the step for `now`. Return whether any weight changes."""
        changed = False
        for server, (began, shape) in tuple(self._starts.items()):
            step = int((now - began) / shape.window_s * STEPS + 1e-9)
            if step >= STEPS:
                del self._starts[server], self._steps[server]
                changed = True
            elif step != self._steps[server]:
                self._steps[server] = step
                changed = True
        return changed

    def divide(self, servers: tuple[Server, ...]) -> tuple[tuple[Server, ...], tuple[Server, ...]]:
        """Separate the servers in slow start, which `next` then returns, from the others.

        If all are in slow start, those that are furthest along count as ready, and the others are
        weighted relative to them.

        Returns:
            The servers for the algorithm, and all servers with their weights in this step.
        """
        remaining = {
            server.id: (due - self._requests) / interval
            for due, _, interval, server in self._schedule
        }
        self._requests = 0
        self._schedule = []
        factors = [self._weight_factor(server.id) for server in servers]
        highest = max(factors, default=1.0)
        if all(factor == highest for factor in factors):
            return servers, servers
        weights = [
            max(1, round(server.weight * WEIGHT_SCALE * factor / highest))
            for server, factor in zip(servers, factors, strict=True)
        ]
        weighted = tuple(
            replace(server, weight=weight) for server, weight in zip(servers, weights, strict=True)
        )
        total = sum(weights)
        for position, (server, factor) in enumerate(zip(servers, factors, strict=True)):
            if factor < highest:
                interval = total / weights[position]
                # The default spreads servers that joined together.
                fraction = remaining.get(server.id, (position + 0.5) / len(servers))
                self._schedule.append((fraction * interval, position, interval, server))
        heapq.heapify(self._schedule)
        ready = tuple(
            server for server, factor in zip(servers, factors, strict=True) if factor == highest
        )
        return ready, weighted

    def next(self) -> Server | None:
        """Return the server in slow start for the next request, or None if the algorithm picks."""
        self._requests += 1
        if not self._schedule or self._schedule[0][0] > self._requests:
            return None
        due, position, interval, server = self._schedule[0]
        heapq.heapreplace(self._schedule, (due + interval, position, interval, server))
        return server

    def _weight_factor(self, server: str) -> float:
        """Return the share of its full weight that a server has in the current step."""
        if server not in self._starts:
            return 1.0
        return max(INITIAL_SHARE, self._steps[server] / STEPS)
