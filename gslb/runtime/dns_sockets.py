"""Opens the UDP sockets of an edge, and has the kernel sort queries into them by their source.

Each worker has two sockets for each address: one for unknown sources, then one for known resolvers.
The kernel numbers the sockets of an address in the order in which they were bound, and fills a gap
with the last one. They are opened and handed over worker by worker, so a restart with more or fewer
workers changes only the end of that list. Both kinds of sockets answer every query.
"""

import array
import contextlib
import errno
import socket
import struct
from collections.abc import Sequence

from gslb.edge.dns.floods.bpf import INSTRUCTION, sorting_program, spreading_program
from gslb.edge.dns.floods.networks import IPV6_BYTES, Network
from gslb.model.units import host_port
from gslb.runtime.handover import Inherited
from gslb.runtime.sockets import open_group

_SO_ATTACH_REUSEPORT_CBPF = 51


def open_udp_pairs(
    addresses: Sequence[tuple[str, int]], workers: int, inherited: Inherited
) -> list[list[socket.socket]]:
    """Return the sockets of each worker, two for each address. Raises NodeError."""
    for host, port in addresses:
        old = inherited.sockets.get((socket.SOCK_DGRAM, host_port(host, port)))
        if old and len(old) < 2 * workers and not inherited.dry_run:
            # Nobody reads the additional sockets until the new workers serve. If the kernel refuses
            # programs, the workers log it.
            with contextlib.suppress(OSError):
                _attach(old[0], spreading_program(len(old), is_ipv6=":" in host))

    twice = [address for address in addresses for _ in range(2)]
    return open_group(twice, socket.SOCK_DGRAM, workers, inherited)


def sort_sources(sock: socket.socket, known: Sequence[Network], workers: int) -> int:
    """Direct the `known` networks to their own sockets, at the address of `sock`, for all workers.

    This lasts as long as the sockets do, whichever process ends.

    Returns:
        How many networks from the end of `known` didn't fit into `net.core.optmem_max`.

    Raises:
        OSError: The kernel accepts no program.
    """
    is_ipv6 = sock.family == socket.AF_INET6
    networks = [network for network in known if (len(network) == IPV6_BYTES) == is_ipv6]
    count = len(networks)
    while True:
        try:
            _attach(sock, sorting_program(networks[:count], workers, is_ipv6=is_ipv6))
        except OSError as error:
            if error.errno != errno.ENOMEM or not count:
                raise
            count = count * 3 // 4
        else:
            return len(networks) - count


def _attach(sock: socket.socket, program: bytes) -> None:
    instructions = array.array("B", program)
    address, size_bytes = instructions.buffer_info()
    sock_fprog = struct.pack("HP", size_bytes // INSTRUCTION.size, address)
    sock.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_REUSEPORT_CBPF, sock_fprog)
