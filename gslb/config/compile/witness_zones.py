"""The zones through which witnesses reach one particular edge. See docs/reference/witnesses.md.

Each edge has two zones of its own below the first configured one, and is their only name server. The
parent's image has the delegations, so they are signed and transferred like any other.
"""

import re
from collections import Counter
from hashlib import blake2b
from ipaddress import ip_address
from typing import NamedTuple

from gslb.config.compile.shared_hosts import name_server_addresses
from gslb.config.schema.cluster import ClusterFile
from gslb.edge.dns.records import parse_record
from gslb.edge.dns.zone_builder import ZoneBuilder
from gslb.model import Record, SharedBytes, Zone
from gslb.model.regions import is_private
from gslb.model.units import split_host_port

WITNESS_TTL_S = 300
_fits_into_label = re.compile(r"[a-z0-9-]{1,50}").fullmatch


class Origins(NamedTuple):
    """The names of an edge's zones.

    Unbound stops asking a name server that has been silent, for up to 15 minutes, and remembers
    that for each zone. So the queries for a dead edge must not spoil the zone for a live one.

    Attributes:
        usual: Is asked while the edge shows signs of life.
        retry: Is asked otherwise.
    """

    usual: str
    retry: str


def witness_origins(cluster: ClusterFile) -> dict[str, Origins]:
    """Return the names of each edge's zones, by edge. There are none without witnesses."""
    parent = next(iter(cluster.zones), None)
    if parent is None or not cluster.probe.witnesses:
        return {}
    # They have no underscore, because that isn't valid in the name of a name server.
    names = {edge: f"{_label_of(edge)}.{parent}" for edge in cluster.edges}
    return {
        edge: Origins(f"gslb-witness-{one}", f"gslb-retry-{one}") for edge, one in names.items()
    }


def _label_of(edge: str) -> str:
    return edge if _fits_into_label(edge) else blake2b(edge.encode(), digest_size=6).hexdigest()


def edge_addresses(cluster: ClusterFile) -> dict[str, tuple[str, ...]]:
    """Return the addresses at which resolvers reach each edge, and no other edge.

    They are its `dns.public_addresses`, or else those of the name server that is named after it, or
    else the public ones on which it listens. An address of several edges is anycast, and left out.
    """
    named: dict[str, list[str]] = {edge: [] for edge in cluster.edges}
    of_name_servers = set()
    for name, address in name_server_addresses(cluster):
        named.get(name, []).append(address)
        of_name_servers.add(address)

    sources = {}
    for edge, section in cluster.edges.items():
        listening = [
            host
            for host, port in map(split_host_port, section.dns.listen)
            if port == 53 and (host in of_name_servers or _is_public(host))
        ]
        sources[edge] = section.dns.public_addresses, named[edge], listening

    owners = Counter(address for lists in sources.values() for address in set().union(*lists))
    addresses = {}
    for edge, lists in sources.items():
        unicast = (sorted({one for one in candidates if owners[one] == 1}) for candidates in lists)
        addresses[edge] = tuple(next(filter(None, unicast), ()))
    return addresses


def _is_public(host: str) -> bool:
    address = ip_address(host)
    return not (address.is_unspecified or address.is_loopback or is_private(host))


def compile_witness_zones(cluster: ClusterFile, edge: str | None) -> tuple[Zone, ...]:
    """Return the zones that only this edge serves, without the answers that come from control."""
    origins = witness_origins(cluster)
    if edge not in origins:
        return ()
    return tuple(_compile_zone(origin, edge_addresses(cluster)[edge]) for origin in origins[edge])


def _compile_zone(origin: str, addresses: tuple[str, ...]) -> Zone:
    builder = ZoneBuilder(origin, {origin: addresses}, WITNESS_TTL_S)
    # Every name must exist: with QNAME minimisation (RFC 9156), a resolver first asks for its
    # address, and gives up after NXDOMAIN.
    builder.add(parse_record(Record(f"*.{origin}", "HINFO", WITNESS_TTL_S, "RFC8482 none"), origin))
    return Zone(origin, origin, SharedBytes(builder.build()), serial=1, ttl_s=WITNESS_TTL_S)
