"""Lists the current addresses of this machine, from the routing table `local` (rtnetlink(7)).

That table has the addresses of all interfaces, and those that are only routed to this machine, as
some clouds do for their load balancers. An IPv6 address appears only after duplicate address
detection.
"""

import contextlib
import ipaddress
import socket
import struct
from collections.abc import Iterator

_RTM_GETROUTE = 26
_NLM_F_REQUEST_DUMP = 0x301
_NLMSG_ERROR = 2
_NLMSG_DONE = 3
_SOL_NETLINK = 270
_NETLINK_GET_STRICT_CHK = 12
_RT_TABLE_LOCAL = 255
_RTN_LOCAL = 2
_RTA_DST = 1
_HEADER = struct.Struct("=IHHII")  # length, type, flags, number, process
_ROUTE = struct.Struct("=8BI")  # family, prefix length, …, table, protocol, scope, type, flags
_ATTRIBUTE = struct.Struct("=HH")  # length, type


def local_addresses(version: int) -> list[str]:
    """Return the addresses of IP `version` 4 or 6, except link-local ones. Raises OSError."""
    family, host_bits = (socket.AF_INET, 32) if version == 4 else (socket.AF_INET6, 128)
    addresses = []
    for kind, body in _dump_routes(_ROUTE.pack(family, 0, 0, 0, _RT_TABLE_LOCAL, 0, 0, 0, 0)):
        if kind == _NLMSG_ERROR:  # such as a kernel without IPv6
            break
        _, length, _, _, table, _, _, route_type, _ = _ROUTE.unpack_from(body)
        if (table, route_type, length) != (_RT_TABLE_LOCAL, _RTN_LOCAL, host_bits):
            continue
        address = ipaddress.ip_address(_find_attribute(body[_ROUTE.size :], _RTA_DST))
        if not address.is_link_local:
            addresses.append(str(address))
    return list(dict.fromkeys(addresses))


def _dump_routes(request: bytes) -> Iterator[tuple[int, bytes]]:
    """Request routes from the kernel, and yield the type and the body of each reply."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW) as netlink:
        with contextlib.suppress(OSError):  # Linux before 4.20 sends the routes of all tables
            netlink.setsockopt(_SOL_NETLINK, _NETLINK_GET_STRICT_CHK, 1)
        netlink.settimeout(1.0)
        netlink.send(
            _HEADER.pack(_HEADER.size + len(request), _RTM_GETROUTE, _NLM_F_REQUEST_DUMP, 1, 0)
            + request
        )
        while True:
            data = netlink.recv(1 << 16)
            while data:
                length, kind, _, _, _ = _HEADER.unpack_from(data)
                if kind == _NLMSG_DONE:
                    return
                yield kind, data[_HEADER.size : length]
                data = data[_aligned(length) :]


def _find_attribute(data: bytes, wanted: int) -> bytes:
    while data:
        length, kind = _ATTRIBUTE.unpack_from(data)
        if kind == wanted:
            return data[_ATTRIBUTE.size : length]
        data = data[_aligned(length) :]
    return b""


def _aligned(length: int) -> int:
    """Round a length up to a multiple of four, as netlink pads its messages and attributes."""
    return length + 3 & ~3
