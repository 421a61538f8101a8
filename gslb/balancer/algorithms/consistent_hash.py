r"""consistent_hash: the ketama ring of nginx's `hash KEY consistent`, optionally with bounded loads.

A server has 160 points per unit of weight. Each point is the CRC-32 of host \0 port and the
previous point (0 at first) as four little-endian bytes. A key belongs to the first point at or
after its CRC-32. If that server is down, tried, full or over its bound (see
balancer/selection/hashed.py), the next point is used. The points are random, so shares differ from
the weights by up to about 8 %.

If a server is added or removed, only its own keys move. If two servers have the same address, the
points of the second one also depend on its id.

A pick is a binary search. Building the ring costs about 0.5 µs per new point and 0.1 µs per old
one. It is built only when the configured servers or weights change, not when a server goes down.

If 160 · Σ weight exceeds POINTS_MAX, the number of points of every server is halved until it
fits, down to one each. This begins at Σ weight 1,639; below that, the ring is exactly
that of nginx. 10,000 servers of weight 1 get 20 points each (shares within about 22 %), which takes
1.6 MB, 0.1 s to build and 0.03 s to change.

References:
    nginx 1.22, ngx_http_upstream_hash_module.c.
    Karger et al., STOC 1997.
"""

import zlib
from array import array
from bisect import bisect_left
from dataclasses import dataclass

from gslb.balancer.selection.algorithm import ALGORITHMS
from gslb.balancer.selection.hashed import KeyedAlgorithm, KeyedPicker
from gslb.model import Server
from gslb.model.server_address import unix_path

POINTS_PER_WEIGHT = 160
POINTS_MAX = 262_144
# The ring is indexed by the upper 10 bits of its 32-bit points.
SECTORS = 1024
SECTOR_SHIFT = 22
_NUMBER_MASK = (1 << 32) - 1


def points_of(name: bytes, count: int) -> list[int]:
    r"""Return the first `count` points of the server whose `name` is host \0 port."""
    crc32 = zlib.crc32
    base = zlib.crc32(name)
    point = 0
    points = []
    for _ in range(count):
        point = crc32(point.to_bytes(4, "little"), base)
        points.append(point)
    return points


class ConsistentHashPicker(KeyedPicker):
    """Picks the server at the first point of the ring at or after the key's hash."""

    __slots__ = ("_numbers", "_position_of", "_ring", "_sector_starts")

    def __init__(self, servers: tuple[Server, ...], balance_factor: float) -> None:
        self._ring = array("Q")  # point << 32 | number of the server, sorted
        # The number of each server on the ring, by its name and its count of points.
        self._numbers: dict[tuple[bytes, int], int] = {}
        self._position_of: dict[int, int] = {}
        self._sector_starts: list[int] = []  # the index in the ring at which each sector begins
        super().__init__(servers, balance_factor)

    def _build(self, servers: tuple[Server, ...]) -> None:
        """Update the ring. Only the points of new or changed servers are computed."""
        old = self._numbers
        members = self._members(servers)
        number = max(old.values(), default=-1)
        self._numbers = {}
        added: list[int] = []
        for member in members:
            if member in old:
                self._numbers[member] = old[member]
            else:
                number += 1
                self._numbers[member] = number
                added += [point << 32 | number for point in points_of(*member)]
        removed = {number for member, number in old.items() if member not in members}
        if removed:
            ring = [entry for entry in self._ring if entry & _NUMBER_MASK not in removed]
        else:
            ring = list(self._ring)
        ring += added
        ring.sort()  # fast if little was added: Timsort merges sorted runs
        self._ring = array("Q", ring)
        # Index the ring by equal sectors: a binary search within one sector costs half as much.
        self._sector_starts = [
            bisect_left(self._ring, sector << SECTOR_SHIFT + 32) for sector in range(SECTORS + 1)
        ]
        self._position_of = {
            self._numbers[member]: position for position, member in enumerate(members)
        }

    def _members(self, servers: tuple[Server, ...]) -> dict[tuple[bytes, int], None]:
        """Return each server's name and its count of points, in configured order."""
        points = {
            server.id: POINTS_PER_WEIGHT * server.weight // server.scale for server in servers
        }
        total = sum(points.values())
        excess_factor = -(-total // POINTS_MAX)  # rounded up
        halvings = max(0, (excess_factor - 1).bit_length())
        names: dict[bytes, int] = {}
        for server in servers:
            if path := unix_path(server.host):
                name = b"%b\0" % path.encode()
            else:
                host = f"[{server.host}]" if ":" in server.host else server.host
                name = b"%b\0%d" % (host.encode(), server.port)
            if name in names:
                name += b"\0" + server.id.encode()
            names[name] = max(1, points[server.id] >> halvings)
        return dict.fromkeys(names.items())

    def _first(self, key: bytes) -> int:
        point = zlib.crc32(key)
        sector = point >> SECTOR_SHIFT
        return bisect_left(
            self._ring, point << 32, self._sector_starts[sector], self._sector_starts[sector + 1]
        )

    def _position(self, point: int) -> int:
        return self._position_of[self._ring[point % len(self._ring)] & _NUMBER_MASK]

    def _again(self, point: int, key: bytes) -> int:
        return point + 1


@ALGORITHMS.register("consistent_hash", "ring_hash")
@dataclass(frozen=True, slots=True)
class ConsistentHash(KeyedAlgorithm):
    """Consistent hashing on a ring.

    Attributes:
        key: the part of the request that is hashed (see balancer/request_key.py).
        balance_factor: the bound on a server's load; 0 for no bound, as in nginx.
    """

    def build(self, servers: tuple[Server, ...]) -> ConsistentHashPicker:
        return ConsistentHashPicker(servers, self.balance_factor)
