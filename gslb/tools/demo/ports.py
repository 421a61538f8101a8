"""Finds and waits for loopback ports, for the demo, its scaling driver and drills."""

from __future__ import annotations

import contextlib
import random
import socket
import subprocess
import time
from collections.abc import Container
from pathlib import Path

from gslb.errors import NodeError

LOWEST = 10_240
TRIES_MAX = 200


def free_port(except_for: Container[int] = ()) -> int:
    """Find a free TCP port on loopback, outside the ephemeral port range.

    A port that the kernel selects (by binding to port 0) is in that range, so an outgoing
    connection could take it before the server binds it.

    Raises:
        NodeError: If no free port is found.
    """
    try:
        first_ephemeral = int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()[0])
    except (OSError, ValueError, IndexError):
        first_ephemeral = 32_768  # Linux's default
    # Use the ephemeral range, too, if it leaves too few other ports.
    highest = first_ephemeral if first_ephemeral > LOWEST + TRIES_MAX else 65_536
    for port in random.sample(range(LOWEST, highest), TRIES_MAX):
        with contextlib.suppress(OSError), socket.socket() as probe:
            probe.bind(("127.0.0.1", port))
            if port not in except_for:
                return port
    raise NodeError(f"no free port between {LOWEST} and {highest} on loopback")


def accepts(port: int, process: subprocess.Popen[bytes], within_s: float) -> bool:
    """Wait until a loopback port accepts connections; False on timeout or if `process` exits."""
    deadline = time.monotonic() + within_s
    while time.monotonic() < deadline and process.poll() is None:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), 0.2):
            return True
        time.sleep(0.02)
    return False
