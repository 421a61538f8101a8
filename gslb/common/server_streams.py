"""Connects to servers, which may listen on Unix sockets."""

import asyncio
import socket
from collections.abc import Callable
from typing import Any
from weakref import WeakValueDictionary

from gslb.model.server_address import unix_path

BACKLOG_POLL_S = 0.005

# The connects that wait for each socket. Only the first one polls, so they keep their order, and a
# thousand cost no more than one. An entry disappears with its last connect.
_queues = WeakValueDictionary[str, asyncio.Lock]()


async def open_connection(
    host: str, port: int, **options: Any
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Like `asyncio.open_connection`, but `host` may be a Unix socket."""
    if path := unix_path(host):
        return await asyncio.open_unix_connection(sock=await connect_unix(path), **options)
    return await asyncio.open_connection(host, port, **options)


async def connect_unix(path: str, on_full: Callable[[], None] = lambda: None) -> socket.socket:
    """Connect to a Unix socket, and wait while its backlog is full. The caller limits the time.

    TCP waits by repeating its SYN. A Unix socket fails with EAGAIN instead, and has no event that
    tells when there is room again.

    Args:
        path: The socket's path.
        on_full: Called once, if the backlog is full.

    Raises:
        OSError: For any other failure.
    """
    async with _queues.setdefault(path, asyncio.Lock()):
        if (sock := _try_connect(path)) is None:
            on_full()
        while sock is None:
            await asyncio.sleep(BACKLOG_POLL_S)
            sock = _try_connect(path)
        return sock


def _try_connect(path: str) -> socket.socket | None:
    """Return a connected socket, or None if the backlog is full."""
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
    try:
        sock.connect(path)
    except OSError as error:
        sock.close()
        if isinstance(error, BlockingIOError):
            return None
        raise
    return sock
