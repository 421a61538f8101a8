"""Keeps the admin APIs of all nodes, and a node's own listeners, out of its pools.

Through a pool, anyone could use an admin API, which trusts its own host. Requests to the node's own
listeners would loop. So servers with such an address are left out of the Plan. The address of a
host name is known only when a worker connects to it, so `is_reached` checks the connection.
"""

import ipaddress
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from gslb.http.client_address import parse_address
from gslb.model import Address
from gslb.model.identifiers import ServerKey
from gslb.model.listeners import ADMIN_SOCKET_PREFIX
lazy from gslb.model import Pool

HostPort = tuple[str, int]
_LOOPBACK = (ipaddress.IPv4Address("127.0.0.1"), ipaddress.IPv6Address("::1"))


def is_own_address(host: str, port: int, own: Iterable[HostPort]) -> bool:
    """Whether a connection to `host` and `port` reaches one of the listening addresses `own`.

    The only host name that is compared is `localhost`, which always means this host.
    """
    listens = [listen for listen, own_port in own if own_port == port]
    if not listens:
        return False
    address = parse_address(host)
    if address is not None:
        hosts: tuple[Address, ...] = (address,)
    elif is_loopback(host):
        hosts = _LOOPBACK
    else:
        return False
    for listen in map(parse_address, listens):
        if listen is not None and any(_reaches(destination, listen) for destination in hosts):
            return True
    return False


def is_reached(peer: HostPort, source: HostPort, listening: Collection[HostPort]) -> bool:
    """Whether a connection from `source` to `peer` has reached one of `listening`."""
    anywhere = "::" if ":" in peer[0] else "0.0.0.0"
    # The kernel gives both ends of a connection within a host the same address.
    stays_here = peer[0] == source[0]
    return is_own_address(*peer, listening) or (stays_here and (anywhere, peer[1]) in listening)


def is_admin_socket(path: str) -> bool:
    """Whether a Unix socket is named like that of a node's admin API."""
    _, _, name = path.rpartition("/")
    return name.startswith(ADMIN_SOCKET_PREFIX)


def is_loopback(host: str) -> bool:
    """Whether `host` is always the machine that connects to it."""
    address = parse_address(host)
    if address is not None:
        return address.is_loopback
    return host.lower().rstrip(".").rpartition(".")[2] == "localhost"


def _reaches(host: Address, listen: Address) -> bool:
    """Whether a connection to `host` arrives at `listen`. An unspecified host is loopback."""
    anywhere = listen.is_unspecified and (host.is_loopback or host.is_unspecified)
    return host.version == listen.version and (
        host == listen or anywhere or (host.is_unspecified and listen.is_loopback)
    )


def without_own(
    pools: Mapping[str, Pool], own: Iterable[HostPort]
) -> tuple[dict[str, Pool], list[str]]:
    """Remove the servers at the addresses `own`.

    Returns:
        The pools without these servers, and their names as `pool/server`.
    """
    own = tuple(own)
    filtered = dict(pools)
    left_out = []
    for name, pool in pools.items():
        own_ids = {
            server.id for server in pool.servers if is_own_address(server.host, server.port, own)
        }
        if own_ids:
            filtered[name] = replace(
                pool, servers=tuple(server for server in pool.servers if server.id not in own_ids)
            )
            left_out += [str(ServerKey(name, server)) for server in sorted(own_ids)]
    return filtered, left_out
