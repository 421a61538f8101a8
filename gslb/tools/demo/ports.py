"""Finds and waits for loopback ports, for the demo, its scaling driver and drills."""

import contextlib
import random
import socket
import subprocess
import time
from collections.abc import Callable, Container
from pathlib import Path

from gslb.errors import NodeError

LOWEST = 10_240
TRIES_MAX = 200
POLL_S = 0.02


def free_port(except_for: Container[int] = ()) -> int:
    """Find a free TCP port on loopback, outside the ephemeral port range.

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
            if port not in except_for:
                return port
    raise NodeError(f"no free port between {LOWEST} and {highest} on loopback")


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
