"""The base of the hashing algorithms: finding a usable server, and bounded loads.

The hash of a key leads to one of the configured servers, usable or not. If that server is down,
tried, full or over its bound, the key leads on to another one. So when a server goes down, only its
own keys move, and they return with it. Other keys move only when the configuration changes. Each
module in `algorithms/` defines which server a key leads to, as a position in the list of configured
servers.

With bounded loads, a server has room while its requests < c · (all requests + 1) · weight / Σ
weight (Mirrokni, Thorup, Zadimoghaddam: Consistent Hashing with Bounded Loads, SODA 2018). This
counts the usable servers, and the requests of all workers of the node.
The bound can be exceeded by up to workers - 1 requests (see `InflightCounters`). With fewer
requests than servers, the bound is one request per server, so two concurrent requests with one key
go to two servers.
"""

from abc import abstractmethod
from bisect import bisect_right
from collections.abc import Container
from dataclasses import dataclass
from itertools import accumulate
from math import inf
from typing import Annotated

from annotated_types import Ge, Le

from gslb.balancer.request_key import parse_key
from gslb.balancer.selection.algorithm import PICK_TRIES_MAX, SharingPicker
from gslb.balancer.selection.inflight import ALL, ALONE, InflightCounters
from gslb.model import Algorithm, Server

BALANCE_FACTOR_MAX = 1000.0
_MASK = (1 << 32) - 1
# 2^32 divided by the golden ratio, whose multiples are spread most evenly (Knuth, TAOCP 3, §6.4).
_GOLDEN = 0x9E3779B9

BalanceFactor = Annotated[float, Ge(0), Le(BALANCE_FACTOR_MAX)]


@dataclass(frozen=True, slots=True)
class KeyedAlgorithm(Algorithm):
    """The options of the hashing algorithms with bounded loads.

    Attributes:
        key: the part of the request that is hashed (see balancer/request_key.py).
        balance_factor: the bound on a server's load; 0 for no bound.
    """

    key: str = "client_ip"
    balance_factor: BalanceFactor = 0.0

    def __post_init__(self) -> None:
        """Raise ValueError for an unknown key, or a factor with which all servers can be full."""
        parse_key(self.key)
        if 0 < self.balance_factor < 1:
            reason = "leaves no room for all requests: write 0 (off), or at least 1"
            raise ValueError(f"balance_factor {self.balance_factor} {reason}")


class KeyedPicker(SharingPicker):
    """A Picker that hashes a key.

    A subclass defines `_build`, `_first`, `_position`, and optionally `_again`.

    Requests without a key are spread evenly by weight: the n-th goes to the fraction n · φ of the
    total weight. If no usable server is found for a key, its hash picks one in the same way.

    Args:
        servers: The usable servers.
        balance_factor: The factor c of the bounded loads; 0 for no bound.
    """

    __slots__ = (
        "_active",
        "_balance_factor",
        "_configured",
        "_cumulative_weights",
        "_running_total",
        "_servers",
        "_turn",
        "_usable",
        "_usable_by_position",
        "_usable_ids",
        "inflight",
    )

    def __init__(self, servers: tuple[Server, ...], balance_factor: float = 0.0) -> None:
        self._balance_factor = balance_factor
        self.inflight = ALONE  # shared with the other workers of the node
        self._active: dict[str, int] = {}  # counted only if loads are bounded
        self._running_total = 0  # requests on the usable servers
        self._turn = 0
        self._configured: tuple[Server, ...] = ()
        self._servers: tuple[Server, ...] = ()
        self._usable_by_position: list[
            Server | None
        ] = []  # by position: the server, None while it is not usable
        self._usable: tuple[Server, ...] = ()
        self._usable_ids: Container[str] = ()
        self._cumulative_weights: list[int] = []  # cumulative weights of the usable servers
        self.update(servers)

    # Defined by an algorithm

    @abstractmethod
    def _build(self, servers: tuple[Server, ...]) -> None:
        """Prepare for a changed list of configured servers. There is at least one."""

    @abstractmethod
    def _first(self, key: bytes) -> int:
        """Return the first point for a key: any number that `_position` and `_again` can use."""

    @abstractmethod
    def _position(self, point: int) -> int:
        """Return the position of the server at a point."""

    def _again(self, point: int, key: bytes) -> int:
        """Return the next point for a key (Knuth and Lewis's generator, TAOCP 2, §3.3.4)."""
        return (point * 1664525 + 1013904223) & _MASK

    # Picking

    def pick(self, key: bytes | int | None, now: float, skip: Container[str]) -> Server | None:
        if not self._usable:
            return None
        if key is None or key == b"":
            return self._pick_in_turn(skip)
        text = key if isinstance(key, bytes) else b"%d" % key
        point = self._first(text)
        server = self._usable_by_position[self._position(point)]
        if (
            server is not None
            and server.id not in skip
            and (not self._balance_factor or self._has_room(server))
        ):
            return server
        return self._pick_fallback(text, point, skip)

    def _pick_fallback(self, key: bytes, point: int, skip: Container[str]) -> Server | None:
        """Find a server with room at the key's next points, then elsewhere, then by the hash."""
        by_position = self._usable_by_position
        found_overloaded = False
        for _ in range(PICK_TRIES_MAX):
            server = by_position[self._position(point)]
            if server is not None and server.id not in skip:
                if not self._balance_factor or self._has_room(server):
                    return server
                found_overloaded = True
            point = self._again(point, key)
        if found_overloaded:
            return self._pick_with_room(skip)
        server = self._pick_by_weight((point * _GOLDEN) & _MASK)
        return server if server.id not in skip else None

    def _pick_with_room(self, skip: Container[str]) -> Server | None:
        """Return the next server in turn that has room, or else the least loaded one seen.

        This is for a key whose servers are all full. At least 1 - 1/c of the weight always has
        room, so PICK_TRIES_MAX tries are almost always enough.
        """
        lowest_load = inf
        best = None
        for _ in range(PICK_TRIES_MAX):
            server = self._pick_in_turn(skip)
            if server is None:
                break
            if self._has_room(server):
                return server
            load = self._running(server.id) / server.weight
            if load < lowest_load:
                lowest_load = load
                best = server
        return best

    def _pick_in_turn(self, skip: Container[str]) -> Server | None:
        """Return the next server that is not in `skip`, in an order that is even by weight."""
        for _ in range(PICK_TRIES_MAX):
            self._turn = (self._turn + _GOLDEN) & _MASK
            server = self._pick_by_weight(self._turn)
            if server.id not in skip:
                return server
        return None

    def _pick_by_weight(self, number: int) -> Server:
        """Map a 32-bit number to a usable server. Each has a range in proportion to its weight."""
        return self._usable[
            bisect_right(self._cumulative_weights, number * self._cumulative_weights[-1] >> 32)
        ]

    def _has_room(self, server: Server) -> bool:
        """Whether one more request is within the bound. An idle server always has room."""
        inflight = self._running_total + self.inflight.others(ALL)
        return (
            self._running(server.id) * self._cumulative_weights[-1]
            < self._balance_factor * (inflight + 1) * server.weight
        )

    def _running(self, server_id: str) -> int:
        """Return the active requests on a server, including those of the other workers."""
        return self._active.get(server_id, 0) + self.inflight.others(server_id)

    # Running requests

    def started(self, server: Server) -> None:
        if self._balance_factor:
            self._count(server.id, 1)

    def ended(self, server: Server) -> None:
        if self._balance_factor:
            self._count(server.id, -1)

    def _count(self, server_id: str, change: int) -> None:
        active = self._active.get(server_id, 0) + change
        if active < 0:
            return  # a surplus call
        if active:
            self._active[server_id] = active
        else:
            del self._active[server_id]
        if server_id in self._usable_ids:
            self._running_total += change
        self._publish_total()

    def _publish_total(self) -> None:
        self.inflight.put(ALL, self._running_total)

    def share_inflight(self, counters: InflightCounters) -> None:
        """See SharingPicker. Overwrites the total of a dead worker."""
        if self._balance_factor:
            self.inflight = counters
            self._publish_total()

    def configure(self, servers: tuple[Server, ...]) -> None:
        """Set all servers that have a weight, in configured order. Call `update` next."""
        self._configured = servers

    def update(self, servers: tuple[Server, ...]) -> None:
        """See Picker. O(n); calls `_build` only if the configured servers have changed."""
        usable = {server.id: server for server in servers}
        configured = {server.id: server for server in self._configured}
        all_servers = (
            *self._configured,
            *(server for server in servers if server.id not in configured),
        )
        if all_servers != self._servers:
            self._servers = all_servers
            if all_servers:
                self._build(all_servers)
        self._usable_by_position = [usable.get(server.id) for server in all_servers]
        self._usable = servers
        self._usable_ids = usable.keys()
        self._cumulative_weights = list(accumulate(server.weight for server in servers))
        self._running_total = sum(
            active for server_id, active in self._active.items() if server_id in usable
        )
