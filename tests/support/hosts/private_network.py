"""A network namespace for this process and its children, in which they can use any address of 198.18.0.0/15.

gslb exempts loopback addresses from its limits for each client, so a load from 127.0.0.1 would not test them.
"""

import ctypes
import ipaddress
import resource
from dataclasses import dataclass
from pathlib import Path

from tests.support.hosts.network import ip

_CLONE_NEWNET = 0x40000000
_FIRST_CLIENT = 65_536
# many short connections
_SYSCTLS = {"ipv4/ip_local_port_range": "32768 65535", "ipv4/tcp_tw_reuse": "1"}


@dataclass(frozen=True)
class Addresses:
    """The addresses that this process can bind."""

    network: ipaddress.IPv4Network

    def host(self, number: int) -> str:
        """The address of a node or a server. Connections between them come from host 1."""
        return str(self.network[number])

    def client(self, number: int) -> str:
        return str(self.network[_FIRST_CLIENT + 1 + number])


def enter_private_network() -> Addresses:
    """Moves this process into a new network namespace. If that isn't allowed, it stays, and gets loopback addresses."""
    _, descriptors_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors_max, descriptors_max))
    if ctypes.CDLL(None).unshare(_CLONE_NEWNET) != 0:
        print(
            "Without root, clients have loopback addresses: the limits for each client are not tested."
        )
        return Addresses(ipaddress.IPv4Network("127.0.0.0/15"))
    addresses = Addresses(ipaddress.IPv4Network("198.18.0.0/15"))  # for benchmarks, RFC 2544
    # with 64 KiB, a slow reader would open its window in large steps
    ip("link", "set", "lo", "mtu", "1500", "up")
    ip("address", "add", f"{addresses.host(1)}/32", "dev", "lo")
    ip("route", "add", "local", str(addresses.network), "dev", "lo", "src", addresses.host(1))
    for name, value in _SYSCTLS.items():
        Path("/proc/sys/net", name).write_text(value)
    return addresses
