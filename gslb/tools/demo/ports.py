"""Finds and waits for loopback ports, for the demo, its scaling driver and drills."""

import atexit
import contextlib
import random
import socket
import subprocess
import time
from collections import deque
from collections.abc import Callable
from pathlib import Path

from gslb.errors import NodeError

LOWEST = 10_240
TRIES_MAX = 200
POLL_S = 0.02
RESERVED_MAX = 500  # the older ones are bound by then, and each takes a file descriptor

_reservations = deque[socket.socket]()


def free_port() -> int:
    """Find and reserve a free TCP port on loopback, outside the ephemeral port range.

    A port that the kernel selects (by binding to port 0) is in that range, so an outgoing
    connection could take it before the server binds it.

    Raises:
        NodeError: If no free port is found.
    """
    try:
        first_ephemeral = int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()[0])
    except OSError, ValueError, IndexError:
        first_ephemeral = 32_768  # Linux's default
    # Use the ephemeral range, too, if it leaves too few other ports.
    highest = first_ephemeral if first_ephemeral > LOWEST + TRIES_MAX else 65_536
    for port in random.sample(range(LOWEST, highest), TRIES_MAX):
        with contextlib.suppress(OSError), socket.socket() as probe:
            probe.bind(("127.0.0.1", port))
            reserve(port)
            return port
    raise NodeError(f"no free port between {LOWEST} and {highest} on loopback")


def reserve(port: int) -> None:
    """Keep `free_port` in all processes of this host from choosing a port, while this one runs.

    A port looks free until its server has started, and while a drill has killed that. So the claim
    is an abstract Unix socket, which is no file, and vanishes with its process.

    Raises:
        OSError: If the port is reserved already.
    """
    claim = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    try:
        claim.bind(f"\0gslb-port-{port}")
    except OSError:
        claim.close()
        raise
    _reservations.append(claim)
    if len(_reservations) > RESERVED_MAX:
        _reservations.popleft().close()


@atexit.register
def _release_reservations() -> None:
    """Python would otherwise warn about each open socket."""
    while _reservations:
        _reservations.pop().close()


def wait_until_listening(
    address: tuple[str, int] | str,
    process: subprocess.Popen[bytes],
    timeout_s: float,
    give_up: Callable[[], bool] = lambda: False,
) -> bool:
    """Wait until a TCP address, or the path of a Unix socket, accepts connections.

    Return False on timeout, if `process` exits, or if `give_up` returns true.
    """
    deadline = time.monotonic() + timeout_s
    while time.monotonic() < deadline and process.poll() is None and not give_up():
        with contextlib.suppress(OSError):
            if isinstance(address, str):
                with socket.socket(socket.AF_UNIX) as probe:
                    probe.connect(address)
            else:
                socket.create_connection(address, 1.0).close()
            return True
        time.sleep(POLL_S)
    return False
