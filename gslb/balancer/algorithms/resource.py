"""resource: weighted round robin, with weights from the load that the servers report.

This is gRPC's weighted round robin (gRFC A58); docs/reference/algorithms.md#resource has the rules. Weights
are relative to the median, and are clamped. With the mean, as in gRFC A58, one wrong report would
move the weights of all servers. If a report has no request rate, the requests that this worker
sends to the server are counted instead. They are only a part of its load, but about the same part
for all servers.

The order is earliest deadline first: a heap, with 1 / weight between two deadlines of a server. A
new weight applies from the server's next turn, so nothing has to be rebuilt. A report counts at
most once in WEIGH_INTERVAL_S, and weights are clamped, so the next turn is never far away.
"""

import heapq
import math
import zlib
from bisect import bisect_left, insort
from collections.abc import Container
from dataclasses import dataclass
from typing import Annotated, ClassVar

from annotated_types import Ge, Le

from gslb.balancer.selection.algorithm import ALGORITHMS, PICK_TRIES_MAX, ReportingPicker
from gslb.health.load_report import LoadReport
from gslb.model import Algorithm, Server

WEIGH_INTERVAL_S = 1.0  # gRFC A58: weight_update_period
BLACKOUT_S = 10.0  # blackout_period: how long a server has to report before its reports count
EXPIRY_S = 180.0  # weight_expiration_period: how long the last report counts
# The limits of a weight, relative to the median.
RATIO_MIN = 1 / 3
RATIO_MAX = 3.0
# In requests per second. Values outside this range can't be compared.
CAPACITY_MIN = 1e-6
CAPACITY_MAX = 1e12
RATE_WINDOW_S = 5.0  # the worker's own count of requests is averaged over this time


class _ServerLoad:
    """The state of a usable server. Times are in seconds, on the picker's clock."""

    __slots__ = (
        "capacity",
        "counted_from",
        "rate",
        "reported",
        "requests",
        "server",
        "since",
        "used",
    )

    def __init__(self, server: Server) -> None:
        self.server = server
        self.capacity = 0.0  # requests per second at full load; 0 before the first report
        self.used = False  # whether `capacity` is in the picker's list of capacities
        self.reported = -math.inf  # time of the last report that counted
        self.since = math.inf  # since when it has reported without a gap of EXPIRY_S
        self.requests = 0  # requests since `counted_from`, for servers that don't report their rate
        self.counted_from = math.inf
        self.rate = 0.0


class ResourcePicker(ReportingPicker):
    """Picks servers in turn, by weights that follow their load reports."""

    __slots__ = ("_capacities", "_heap", "_now", "_options", "_servers", "_states")

    def __init__(self, servers: tuple[Server, ...], options: Resource) -> None:
        self._options = options
        self._now = -math.inf  # time of the last pick or report
        self._servers: tuple[Server, ...] = ()
        self._states: dict[str, _ServerLoad] = {}
        # Each entry has a server's deadline, a hash that breaks ties, its position and its state.
        self._heap: list[tuple[float, int, int, _ServerLoad]] = []
        self._capacities: list[float] = []  # the capacities in use, sorted
        self.update(servers)

    # Requests

    def pick(self, key: bytes | int | None, now: float, skip: Container[str]) -> Server | None:
        """See Picker. A skipped server loses its turn."""
        self._now = now
        heap = self._heap
        if not heap:
            return None
        for _ in range(PICK_TRIES_MAX):
            deadline, tie, position, state = heap[0]
            heapq.heapreplace(
                heap, (deadline + 1.0 / self._weight(state, now), tie, position, state)
            )
            if state.server.id not in skip:
                return state.server
        return None

    def _weight(self, state: _ServerLoad, now: float) -> float:
        """Return the configured weight, scaled by the server's capacity relative to the median."""
        if state.used and now - state.reported > EXPIRY_S:
            self._discard_capacity(state)
        weight = state.server.weight
        capacities = self._capacities
        if not state.used or len(capacities) < 2:
            return weight
        # Take the lower of two middle values, as one of them may be wrong.
        median = capacities[(len(capacities) - 1) // 2]
        return weight * min(max(state.capacity / median, RATIO_MIN), RATIO_MAX)

    def started(self, server: Server) -> None:
        state = self._states.get(server.id)
        if state is not None:
            if state.counted_from == math.inf:
                state.counted_from = self._now
            state.requests += 1

    def ended(self, server: Server) -> None:
        """Not used: the order does not depend on running requests."""

    # Reports

    def report(self, server_id: str, load: LoadReport, now: float) -> None:
        """Record a server's load report. An unknown server is ignored."""
        state = self._states.get(server_id)
        if state is None or now - state.reported < WEIGH_INTERVAL_S:
            return
        self._now = now
        capacity = self._capacity(state, load, now)
        if capacity is None:
            return
        if now - state.reported > EXPIRY_S:
            state.since = now
            if state.used:
                self._discard_capacity(state)
        state.reported = now
        if state.used:
            self._discard_capacity(state)
        state.capacity = capacity
        if now - state.since >= BLACKOUT_S:
            state.used = True
            insort(self._capacities, capacity)

    def _capacity(self, state: _ServerLoad, load: LoadReport, now: float) -> float | None:
        """Estimate the requests per second at full load; None if the report is insufficient."""
        utilisation = load.utilisation(self._options.memory_factor)
        rate = load.rate or self._own_rate(state, now)
        if not utilisation or not rate:
            return None
        if load.rate:
            utilisation += (load.errors or 0.0) / rate
        return min(max(rate / utilisation, CAPACITY_MIN), CAPACITY_MAX)

    def _own_rate(self, state: _ServerLoad, now: float) -> float:
        """Return this worker's requests per second to the server; 0 until it is measured."""
        elapsed = now - state.counted_from
        # Health checks may report far more often than requests or TCP connections begin. If the
        # rate decayed in between, each server would have the lowest weight when its turn comes.
        if elapsed >= WEIGH_INTERVAL_S and state.requests:
            current_rate = state.requests / elapsed
            share = min(1.0, elapsed / RATE_WINDOW_S) if state.rate else 1.0
            state.rate += (current_rate - state.rate) * share
            state.requests = 0
            state.counted_from = now
        return state.rate

    def _discard_capacity(self, state: _ServerLoad) -> None:
        del self._capacities[bisect_left(self._capacities, state.capacity)]
        state.used = False

    # Updates

    def update(self, servers: tuple[Server, ...]) -> None:
        """See Picker. A server that leaves is forgotten: its load may differ when it returns."""
        if servers == self._servers:
            return
        self._servers = servers
        # Each server keeps the fraction of its period that it still has to wait.
        soonest = self._heap[0][0] if self._heap else 0.0
        waits = {
            state.server.id: (deadline - soonest) * state.server.weight
            for deadline, _, _, state in self._heap
        }
        old_states = self._states
        self._states = {
            server.id: old_states.get(server.id) or _ServerLoad(server) for server in servers
        }
        self._capacities = sorted(state.capacity for state in self._states.values() if state.used)
        self._heap = []
        for position, server in enumerate(servers):
            state = self._states[server.id]
            state.server = server
            deadline = waits.get(server.id, 0.5) / server.weight
            self._heap.append((deadline, zlib.crc32(server.id.encode()), position, state))
        heapq.heapify(self._heap)


@ALGORITHMS.register("resource", "resource_based")
@dataclass(frozen=True, slots=True)
class Resource(Algorithm):
    """Weighted round robin by the CPU, the memory or the own measure of load that servers report.

    Attributes:
        memory_factor: factor for memory in use; the greater of CPU and memory counts.
    """

    reports: ClassVar[bool] = True

    memory_factor: Annotated[float, Ge(0.0), Le(2.0)] = 0.5

    def build(self, servers: tuple[Server, ...]) -> ResourcePicker:
        return ResourcePicker(servers, self)
