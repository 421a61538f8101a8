"""Converts DNS records to the servers of a pool.

Each address, of the name itself or of an SRV target, is a server with the id `host:port`. Weights
are taken from the SRV records, and their priorities are renumbered from 0 in the same order.
plans/pools.py adds the servers to their pool.
"""

from collections.abc import Iterable, Mapping, Sequence

from gslb.common.resolver.client import NoReply
from gslb.common.resolver.dns_query import DnsTarget
from gslb.model import Server
from gslb.model.units import host_port

# Of one name. A DNS message holds 4,094 addresses, or about 3,000 targets with two addresses each.
SERVERS_MAX = 10_000
PRIORITY_MAX = 100
WEIGHT_MAX = 10_000


def servers_at_addresses(addresses: Iterable[str], port: int) -> tuple[Server, ...]:
    """Return the servers for the A or AAAA records of a name."""
    unique = sorted(set(addresses))
    return tuple(Server(host_port(host, port), host, port) for host in unique)


def servers_at_targets(
    targets: Sequence[DnsTarget], addresses: Mapping[str, Sequence[str]]
) -> tuple[Server, ...]:
    """Return the servers for SRV records.

    If other records have a weight, weight 0 means a very small share (RFC 2782). It then counts
    as 1, and the other weights are multiplied by 10.

    Args:
        targets: The SRV records.
        addresses: The IP addresses of each target, by host name.

    Raises:
        NoReply: If there are more than SERVERS_MAX servers, which makes the reply unusable.
    """
    priorities = sorted({target.priority for target in targets})
    ranks = {priority: min(rank, PRIORITY_MAX) for rank, priority in enumerate(priorities)}
    weights = [target.weight for target in targets]
    has_mixed_weights = any(weights) and not all(weights)
    unique_targets: dict[tuple[str, int], DnsTarget] = {}
    for target in sorted(targets, key=lambda target: (target.priority, target.host, target.port)):
        unique_targets.setdefault((target.host, target.port), target)
    servers: dict[str, Server] = {}
    for target in unique_targets.values():
        weight = min(max(1, target.weight * (10 if has_mixed_weights else 1)), WEIGHT_MAX)
        for host in sorted(addresses.get(target.host, ())):
            name = host_port(host, target.port)
            servers.setdefault(
                name, Server(name, host, target.port, weight, priority=ranks[target.priority])
            )
        if len(servers) > SERVERS_MAX:
            raise NoReply(f"its records lead to more than {SERVERS_MAX:,} servers")
    return tuple(servers.values())
