"""rendezvous: picks the server with the highest −weight / ln(hash of key and server).

A pick usually doesn't have to look at all servers.

Up to EXACT_MAX servers, a key belongs to one of 16,384 buckets. When a bucket is first used, all
servers are compared for it (0.4 µs per server). Shares differ from the weights by about 1 % with 10
servers, and by 6 % with 64.

With more servers, there is a binary tree, sorted by the bits of the servers' hashed ids. At each
node, the key chooses a branch by rendezvous hashing, with the total weights of the two branches.
Shares are exactly in proportion to the weights. With 10,000 servers, a pick takes about 2 µs, and
building the tree 40 ms.

References:
    Thaler, Ravishankar (1998).
    Schindelhauer, Schomaker (SPAA 2005), for the weights.
    Wang, Ravishankar: Hash-based virtual hierarchies, Computer Networks 2009, for the tree.
"""

import math
import zlib
from array import array
from dataclasses import dataclass
from hashlib import blake2b
from struct import Struct
from typing import NamedTuple

from gslb.balancer.selection.algorithm import ALGORITHMS
from gslb.balancer.selection.hashed import KeyedAlgorithm, KeyedPicker
from gslb.model import Server

EXACT_MAX = 64
BUCKETS = 16_384
BUCKET_SHIFT = 18  # a bucket's number is the upper bits of a 32-bit hash
ID_BITS = 64
_MASK = (1 << 64) - 1
_unpack_words = Struct("<16I").unpack


def id64(server_id: str) -> int:
    """Return a 64-bit hash of a server's id, which is the same on all nodes."""
    return int.from_bytes(blake2b(server_id.encode(), digest_size=8).digest())


def winner(bucket: int, salts: list[tuple[int, float]]) -> int:
    """Return the index of the server with the lowest −ln(hash) / weight for a bucket.

    `salts` has the hashed id and 1 / weight of each server.
    """
    lowest_cost = math.inf
    best = 0
    spread = bucket * 0x9E3779B97F4A7C15
    for position, (salt, inverse_weight) in enumerate(salts):
        mixed = (salt + spread) & _MASK  # splitmix64 (Steele, Lea, Flood, OOPSLA 2014)
        mixed = ((mixed ^ mixed >> 30) * 0xBF58476D1CE4E5B9) & _MASK
        mixed = ((mixed ^ mixed >> 27) * 0x94D049BB133111EB) & _MASK
        cost = -math.log(((mixed >> 12) + 0.5) / (1 << 52)) * inverse_weight
        if cost < lowest_cost:
            lowest_cost = cost
            best = position
    return best


# A leaf is the position of a server. An inner node is (depth, threshold, left, right): a key goes
# left if its word at this depth is below the threshold. Tuples make a pick half a microsecond
# faster than objects or arrays.
Node = int | tuple[int, int, "Node", "Node"]


class Leaf(NamedTuple):
    """A server from which the tree is built. Leaves are sorted by `id_hash`."""

    id_hash: int
    position: int
    weight: int


def tree_of(leaves: list[Leaf], depth: int = 0) -> tuple[Node, int]:
    """Build the tree of a sorted list of servers. Return its root and its total weight."""
    if len(leaves) == 1:
        return leaves[0].position, leaves[0].weight
    middle = 0
    while depth < ID_BITS:
        middle = _first_leaf_with_bit(leaves, 1 << ID_BITS - 1 - depth)
        if 0 < middle < len(leaves):
            break
        depth += 1
    else:
        middle = len(leaves) // 2  # two equal hashes: any split will do
    left, left_weight = tree_of(leaves[:middle], depth + 1)
    right, right_weight = tree_of(leaves[middle:], depth + 1)
    weight = left_weight + right_weight
    return (depth, (left_weight << 32) // weight, left, right), weight


def find(node: Node, number: int) -> int:
    """Return the position of the server for a key's hash."""
    seed = number.to_bytes(4)
    words = _unpack_words(blake2b(seed).digest())
    while isinstance(node, tuple):
        depth, threshold, left, right = node
        while depth >= len(words):
            words += _unpack_words(blake2b(seed + bytes([len(words)])).digest())
        node = left if words[depth] < threshold else right
    return node


def _first_leaf_with_bit(leaves: list[Leaf], bit: int) -> int:
    """Return the index of the first leaf with `bit` set. Their higher bits must be equal."""
    low = 0
    high = len(leaves)
    while low < high:
        middle = (low + high) // 2
        if leaves[middle].id_hash & bit:
            high = middle
        else:
            low = middle + 1
    return low


class RendezvousPicker(KeyedPicker):
    """Picks the server with the highest score for the key, by buckets or by a tree."""

    __slots__ = ("_buckets", "_root", "_salts")

    def _build(self, servers: tuple[Server, ...]) -> None:
        self._root: Node | None = None
        if len(servers) <= EXACT_MAX:
            self._salts = [(id64(server.id), 1 / server.weight) for server in servers]
            self._buckets = array("b", [-1]) * BUCKETS
        else:
            leaves = sorted(
                Leaf(id64(server.id), position, server.weight)
                for position, server in enumerate(servers)
            )
            self._root, _ = tree_of(leaves)

    def _first(self, key: bytes) -> int:
        return zlib.crc32(key)

    def _position(self, point: int) -> int:
        if self._root is not None:
            return find(self._root, point)
        bucket = point >> BUCKET_SHIFT
        position = self._buckets[bucket]
        if position < 0:
            position = winner(bucket, self._salts)
            self._buckets[bucket] = position
        return position


@ALGORITHMS.register("rendezvous", "hrw")
@dataclass(frozen=True, slots=True)
class Rendezvous(KeyedAlgorithm):
    """Weighted rendezvous hashing.

    Attributes:
        key: the part of the request that is hashed (see balancer/request_key.py).
        balance_factor: the bound on a server's load; 0 for no bound.
    """

    def build(self, servers: tuple[Server, ...]) -> RendezvousPicker:
        return RendezvousPicker(servers, self.balance_factor)
