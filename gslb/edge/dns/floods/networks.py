"""Groups source addresses into networks: a /24 for IPv4, and a /48 for IPv6.

A large resolver sends from many addresses of a network, and a victim's link serves all of them.
"""

import ipaddress

# The leading bytes of an address.
Network = bytes
IPV4_BYTES = 3
IPV6_BYTES = 6


def block_of(network: Network) -> bytes:
    """Return the /16 or /32 around a network. One organization often has all of it."""
    return network[: 2 if len(network) == IPV4_BYTES else 4]


def network_text(network: Network) -> str:
    """Format a network, such as `192.0.2.0/24`."""
    address = network.ljust(4 if len(network) == IPV4_BYTES else 16, b"\0")
    return f"{ipaddress.ip_address(address)}/{8 * len(network)}"
