"""Works out which edges and regions run on the same host, for the vote in health/regions/quorum.py.

No setting says so, and a host behind NAT doesn't know its public address. But two nodes are on one
host if the configuration gives them the same key in `node_keys`, or the same address. An edge has
the addresses on which it listens, and those of the name server that is named after it.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from ipaddress import ip_address

from gslb.config.schema.cluster import ClusterFile
from gslb.config.schema.config import Config
from gslb.model.listeners import Listener
from gslb.model.regions import UNKNOWN_HOST, OwnHost, family_of, is_private
from gslb.model.units import split_host_port

_NUMBERED_NAME_SERVER = re.compile(r"^ns(\d+)$")  # for `gslb init`, ns1 is edge-1


def shared_hosts(config: Config) -> dict[str, frozenset[str]]:
    """Return the edges and other regions on the hosts of each region, if there are any."""
    owners: dict[str, set[str]] = defaultdict(set)  # by key or address
    for name, keys in config.node_keys.items():
        for key in keys:
            owners[key].add(name)
    for name, address in _host_addresses(config):
        owners[address].add(name)

    shared: dict[str, frozenset[str]] = {}
    regions = config.balancers.keys()
    for names in owners.values():
        for region in regions & names:
            if others := names - {region}:
                shared[region] = shared.get(region, frozenset()) | others
    return shared


def regions_by_address(config: Config) -> dict[str, set[str]]:
    """Return the regions on whose hosts each address of an edge or a region is, as far as known."""
    regions_of: dict[str, set[str]] = defaultdict(set)  # by edge
    for region, names in shared_hosts(config).items():
        for name in names:
            regions_of[name].add(region)
    owners: dict[str, set[str]] = defaultdict(set)
    for name, address in _host_addresses(config):
        owners[address].add(name)
    # An address that edges in several regions have is anycast, and depends on none of them.
    return {
        address: names & config.regions.keys()
        or set.intersection(*(regions_of[name] for name in names))
        for address, names in owners.items()
    }


def own_host(config: Config, node: str | None, listeners: Iterable[Listener]) -> OwnHost:
    """Describe the host of an edge or a region. Of several addresses, any may be another host's."""
    addresses = {
        address
        for name, address in _host_addresses(config)
        if name == node and family_of(address) == 4 and not is_private(address)
    }
    if len(addresses) != 1:
        return UNKNOWN_HOST
    ports = (listener.address.rpartition(":")[2] for listener in listeners)
    return OwnHost(addresses.pop(), frozenset(int(port) for port in ports if port.isdigit()))


def _host_addresses(config: Config) -> Iterator[tuple[str, str]]:
    """Like `_addresses`, but without those that every host has."""
    for name, text in _addresses(config):
        address = ip_address(text)
        if not (address.is_unspecified or address.is_loopback):
            yield name, text


def _addresses(config: Config) -> Iterator[tuple[str, str]]:
    """Yield the name of an edge or a region with each of its addresses."""
    for name, region in config.regions.items():
        for address in region.addresses:
            yield name, address
    for name, edge in config.edges.items():
        for listen in edge.dns.listen:
            yield name, split_host_port(listen)[0]
    yield from name_server_addresses(config)


def name_server_addresses(cluster: ClusterFile) -> Iterator[tuple[str, str]]:
    """Yield each address of a name server, with the edge after which that server may be named."""
    for zone in cluster.zones.values():
        for name_server, addresses in zone.nameservers.items():
            label = name_server.partition(".")[0]
            name = label if label in cluster.edges else _NUMBERED_NAME_SERVER.sub(r"edge-\1", label)
            for address in addresses:
                yield name, address
