"""Slow start: gradually increases the share of a server that recovers or joins.

The weight grows linearly, as by default in Envoy's slow start mode. This applies after a server was
down or has joined, and after its breaker has closed.

The pool's algorithm doesn't see a server in slow start. An algorithm that compares loads would send
it nearly every request, because it is idle, or none, because its weight is small. Instead,
`PoolState` sends it every n-th request, where n is the sum of all weights divided by its weight. So
its share is the same with every algorithm.
"""

import heapq
from collections.abc import Mapping
from operator import attrgetter

from gslb.balancer.availability import without
from gslb.model import Server, SlowStart

STEPS = 10  # per window
INITIAL_SHARE = 0.1  # of the full weight


class SlowStarts:
    """Schedules the requests for the servers of one pool that are in slow start.

    `start` begins a slow start, and `step` advances it with time. Whenever a weight or the set of
    servers changes, the pool calls `divide`. For each request, it calls `next` to learn whether a
    starting server is due.

    Times are in seconds, on the caller's monotonic clock.

    Attributes:
        factors: For each server that `next` returns, the share of its weight that it has now.
    """

    __slots__ = ("_requests", "_schedule", "_starts", "_steps", "factors")

    def __init__(self) -> None:
        self._starts: dict[str, tuple[float, SlowStart]] = {}
        self._steps: dict[str, int] = {}  # the current step, by server id
        self.factors: dict[str, float] = {}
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

    def divide(self, servers: Mapping[str, Server]) -> Mapping[str, Server]:
        """Separate the servers in slow start, which `next` then returns, from the others.

        If all are in slow start, those that are furthest along count as ready, and the others are
        weighted relative to them.

        Returns:
            The servers for the algorithm, by id.
        """
        remaining = {
            server.id: (due - self._requests) / interval
            for due, _, interval, server in self._schedule
        }
        self._requests = 0
        self._schedule = []
        starting = {name: self._weight_factor(name) for name in self._starts if name in servers}
        highest = max(starting.values(), default=1.0) if len(starting) == len(servers) else 1.0
        self.factors = {name: each / highest for name, each in starting.items() if each < highest}
        if not self.factors:
            return servers

        ready = without(servers, self.factors)
        weights = {name: servers[name].weight * factor for name, factor in self.factors.items()}
        total = sum(map(attrgetter("weight"), ready.values())) + sum(weights.values())
        for position, (name, weight) in enumerate(weights.items()):
            interval = total / weight
            # The default spreads servers that joined together.
            fraction = remaining.get(name, (position + 0.5) / len(weights))
            self._schedule.append((fraction * interval, position, interval, servers[name]))
        heapq.heapify(self._schedule)
        return ready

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
        return max(INITIAL_SHARE, self._steps[server] / STEPS)
