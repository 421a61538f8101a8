"""Runs fakeredis as a server, for machines without Redis.

Usage: `python -m gslb.tools.demo.embedded_store SOCKET`

Anyone who can connect can change all data, and run Lua as this user. It therefore listens only on a
Unix socket that is closed to other users. It never uses a TCP port, which every account and every
web page on this host could reach.

fakeredis's own server supports only TCP, and polls in a thread for each client. This one needs less
than half the CPU time, but uses two private names of fakeredis. pyproject.toml therefore allows
only the versions that were tested.
"""

import asyncio
import os
import sys
from typing import Any, cast

import fakeredis
from fakeredis._clients._tcp_server import encode_reply


class FakeRedisProtocol(asyncio.Protocol):
    """Passes bytes between one connection and fakeredis."""

    def __init__(self, data: fakeredis.FakeServer) -> None:
        # The protocol is RESP2 until the client sends HELLO.
        self._connection: Any = fakeredis.FakeRedisConnection(server=data, protocol=2)
        self._socket: Any = self._connection.get_socket()
        self._transport: asyncio.Transport  # initialized in `connection_made`

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._socket.put_response = self._reply

    def data_received(self, data: bytes) -> None:
        self._socket.sendall(data)

    def _reply(self, reply: object) -> None:
        protocol = self._socket._client_info.protocol_version  # noqa: SLF001 - no public API
        self._transport.write(encode_reply(reply, protocol))

    def connection_lost(self, exc: Exception | None) -> None:
        self._connection.disconnect()


async def _serve(path: str) -> None:
    data = fakeredis.FakeServer()
    server = await asyncio.get_running_loop().create_unix_server(
        lambda: FakeRedisProtocol(data), path
    )
    await server.serve_forever()


def main() -> None:
    """Run the server. The argument is the path of the socket."""
    os.umask(0o077)
    asyncio.run(_serve(sys.argv[1]))


if __name__ == "__main__":
    main()
