"""ip_hash: hashes the client's address as nginx does: three octets of IPv4, all of IPv6.

The hash starts at 89, and is updated with each octet: (hash · 113 + octet) mod 6271. The hash mod Σ
weight selects a server in configured order. If that server is down, tried or full, the same octets
are hashed once more (nginx 1.22, ngx_http_upstream_ip_hash_module.c).

This picks the same server as nginx's `ip_hash` as long as Σ weight is at most NGINX_WEIGHT_MAX.
Beyond that, 6271 hash values are too few for even shares, so the CRC-32 of the same octets is used.

If a server goes down, only its own clients move. If the configuration adds or removes a server, or
changes a weight, nearly all clients move, as with nginx; with consistent_hash, only a few do. A
pick is this hash and a binary search. Building is O(n): about a millisecond for 10,000 servers.
"""

import zlib
from bisect import bisect_right
from dataclasses import dataclass
from functools import lru_cache
from ipaddress import IPv6Address
from itertools import accumulate
from typing import ClassVar

from gslb.balancer.selection.algorithm import ALGORITHMS
from gslb.balancer.selection.hashed import KeyedPicker
from gslb.model import Algorithm, Server

# Up to this total weight each server's share of the 6271 hash values is wrong by at most a sixth.
NGINX_WEIGHT_MAX = 1000
# The size of the cache of IPv6 addresses: 5 MB at most. Parsing one costs 3 µs.
ADDRESSES_MAX = 16_384
_OCTETS = {b"%d" % octet: octet for octet in range(256)}


def octets_of(address: bytes) -> bytes | tuple[int, int, int]:
    """Return the octets to hash, of an address in canonical form. Other text is hashed whole."""
    dotted = address.split(b".")
    if len(dotted) == 4:
        first, second, third, _ = dotted
        try:
            return _OCTETS[first], _OCTETS[second], _OCTETS[third]
        except KeyError:
            pass  # an IPv4-mapped address, or not an address
    return _octets_of_ipv6(address) if b":" in address else address


@lru_cache(ADDRESSES_MAX)
def _octets_of_ipv6(address: bytes) -> bytes:
    try:
        return IPv6Address(address.decode("ascii")).packed
    except ValueError:
        return address


class IpHashPicker(KeyedPicker):
    """Picks a server by nginx's hash of the client's address."""

    __slots__ = ("_range_ends", "_total_weight", "_uses_nginx_hash")

    def _build(self, servers: tuple[Server, ...]) -> None:
        self._range_ends = list(accumulate(server.weight for server in servers))
        self._total_weight = self._range_ends[-1]
        self._uses_nginx_hash = self._total_weight <= NGINX_WEIGHT_MAX

    def _first(self, key: bytes) -> int:
        return self._again(89, key)

    def _again(self, point: int, key: bytes) -> int:
        octets = octets_of(key)
        if not self._uses_nginx_hash:
            return zlib.crc32(bytes(octets), point)
        for octet in octets:
            point = (point * 113 + octet) % 6271
        return point

    def _position(self, point: int) -> int:
        if self._uses_nginx_hash:
            return bisect_right(self._range_ends, point % self._total_weight)
        return bisect_right(self._range_ends, point * self._total_weight >> 32)


@ALGORITHMS.register("ip_hash", "source")
@dataclass(frozen=True, slots=True)
class IpHash(Algorithm):
    """Hashes the client's address, as nginx does. No options."""

    key: ClassVar[str] = "client_ip"

    def build(self, servers: tuple[Server, ...]) -> IpHashPicker:
        return IpHashPicker(servers)
