"""The picker of `round_robin`: smooth weighted round robin, in the same order as in nginx.

Weights 5, 1, 1 give the order `a a b a c a a`. For each pick, every server's credit grows by its
weight. The server with the most credit is picked, and the sum of all weights is subtracted from its
credit (nginx commit 52327e0, 2012). Two things make this cheap:

- Servers of equal weight differ only in whether they were picked in this round. So a step compares
  the distinct weights, not all servers.
- The order repeats after Σ(weight / gcd) picks. The first round computes it step by step and stores
  it, so an update is quick.

If the order is too long to store (SMOOTH_STEPS_MAX), earliest deadline first is used, as in Envoy's
EDF scheduler: the first deadline is 0.5 / weight, and a hash breaks ties. The shares are exactly
the same, but a heavy server may be picked several times in a row.
"""

import heapq
import math
import zlib
from collections.abc import Container, Iterator
from dataclasses import dataclass
from operator import attrgetter

from gslb.balancer.selection.algorithm import PICK_TRIES_MAX
from gslb.model import Server

# Limits distinct weights × picks in a round: the steps to compute it. Storing it takes 8 MB.
SMOOTH_STEPS_MAX = 1_000_000
# Steps that an update may use to resume in the middle of a round: about a millisecond.
RESUME_STEPS_MAX = 10_000


@dataclass(slots=True)
class _WeightGroup:
    """The servers of one weight.

    `credit` is that of the members from `next` on. Those before have been picked in this round.
    """

    weight: int
    members: list[int]  # indexes in the pool
    credit: int = 0
    next: int = 0


def _group_by_weight(servers: tuple[Server, ...]) -> list[_WeightGroup]:
    """Group the servers, and divide their weights by the greatest common divisor."""
    weights = list(map(attrgetter("weight"), servers))
    members: dict[int, list[int]] = {weight: [] for weight in dict.fromkeys(weights)}
    if len(members) == 1:
        return [_WeightGroup(1, list(range(len(servers))))]
    for position, weight in enumerate(weights):
        members[weight].append(position)
    divisor = math.gcd(*members)
    return [_WeightGroup(weight // divisor, positions) for weight, positions in members.items()]


class _SmoothOrder:
    """The order of nginx, which the first round computes and stores.

    It starts at `phase`, a fraction of the round from 0 to 1.
    """

    def __init__(
        self, servers: tuple[Server, ...], groups: list[_WeightGroup], phase: float
    ) -> None:
        self._servers = servers
        self._groups = groups
        self._total = sum(group.weight * len(group.members) for group in groups)
        self._order: list[Server] = []
        start = int(phase * self._total + 1e-9) % self._total
        if len(groups) == 1:
            self._order = list(servers)
        else:
            start %= max(1, RESUME_STEPS_MAX // len(groups))
            for _ in range(start):
                self._step()
        self._position = start

    def _step(self) -> Server:
        """Make one pick of nginx's algorithm over the groups. The first server wins a tie."""
        best = self._groups[0]
        for group in self._groups:
            group.credit += group.weight
            if group.credit > best.credit or (
                group.credit == best.credit and group.members[group.next] < best.members[best.next]
            ):
                best = group
        server = self._servers[best.members[best.next]]
        best.next += 1
        if best.next == len(best.members):
            best.next = 0
            best.credit -= self._total
        self._order.append(server)
        return server

    def __iter__(self) -> Iterator[Server]:
        """Yield servers forever. Resuming a generator costs a third of a method call."""
        order = self._order
        yield from self._finish_first_round()
        while True:
            for position, server in enumerate(order, 1):
                self._position = position
                yield server

    def _finish_first_round(self) -> Iterator[Server]:
        """Yield the servers from the starting position on, and compute the order meanwhile."""
        while self._position < self._total:
            if self._position == len(self._order):
                self._step()
            self._position += 1
            yield self._order[self._position - 1]

    @property
    def phase(self) -> float:
        """The part of the round that is over, 0..1."""
        return self._position / self._total


class _DeadlineOrder:
    """Earliest deadline first, for rounds that are too long to store.

    `waits` is the property of that name from before an update.
    """

    def __init__(self, servers: tuple[Server, ...], waits: dict[str, float]) -> None:
        # Each entry has a server's deadline, a hash that breaks ties, its position and the server.
        self._heap = [
            (
                waits.get(server.id, 0.5) / server.weight,
                zlib.crc32(server.id.encode()),
                position,
                server,
            )
            for position, server in enumerate(servers)
        ]
        heapq.heapify(self._heap)

    def __iter__(self) -> Iterator[Server]:
        """Yield servers forever."""
        heap = self._heap
        replace = heapq.heapreplace
        while True:
            deadline, tie, position, server = heap[0]
            replace(heap, (deadline + 1 / server.weight, tie, position, server))
            yield server

    @property
    def waits(self) -> dict[str, float]:
        """The time until each server's deadline, as a fraction of its period, by server id."""
        soonest = self._heap[0][0]
        return {
            server.id: (deadline - soonest) * server.weight for deadline, _, _, server in self._heap
        }


class SmoothRoundRobinPicker:
    """Picks servers in turn by weight. An update keeps the round's phase, or the deadlines."""

    __slots__ = ("_picks", "_round", "_servers")

    def __init__(self, servers: tuple[Server, ...]) -> None:
        self._servers: tuple[Server, ...] = ()
        self._round: _SmoothOrder | _DeadlineOrder | None = None
        self._picks: Iterator[Server] = iter(())
        self.update(servers)

    def pick(self, key: bytes | int | None, now: float, skip: Container[str]) -> Server | None:
        """See Picker. A skipped server loses its turn."""
        tries = PICK_TRIES_MAX
        for server in self._picks:
            if server.id not in skip:
                return server
            tries -= 1
            if not tries:
                break
        return None

    def started(self, server: Server) -> None:
        """Not used: the order does not depend on running requests."""

    def ended(self, server: Server) -> None:
        """Not used: the order does not depend on running requests."""

    def update(self, servers: tuple[Server, ...]) -> None:
        if servers == self._servers:
            return
        self._servers = servers
        if not servers:
            self._picks = iter(())  # `_round` is kept, to resume it when servers return
            return
        old = self._round
        groups = _group_by_weight(servers)
        picks = sum(group.weight * len(group.members) for group in groups)
        if picks * len(groups) <= SMOOTH_STEPS_MAX:
            phase = old.phase if isinstance(old, _SmoothOrder) else 0.0
            self._round = _SmoothOrder(servers, groups, phase)
        else:
            self._round = _DeadlineOrder(
                servers, old.waits if isinstance(old, _DeadlineOrder) else {}
            )
        self._picks = iter(self._round)
