"""maglev: looks up the hash of a key in a table that the servers have filled in turn.

docs/reference/algorithms.md#maglev says when to use it. Each server takes rows in its own order, the k-th at
the time k / weight. So every server has a row, and at most one more than its share. If there are
more servers than rows, the last ones get none. The table is filled only when the configured servers
or weights change, which takes about 50 ms for any number of servers.

References:
    Eisenbud et al., Maglev (NSDI 2016), §3.4.
    Envoy's maglev_lb, for the weights.
"""

import zlib
from array import array
from collections.abc import Iterable
from dataclasses import dataclass
from hashlib import blake2b
from itertools import cycle, islice
from math import isqrt
from typing import Annotated

from annotated_types import Ge, Le

from gslb.balancer.selection.algorithm import ALGORITHMS
from gslb.balancer.selection.hashed import KeyedAlgorithm, KeyedPicker
from gslb.model import Server

TABLE_SIZE_MAX = 655_373  # the paper's large table: half a second to fill
SEARCHED_MAX = 200  # this many last rows are assigned by comparing all free rows


def turns_of(weights: list[int], size: int) -> Iterable[int]:
    """Return the order in which servers take rows, for at least `size` rows.

    A server's k-th turn comes at the time k / weight.
    """
    if min(weights) == max(weights):
        return cycle(range(len(weights)))
    end = size / sum(weights)
    times: list[float] = []
    owners: list[int] = []
    for owner, weight in enumerate(weights):
        taken = int(weight * end) + 1
        times += [turn / weight for turn in range(taken)]
        owners += [owner] * taken
    return [owners[turn] for turn in sorted(range(len(times)), key=times.__getitem__)]


def fill(orders: list[tuple[int, int]], turns: Iterable[int], size: int) -> array[int]:
    """Fill the table: in its turn, a server takes the next free row in its own order.

    Args:
        orders: The first row and the step of each server.
        turns: The index of the server for each turn.
        size: The number of rows. It is a prime, so each order visits all rows.

    Returns:
        The index of the server for each row.
    """
    table = [-1] * size
    rows = [first for first, _ in orders]
    steps = [step for _, step in orders]
    turn = iter(turns)
    for owner in islice(turn, max(0, size - SEARCHED_MAX)):
        row = rows[owner]
        step = steps[owner]
        while table[row] >= 0:
            row += step
            if row >= size:
                row -= size
        table[row] = owner
        rows[owner] = row
    # Few rows are free now, so stepping would take long. Instead, compute after how many steps each
    # free row is reached.
    free = [row for row, owner in enumerate(table) if owner < 0]
    for owner in islice(turn, len(free)):
        begin = rows[owner]
        inverse = pow(steps[owner], -1, size)
        distances = [(row - begin) * inverse % size for row in free]
        row = free.pop(distances.index(min(distances)))
        table[row] = owner
        rows[owner] = row
    return array("I", table)


class MaglevPicker(KeyedPicker):
    """Picks the server in the row of the key's hash."""

    __slots__ = ("_orders", "_size", "_table")

    def __init__(self, servers: tuple[Server, ...], table_size: int, balance_factor: float) -> None:
        self._size = table_size
        self._orders: dict[str, tuple[int, int]] = {}
        super().__init__(servers, balance_factor)

    def _build(self, servers: tuple[Server, ...]) -> None:
        # Sort by id, so that all nodes fill the same table, whatever the configured order.
        positions_by_id = sorted(range(len(servers)), key=lambda position: servers[position].id)
        old = self._orders
        self._orders = {
            server.id: old.get(server.id) or self._order_of(server.id) for server in servers
        }
        orders = [self._orders[servers[position].id] for position in positions_by_id]
        weights = [servers[position].weight for position in positions_by_id]
        table = fill(orders, turns_of(weights, self._size), self._size)
        self._table = array("I", map(positions_by_id.__getitem__, table))

    def _order_of(self, server_id: str) -> tuple[int, int]:
        """Return the first row and the step of a server."""
        digest = blake2b(server_id.encode(), digest_size=16).digest()
        first_row = int.from_bytes(digest[:8]) % self._size
        step = int.from_bytes(digest[8:]) % (self._size - 1) + 1
        return first_row, step

    def _first(self, key: bytes) -> int:
        return zlib.crc32(key)

    def _position(self, point: int) -> int:
        return self._table[point % self._size]


@ALGORITHMS.register("maglev")
@dataclass(frozen=True, slots=True)
class Maglev(KeyedAlgorithm):
    """Maglev hashing.

    Attributes:
        key: the part of the request that is hashed (see balancer/request_key.py).
        balance_factor: the bound on a server's load; 0 for no bound.
        table_size: the number of rows, a prime.
    """

    table_size: Annotated[int, Ge(3), Le(TABLE_SIZE_MAX)] = 65_537

    def __post_init__(self) -> None:
        KeyedAlgorithm.__post_init__(self)
        size = self.table_size
        if any(size % divisor == 0 for divisor in range(2, isqrt(size) + 1)):
            raise ValueError(f"table_size {size} is not a prime: write 65537, or 2039, 251, 655373")

    def build(self, servers: tuple[Server, ...]) -> MaglevPicker:
        return MaglevPicker(servers, self.table_size, self.balance_factor)
