"""Opens asyncio streams to a server, for health checks and mirrored requests."""

from __future__ import annotations

import asyncio
from typing import Any

from gslb.model.server_address import unix_path


async def open_connection(
    host: str, port: int, **options: Any
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Like `asyncio.open_connection`, but `host` may be a Unix socket."""
    if path := unix_path(host):
        return await asyncio.open_unix_connection(path, **options)
    return await asyncio.open_connection(host, port, **options)
