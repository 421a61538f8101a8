"""Lets a node behind NAT reach the region and the Redis on its own host.

The configuration names both by the host's public address. Many routers don't send a packet for
that address back to the host that it came from ("hairpinning", RFC 4787 §6). So a node first tries
its private address, where the router would have delivered the packet. If nothing listens there, as
in a container, it tries the public one.
"""

import socket

from gslb.model.regions import OwnHost, is_private

HAIRPIN_REMEDY = (
    "this host's NAT may lack hairpinning: enable it, or see docs/howto/deploy.md#behind-nat"
)
_DISCARD_PORT = 9


def private_source(address: str) -> str | None:
    """Return this host's address towards an IPv4 address if NAT is in between, otherwise None."""
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.connect((address, _DISCARD_PORT))  # this chooses a route, and sends nothing
            source: str = sock.getsockname()[0]
    except OSError:
        return None
    return source if is_private(source) and not is_private(address) else None


def local_address(own: OwnHost, host: str, port: int) -> str | None:
    """Return the address to try before `host`, if that is this host's public address behind NAT."""
    return private_source(host) if host == own.address and port not in own.ports else None
