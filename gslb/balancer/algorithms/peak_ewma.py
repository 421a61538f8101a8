"""peak_ewma: picks the better of two random servers, by response time and active requests.

The load of a server is its response time × (active requests / weight + 1).
docs/reference/algorithms.md#peak_ewma has the rules, which are those of PeakEwma in Twitter's Finagle. The
weight is relative to the mean of the pool: the candidates are already drawn by weight, so the
weights of idle servers must not count a second time.

Three rules avoid known bugs of other implementations:

- A server that has active requests but no sample costs PENALTY_S. Otherwise it would get all
  requests until its first response.
- A cost decays only while no request is active. Otherwise a server that hangs would look better and
  better.
- A server without a request for two decay periods gets one, whatever its cost, and its cost is
  forgotten until the response. If a few requests prevent this, a peak is still forgotten after two
  periods. So one slow response, such as the first one on a new connection, can't take a good server
  out of use.
"""

import math
from collections.abc import Container
from dataclasses import dataclass
from statistics import median

from gslb.balancer.selection.algorithm import ALGORITHMS, ObservingPicker, SharingPicker
from gslb.balancer.selection.inflight import ALONE, InflightCounters
from gslb.balancer.selection.weighted_sampler import WeightedSampler
from gslb.model import Algorithm, Server

CHOICES = 2
# The first candidate wins unless its load is more than this many times that of the second.
SIMILAR = 1.25
DRAWS_MAX = 8  # draws per pick: a server may be drawn twice, or be in `skip`
DECAY_S = 10.0  # the time constant of the average, as in Finagle
STALE_S = 2 * DECAY_S  # after this time, an unused server gets a request, and a peak is forgotten
PENALTY_S = 1.0  # the minimum cost of a failed try, and the cost of a server without a sample


class _ServerState:
    """The state of a usable server. Times are in seconds, on the picker's clock."""

    __slots__ = (
        "cost",
        "peaked_at",
        "picked_at",
        "sampled_at",
        "server",
        "weight_factor",
    )

    def __init__(self, server: Server, cost: float | None) -> None:
        self.server = server
        self.weight_factor = 1.0  # the mean weight of the pool / that of the server
        self.cost = cost  # seconds; None without a sample
        self.picked_at = -math.inf
        self.sampled_at = -math.inf
        self.peaked_at = -math.inf  # when a sample last replaced `cost`, which decays from then on


class PeakEwmaPicker(SharingPicker, ObservingPicker):
    """Picks the less loaded of two servers that are drawn by weight."""

    __slots__ = (
        "_inflight",
        "_now",
        "_order",
        "_pending",
        "_sampler",
        "_servers",
        "_states",
    )

    def __init__(self, servers: tuple[Server, ...]) -> None:
        self._inflight = ALONE
        self._now = -math.inf  # time of the last pick
        self._pending: dict[str, int] = {}  # running requests of all servers, usable or not
        self._states: dict[str, _ServerState] = {}
        self._order: list[_ServerState] = []
        self._servers: tuple[Server, ...] = ()
        self._sampler = WeightedSampler()
        self.update(servers)

    # Requests

    def pick(self, key: bytes | int | None, now: float, skip: Container[str]) -> Server | None:
        order = self._order
        sampler = self._sampler
        if not order:
            return None
        if not sampler.seeded:
            sampler.seed((state.server for state in order), now)
        self._now = now
        best: _ServerState | None = None
        lowest_load = 0.0
        choices_left = min(CHOICES, len(order))
        for _ in range(DRAWS_MAX):
            state = order[sampler.sample()]
            if state is best or state.server.id in skip:
                continue
            load = self._load(state, now)
            if best is None or load * SIMILAR < lowest_load:
                best = state
                lowest_load = load
            choices_left -= 1
            if not choices_left:
                break
        return best.server if best is not None else None

    def _load(self, state: _ServerState, now: float) -> float:
        """Return the cost of one more request to the server, or 0 if it needs a new sample."""
        if now - state.picked_at > STALE_S:
            return 0.0
        pending = self._pending.get(state.server.id, 0)
        cost = state.cost
        if cost is None:
            cost = PENALTY_S if pending else 0.0
        elif not pending:
            cost *= math.exp((state.sampled_at - now) / DECAY_S)
        pending += self._inflight.others(state.server.id)
        return cost * (pending * state.weight_factor + 1.0)

    def share_inflight(self, counters: InflightCounters) -> None:
        """See SharingPicker."""
        self._inflight = counters

    def started(self, server: Server) -> None:
        server_id = server.id
        self._pending[server_id] = self._pending.get(server_id, 0) + 1
        state = self._states.get(server_id)
        if state is not None:
            if self._now - state.picked_at > STALE_S:
                state.cost = None
            state.picked_at = self._now

    def ended(self, server: Server) -> None:
        server_id = server.id
        pending = self._pending.get(server_id, 0) - 1
        if pending > 0:
            self._pending[server_id] = pending
        elif pending == 0:
            del self._pending[server_id]

    def observe(self, server_id: str, seconds: float, ok: bool, now: float) -> None:
        """Record the duration of a try. Not called if the client gave up; `ended` always is.

        Args:
            server_id: The server of the try.
            seconds: From sending the request to the end of its response, or to the failure.
            ok: The response was complete, with any status. False after a failed connect, a reset, a
                timeout, or a response that is not HTTP.
            now: The time in seconds.
        """
        state = self._states.get(server_id)
        if state is None:
            return
        sample = seconds if ok else max(seconds, PENALTY_S)
        if state.cost is None or sample >= state.cost or now - state.peaked_at > STALE_S:
            state.cost = sample
            state.peaked_at = now
        else:
            share = math.exp((state.sampled_at - now) / DECAY_S)
            state.cost = state.cost * share + sample * (1.0 - share)
        state.sampled_at = now

    # Updates

    def update(self, servers: tuple[Server, ...]) -> None:
        """See Picker. A server that leaves keeps only its count of active requests."""
        if servers == self._servers:
            return
        self._servers = servers
        old_states = self._states
        costs = [state.cost for state in old_states.values() if state.cost is not None]
        median_cost = median(costs) if costs else None
        self._states = {}
        self._order = []
        mean_weight = sum(server.weight for server in servers) / max(1, len(servers))
        for server in servers:
            state = old_states.get(server.id)
            if state is None:
                state = _ServerState(server, median_cost)
                if median_cost is not None:
                    state.picked_at = self._now
                    state.sampled_at = self._now
                    state.peaked_at = self._now
            state.server = server
            state.weight_factor = mean_weight / server.weight
            self._states[server.id] = state
            self._order.append(state)
        self._sampler.set_weights([server.weight for server in servers])


@ALGORITHMS.register("peak_ewma", "ewma")
@dataclass(frozen=True, slots=True)
class PeakEwma(Algorithm):
    """Of two random servers, the one with the lower response time × (requests / weight + 1)."""

    def build(self, servers: tuple[Server, ...]) -> PeakEwmaPicker:
        return PeakEwmaPicker(servers)
