"""Weighted rendezvous hashing of clients onto regions.

All edges and all versions must compute the same hashes, so that they choose the same region for a
client. That rules out Python's `hash()`, which differs between processes.

References:
    Steele, Lea, Flood: Fast Splittable Pseudorandom Number Generators, OOPSLA 2014 (splitmix64).
    Schindelhauer, Schomaker: Weighted Distributed Hash Tables, SPAA 2005.
"""

import hashlib
import math
from collections.abc import Callable, Sequence
from functools import lru_cache

from gslb.model import Candidate

NAMES_CACHED = 4096  # size of the cache of name64
UNIT_BITS = {4: 24, 6: 48}  # the length of the prefix that is hashed
_MASK = (1 << 64) - 1
_IPV6_UNIT = 1 << 48  # keeps the units of IPv6 and IPv4 distinct


def client_unit(address: int, family: int) -> int:
    """Return the part of a client's address that is hashed: its /24 (IPv4) or /48 (IPv6)."""
    return address >> 8 if family == 4 else _IPV6_UNIT | address >> 80


def unit_address(unit: int) -> tuple[int, int]:
    """Return the first address of a `client_unit`, and its family."""
    if unit < _IPV6_UNIT:
        return unit << 8, 4
    return (unit ^ _IPV6_UNIT) << 80, 6


def is_unit(number: int) -> bool:
    """Whether a number is the `client_unit` of some address."""
    return 0 <= number < 1 << 24 or _IPV6_UNIT <= number < _IPV6_UNIT << 1


def mix64(number: int) -> int:
    """Apply splitmix64: a 64-bit bijection in which each output bit depends on all input bits."""
    number = (number + 0x9E3779B97F4A7C15) & _MASK
    number = ((number ^ number >> 30) * 0xBF58476D1CE4E5B9) & _MASK
    number = ((number ^ number >> 27) * 0x94D049BB133111EB) & _MASK
    return number ^ number >> 31


@lru_cache(maxsize=NAMES_CACHED)
def name64(name: str) -> int:
    """Return a 64-bit hash of a name."""
    return int.from_bytes(hashlib.blake2b(name.encode(), digest_size=8).digest())


def score(unit: int, name: str, weight: float) -> float:
    """Return the rendezvous score of `name` for a client. The highest score wins.

    The score is −weight / ln(h), where h in (0, 1) is a hash of the client and the name, so names
    win in proportion to their weights. A weight of 0 or less has the lowest score.
    """
    if weight <= 0.0:
        return -math.inf
    # 52 bits plus one half: as a double, this is never 0 and never 1.
    share = ((mix64(unit ^ name64(name)) >> 12) + 0.5) * 2.0**-52
    return -weight / math.log(share)


def unit_share(unit: int, name: str, key: int = 0) -> float:
    """Return a hash in [0, 1) of a client and `name` that is independent of `score`.

    The hashes with different 64-bit keys are independent of each other.
    """
    return (mix64(mix64(unit ^ key) ^ name64(name)) >> 11) * 2.0**-53


def rendezvous(
    candidates: Sequence[Candidate], unit: int, weight: Callable[[str], float]
) -> tuple[Candidate, ...]:
    """Rank the candidates for a client.

    Removing a candidate or changing its weight never swaps two others. Candidates of weight 0 come
    last, in their original order.

    Args:
        candidates: The regions to rank.
        unit: The client's `client_unit`.
        weight: Returns the weight for the name of a region.
    """
    return tuple(
        sorted(
            candidates,
            key=lambda candidate: (
                -score(unit, candidate.region.name, weight(candidate.region.name))
            ),
        )
    )
