"""A backend that answers at once, and then says nothing more: `silent_server.py ADDRESS PORT`."""

import asyncio
import sys
from typing import cast

UPGRADE = "Connection: Upgrade\r\nUpgrade: websocket"
# The example of RFC 6455 §1.3. HAProxy verifies that the two match.
KEY = "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ=="
ACCEPT = "Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo="
EVENTS = "Content-Type: text/event-stream\r\nTransfer-Encoding: chunked"
RESPONSES = {
    b"/": "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n",
    b"/websocket": f"HTTP/1.1 101 Switching Protocols\r\n{UPGRADE}\r\n{ACCEPT}\r\n\r\n",
    b"/events": f"HTTP/1.1 200 OK\r\n{EVENTS}\r\n\r\n3\r\n:\n\n\r\n",
}


class SilentServer(asyncio.Protocol):
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        self._transport.write(RESPONSES[data.split()[1]].encode())


async def serve(address: str, port: int) -> None:
    server = await asyncio.get_running_loop().create_server(SilentServer, address, port)
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(serve(sys.argv[1], int(sys.argv[2])))
