"""Finds the client's address and scheme behind trusted proxies.

Every proxy appends the address that it saw to a header field. So the list is read from the right,
and the first address that is not a trusted proxy is the client's. Addresses to the left of it may
be forged, and so may all other fields: a proxy that writes X-Forwarded-For passes on a client's
Forwarded unchanged.

Any other field, such as CF-Connecting-IP, is no list: the proxy replaces it with one address.
"""

import ipaddress
import re
import socket
from collections.abc import Iterable
from functools import lru_cache

from gslb.http.request_head import Specials
from gslb.model import Address
from gslb.model.access import NetworkSet

Networks = NetworkSet | tuple[()]  # if there are none, the tuple saves the search

LISTS = ("x-forwarded-for", "forwarded")  # the fields to which every proxy appends
HOPS_MAX = 32  # addresses that are read, from the right
ADDRESS_CHARS_MAX = 128  # with brackets, a zone and a port
PAIRS_MAX = 256  # pairs in one Forwarded field
NOBODY: Address = ipaddress.IPv4Address(0)  # a peer without an address, as on a Unix socket
_IPV4_MAPPED = bytes(10) + b"\xff\xff"
# RFC 7239 §4: an optional pair, and its delimiter. A quoted string may contain delimiters.
_match_pair = re.compile(
    rb"[ \t]*+(?:([^\s;,=\"]++)=(?:([^\s;,=\"]++)|\"((?:[^\"\\]++|\\.)*)\"))?[ \t]*+(?:([;,])|\Z)"
).match
_match_with_port = re.compile(r"(?:\[([^\]]*)\](?::\w*)?|([^:]*):\w*)").fullmatch


def parse_address(text: str) -> Address | None:
    """Parse an address from a socket or a forwarding field. Returns None if it is invalid.

    Brackets, a port and a zone are removed. An IPv4-mapped IPv6 address, as dual-stack sockets
    report it, becomes the IPv4 address.
    """
    return _parse_address(text) if len(text) <= ADDRESS_CHARS_MAX else None


# Each connection and each HTTP/2 stream needs its peer's address several times.
@lru_cache(maxsize=4_096)
def _parse_address(text: str) -> Address | None:
    packed = packed_address(text)
    if packed is None:
        return None
    return (ipaddress.IPv4Address if len(packed) == 4 else ipaddress.IPv6Address)(packed)


def packed_address(text: str) -> bytes | None:
    """Like `parse_address`, but return the 4 or 16 bytes, which takes less time."""
    if (":" in text or "[" in text) and (match := _match_with_port(text)):
        text = match[1] or match[2] or ""
    if "%" in text:
        text = text.partition("%")[0]
    # The C library is as strict as `ipaddress`, and takes a tenth of its time.
    try:
        packed = socket.inet_pton(socket.AF_INET6 if ":" in text else socket.AF_INET, text)
    except OSError, ValueError:
        return None
    return packed.removeprefix(_IPV4_MAPPED)


def address_text(address: Address) -> bytes:
    """Return the same as `str`, in a fraction of its time."""
    packed = address.packed
    if len(packed) == 4:
        return b"%d.%d.%d.%d" % tuple(packed)
    text = socket.inet_ntop(socket.AF_INET6, packed)
    return (str(address) if "." in text else text).encode()  # it writes ::102:304 as ::1.2.3.4


def client_of(address: Address) -> bytes:
    """Identify a client for limits: by its IPv4 address, or by its whole IPv6 /64."""
    return address.packed[:8]


@lru_cache(maxsize=4_096)
def client_key(address: bytes) -> bytes:
    """Like `client_of`, for an address as text."""
    return (packed_address(address.decode("ascii", "replace")) or NOBODY.packed)[:8]


def parse_networks(texts: Iterable[str]) -> Networks:
    """Parse configured networks. Invalid ones are skipped; validation rejects them earlier."""
    networks = []
    for text in texts:
        try:
            network = ipaddress.ip_network(text, strict=False)
        except ValueError:
            continue
        # An IPv4-mapped network gives no trust to the IPv4 addresses for which it stands.
        if (
            isinstance(network, ipaddress.IPv4Network)
            or network.network_address.ipv4_mapped is None
        ):
            networks.append(str(network))
    return NetworkSet.of(networks) if networks else ()


def client_end(
    specials: Specials,
    peer: Address,
    trusted: Networks,
    header: str,
    unknown: Address | None = None,
) -> tuple[Address, bytes]:
    """Find the client of a request.

    Args:
        specials: The special fields of the request.
        peer: The address of the connection. It is the client unless it is a trusted proxy.
        trusted: The networks of the trusted proxies.
        header: The lower-case name of the field in which they report the client.
        unknown: The result if a proxy reports an invalid address; by default, that proxy. A client
            can cause this, by beginning a Forwarded line that the proxy extends.

    Returns:
        The client's address, and the scheme that the same proxy reports, or b"".
    """
    client = peer
    scheme = b""
    values = specials.get(header.encode(), ())
    if header == "forwarded":
        hops = [hop for value in values for hop in forwarded_hops(value)]
    elif header not in LISTS:
        hops = [(single_hop(b",".join(values)), b"")] if values else []
    else:
        listed = b",".join(values).split(b",")[-HOPS_MAX:] if any(values) else []
        hops = [(hop.strip().decode("latin-1"), b"") for hop in listed]
    while hops and client in trusted:
        text, scheme = hops.pop()
        address = parse_address(text)
        if address is None:
            return unknown or client, scheme
        client = address
    return client, scheme


def single_hop(value: bytes) -> str:
    """Return the address in a field that is no list, with its lines joined by commas.

    Several addresses count as none. The proxy has then kept what the client has sent, and nothing
    says which one is its own.
    """
    return "" if b"," in value else value.decode("latin-1")


def forwarded_hops(value: bytes) -> list[tuple[str, bytes]]:
    """Return the address and the scheme of the last HOPS_MAX elements of a Forwarded line.

    A missing address is "", and a missing scheme b"". A malformed line counts as one element
    without either, because parts of a client's text could be mistaken for a proxy's.
    """
    hops = []
    hop = ""
    scheme = b""
    offset = 0
    for _ in range(PAIRS_MAX):
        pair = _match_pair(value, offset)
        if pair is None:
            break
        name, plain, quoted, delimiter = pair.groups()
        if name is not None and name.lower() == b"for":
            hop = (plain or quoted or b"").decode("latin-1")
        elif name is not None and name.lower() == b"proto":
            scheme = plain or quoted or b""
        if delimiter != b";":
            hops.append((hop, scheme))
            hop = ""
            scheme = b""
        if delimiter is None:
            return hops[-HOPS_MAX:]
        offset = pair.end()
    return [("", b"")]
