"""The networks that the configuration names.

Policies have rules for networks (`networks_named`), regions have separate addresses for internal
networks, and `geo.corrections` has the true locations of networks.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from functools import lru_cache
from ipaddress import IPv4Address, IPv6Address

from gslb.model import ClientNetwork, Location, Service
from gslb.steering.engine import policies
from gslb.steering.geo.prefixes import ClassTable, Network, build

TABLES_CACHED = 4  # a new Plan with the same networks reuses the table


class NamedNetworks:
    """Finds out which of the networks that the configuration names contain a client.

    Look the client up in `table`, and pass the resulting view to `describe`.

    Args:
        services: The services whose policies and regions may name networks.
        corrections: The corrected locations, by network.

    Attributes:
        cidrs: All named networks, in CIDR notation.
    """

    def __init__(self, services: Iterable[Service], corrections: Mapping[str, Location]) -> None:
        self._corrections = corrections
        named = set(corrections)
        for service in services:
            for policy in policies(service):
                if hasattr(policy, "networks_named"):
                    named.update(policy.networks_named())
            for region in service.regions:
                if region.internal is not None:
                    named.update(region.internal.networks)
        self.cidrs = frozenset(named)

    @property
    def table(self) -> ClassTable | None:
        """A table whose views are `ClientNetwork.cidrs`, built on first use; None if empty."""
        return _build_table(self.cidrs) if self.cidrs else None

    def describe(self, network: ClientNetwork, cidrs: tuple[str, ...]) -> ClientNetwork:
        """Return `network` for its clients that are in `cidrs`, with any corrected location."""
        corrected = (self._corrections[cidr] for cidr in cidrs if cidr in self._corrections)
        return replace(network, location=next(corrected, network.location), cidrs=cidrs)


@lru_cache(maxsize=TABLES_CACHED)
def _build_table(named: frozenset[str]) -> ClassTable:
    return build(_intervals(named), lambda cidrs: cidrs or ())


def _intervals(named: Iterable[str]) -> Iterator[Network]:
    """Divide all addresses into intervals, each with its networks, the most specific first."""
    networks = [cidr.partition("/") for cidr in named]  # in canonical form
    for family, bits, address_type in ((4, 32, IPv4Address), (6, 128, IPv6Address)):
        by_prefix: dict[tuple[int, int], str] = {}  # by the prefix as a number, and its length
        starts = {0, 1 << bits}
        for address, slash, text in networks:
            if (":" in address) == (family == 6):
                first = int(address_type(address))
                length = int(text)
                by_prefix[first >> bits - length, length] = address + slash + text
                starts |= {first, first + (1 << bits - length)}
        lengths = sorted({length for _, length in by_prefix}, reverse=True)
        for start in sorted(starts)[:-1]:
            cidrs = [by_prefix.get((start >> bits - length, length)) for length in lengths]
            yield family, start, 0, tuple(filter(None, cidrs)) or None
