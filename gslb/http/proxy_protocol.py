"""The PROXY protocol: a header with the client's address at the start of a connection.

A listener either always expects a header, or never does. Otherwise clients could forge their
address (§2). The TLVs of version 2 are ignored.

References:
    The PROXY protocol, versions 1 & 2, haproxy.org, 2020-03-05.
"""

import ipaddress
import struct
from dataclasses import dataclass

from gslb.errors import HttpError

V1_BYTES_MAX = 107  # §2.1, the longest line with its CRLF
V2_HEAD_BYTES = 16
V2_BODY_BYTES_MAX = 4096  # addresses take 36; the rest is TLVs
_V1_SIGNATURE = b"PROXY "
_V2_SIGNATURE = b"\r\n\r\n\x00\r\nQUIT\n"
# The byte with the version and the command (§2.2).
_COMMAND_LOCAL = 0x20
_COMMAND_PROXY = 0x21
# The byte with the address family and the transport protocol.
_TCP4 = 0x11
_TCP6 = 0x21
# The source and destination addresses, followed by their ports.
_IPV4_ADDRESSES = struct.Struct("!4s4sHH")
_IPV6_ADDRESSES = struct.Struct("!16s16sHH")
_UNKNOWN_V1 = b"PROXY UNKNOWN\r\n"
_UNKNOWN_V2 = _V2_SIGNATURE + bytes((_COMMAND_LOCAL, 0, 0, 0))


@dataclass(frozen=True, slots=True)
class ConnectionAddresses:
    """The two ends of a connection. `source` is "" if the header names none, as in a check."""

    source: str = ""
    source_port: int = 0
    destination: str = ""
    destination_port: int = 0


class ProxyHeader:
    """Reads a PROXY header from a socket, and nothing after it.

    The caller peeks at the received bytes (MSG_PEEK), and reads as many of them as `take` returns,
    until `ends` is set.
    """

    __slots__ = ("data", "ends")

    def __init__(self) -> None:
        self.data = b""
        self.ends: ConnectionAddresses | None = None

    def take(self, peeked: bytes) -> int:
        """Return how many of the peeked bytes belong to the header. Raises HttpError."""
        data = self.data + peeked
        if data[:1] == b"\r":
            end = self._scan_v2(data)
        elif data[: len(_V1_SIGNATURE)] == _V1_SIGNATURE[: len(data)]:
            end = self._scan_v1(data)
        else:
            raise _bad_header("the connection does not begin with a PROXY header")
        self.data = data[:end]
        return len(self.data) - (len(data) - len(peeked))

    def _scan_v1(self, data: bytes) -> int:
        """Return how much of `data` belongs to a text header, and parse it once complete."""
        newline = data.find(b"\n", 0, V1_BYTES_MAX)
        if newline >= 0:
            self.ends = parse_v1(data[: newline + 1])
            return newline + 1
        if len(data) >= V1_BYTES_MAX:
            raise _bad_header("the PROXY line is too long")
        return len(data)

    def _scan_v2(self, data: bytes) -> int:
        """Return how much of `data` belongs to a binary header, and parse it once complete."""
        if data[: len(_V2_SIGNATURE)] != _V2_SIGNATURE[: len(data)]:
            raise _bad_header("the connection does not begin with a PROXY header")
        if len(data) < V2_HEAD_BYTES:
            return len(data)
        end = V2_HEAD_BYTES + int.from_bytes(data[14:16], "big")
        if end > V2_HEAD_BYTES + V2_BODY_BYTES_MAX:
            raise _bad_header("the PROXY header is too long")
        if len(data) >= end:
            self.ends = parse_v2(data[:end])
        return min(len(data), end)


def parse_v1(line: bytes) -> ConnectionAddresses:
    """Parse a whole line of version 1, with its CRLF (§2.1). Raises HttpError."""
    if not line.endswith(b"\r\n") or not line.isascii():
        raise _bad_header("the PROXY line is malformed")
    parts = line[:-2].decode("ascii").split(" ")
    if parts[:2] == ["PROXY", "UNKNOWN"]:
        return ConnectionAddresses()  # the rest of the line must be ignored
    if len(parts) != 6 or parts[0] != "PROXY" or parts[1] not in {"TCP4", "TCP6"}:
        raise _bad_header("the PROXY line is malformed")
    version = 4 if parts[1] == "TCP4" else 6
    try:
        source = _parse_address(parts[2], version)
        destination = _parse_address(parts[3], version)
        source_port = _parse_port(parts[4])
        destination_port = _parse_port(parts[5])
    except ValueError:
        raise _bad_header("the PROXY line contains no addresses") from None
    return ConnectionAddresses(source, source_port, destination, destination_port)


def parse_v2(data: bytes) -> ConnectionAddresses:
    """Parse a whole binary header of version 2 (§2.2). Raises HttpError."""
    command = data[12]
    family = data[13]
    body = data[V2_HEAD_BYTES:]
    if command == _COMMAND_LOCAL:
        return ConnectionAddresses()
    if command != _COMMAND_PROXY:
        raise _bad_header("the PROXY header has an unknown version or command")
    layout = {_TCP4: _IPV4_ADDRESSES, _TCP6: _IPV6_ADDRESSES}.get(family)
    if layout is None:
        # UNSPEC, datagrams or Unix sockets: there is no address of a TCP client.
        return ConnectionAddresses()
    if len(body) < layout.size:
        raise _bad_header("the PROXY header is too short for its addresses")
    source, destination, source_port, destination_port = layout.unpack_from(body)
    return ConnectionAddresses(
        _format_address(source), source_port, _format_address(destination), destination_port
    )


def encode(version: str, ends: ConnectionAddresses) -> bytes:
    """Build a header of version "v1" or "v2". Without valid addresses, it names no client."""
    try:
        source = ipaddress.ip_address(ends.source)
        # A listener on a Unix socket has no address, but may know its client's from a proxy.
        destination = ipaddress.ip_address(ends.destination or "127.0.0.1")
    except ValueError:
        return _UNKNOWN_V1 if version == "v1" else _UNKNOWN_V2
    if source.version != destination.version:
        source = _as_ipv6(source)
        destination = _as_ipv6(destination)
    if version == "v1":
        parts = (
            "PROXY",
            f"TCP{source.version}",
            source,
            destination,
            ends.source_port,
            ends.destination_port,
        )
        return " ".join(map(str, parts)).encode() + b"\r\n"
    layout, family = (_IPV4_ADDRESSES, _TCP4) if source.version == 4 else (_IPV6_ADDRESSES, _TCP6)
    body = layout.pack(source.packed, destination.packed, ends.source_port, ends.destination_port)
    return _V2_SIGNATURE + bytes((_COMMAND_PROXY, family)) + len(body).to_bytes(2, "big") + body


def _as_ipv6(address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> ipaddress.IPv6Address:
    """Map an IPv4 address to IPv6 (RFC 4291 §2.5.5.2)."""
    if isinstance(address, ipaddress.IPv6Address):
        return address
    return ipaddress.IPv6Address(b"\0" * 10 + b"\xff\xff" + address.packed)


def _parse_address(text: str, version: int) -> str:
    address = ipaddress.ip_address(text)
    if address.version != version or "%" in text:
        raise ValueError(text)
    return str(address)


def _format_address(packed: bytes) -> str:
    return str(ipaddress.ip_address(packed))


def _parse_port(text: str) -> int:
    """Parse a decimal port without leading zeros, or raise ValueError."""
    if (
        not text.isdigit()
        or len(text) > 5
        or (text[0] == "0" and text != "0")
        or int(text) > 65_535
    ):
        raise ValueError(text)
    return int(text)


def _bad_header(message: str) -> HttpError:
    return HttpError(message, blame="client", status=400, reason="bad_proxy_header")
