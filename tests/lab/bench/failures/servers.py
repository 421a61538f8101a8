"""Servers that count exactly, also if they are killed: requests in shared memory, the ids of POSTs in a file.

Each Server is a forked process that listens on one port or more. `dead_port` is a port without a server.
They speak HTTP/1.1, and HTTP/2 with prior knowledge.
"""

from __future__ import annotations

import asyncio
import contextlib
import mmap
import os
import signal
import socket
import struct
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path

import uvloop
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import DataReceived, RequestReceived, StreamEnded, StreamReset
from h2.exceptions import ProtocolError

from tests.lab.bench.machine import die_with_parent

BODY = b"counted"
RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(BODY), BODY)
CELL = struct.Struct("Q")
RESET_EVERY_S = 0.02


class _Connection(asyncio.Protocol):
    """One connection of a balancer: one request at a time, unless it begins as HTTP/2 does."""

    def __init__(self, server: Server, cell: int) -> None:
        self._server = server
        self._cell = cell
        self._received = b""
        self._h2: H2Connection | None = None
        # the method and the body of each open stream
        self._requests: dict[int, tuple[bytes, bytearray]] = {}
        self.idle = False  # it has served a request, and waits for the next one

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport
        self._server.connections.add(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self._server.connections.discard(self)

    def data_received(self, data: bytes) -> None:
        if self._h2 is None and data.startswith(b"PRI *"):
            self._h2 = H2Connection(H2Configuration(client_side=False))
            self._h2.initiate_connection()
        if self._h2 is not None:
            self._frames_received(self._h2, data)
            return
        self.idle = False
        self._received += data
        head, end, body = self._received.partition(b"\r\n\r\n")
        if not end:
            return
        at = head.lower().find(b"\r\ncontent-length:")
        if at >= 0 and len(body) < int(head[at + 17 :].partition(b"\r\n")[0]):
            return
        self._received = b""
        self._server.count(self._cell, head, body)
        asyncio.get_running_loop().call_later(self._server.latency_s, self._answer)

    def _answer(self) -> None:
        self.idle = True
        if not self.transport.is_closing():
            self.transport.write(RESPONSE)

    def _frames_received(self, h2: H2Connection, data: bytes) -> None:
        for event in h2.receive_data(data):
            if isinstance(event, RequestReceived):
                self.idle = False
                self._requests[event.stream_id] = (dict(event.headers)[b":method"], bytearray())
            elif isinstance(event, DataReceived):
                self._requests[event.stream_id][1].extend(event.data)
                h2.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
            elif isinstance(event, StreamEnded):
                self._server.count(self._cell, *self._requests[event.stream_id], is_stream=True)
                asyncio.get_running_loop().call_later(
                    self._server.latency_s, self._answer_stream, h2, event.stream_id
                )
            elif isinstance(event, StreamReset):
                self._requests.pop(event.stream_id, None)
        self.transport.write(h2.data_to_send())

    def _answer_stream(self, h2: H2Connection, stream: int) -> None:
        if self._requests.pop(stream, None) and not self.transport.is_closing():
            with contextlib.suppress(ProtocolError):  # the balancer has sent a GOAWAY
                h2.send_headers(stream, [(":status", "200"), ("content-length", str(len(BODY)))])
                h2.send_data(stream, BODY, end_stream=True)
            self.transport.write(h2.data_to_send())
        self.idle = not self._requests


class Server:
    """One process with `count` ports. It adds the ids of POSTs to the file `log`."""

    def __init__(
        self, count: int, log: Path, latency_s: float = 0.0, *, resets: bool = False
    ) -> None:
        """With `resets`, it resets its idle connections every RESET_EVERY_S."""
        self.latency_s = latency_s
        self.connections: set[_Connection] = set()
        self._cells = mmap.mmap(-1, CELL.size * (count + 1))  # the last one counts streams
        self._log = os.open(log, os.O_CREAT | os.O_WRONLY | os.O_APPEND)
        # here: it accepts before the process runs
        listeners = [_listener(resets=resets) for _ in range(count)]
        self.ports = [listener.getsockname()[1] for listener in listeners]
        self.pid = os.fork()
        if self.pid == 0:
            try:
                die_with_parent()
                signal.signal(signal.SIGTERM, signal.SIG_DFL)
                uvloop.run(self._serve(listeners, resets=resets))
            finally:
                os._exit(1)
        for listener in listeners:
            listener.close()

    @property
    def counts(self) -> dict[int, int]:
        """The requests so far, by port."""
        return {
            port: CELL.unpack_from(self._cells, at * CELL.size)[0]
            for at, port in enumerate(self.ports)
        }

    @property
    def streams(self) -> int:
        """How many of them came over HTTP/2."""
        return CELL.unpack_from(self._cells, len(self.ports) * CELL.size)[0]

    def kill(self) -> None:
        """kill -9; returns when the process is gone."""
        if self.pid:
            os.kill(self.pid, signal.SIGKILL)
            os.waitpid(self.pid, 0)
            os.close(self._log)
            self.pid = 0

    # In the process

    def count(self, cell: int, head: bytes, body: bytes, *, is_stream: bool = False) -> None:
        for index in (cell, len(self.ports)) if is_stream else (cell,):
            (count,) = CELL.unpack_from(self._cells, index * CELL.size)
            CELL.pack_into(self._cells, index * CELL.size, count + 1)
        if head.startswith(b"POST"):
            os.write(self._log, body + b"\n")

    async def _serve(self, listeners: Sequence[socket.socket], *, resets: bool) -> None:
        loop = asyncio.get_running_loop()
        for cell, listener in enumerate(listeners):
            await loop.create_server(
                lambda cell=cell: _Connection(self, cell), sock=listener, backlog=4096
            )
        while True:
            await asyncio.sleep(RESET_EVERY_S)
            for connection in tuple(self.connections) if resets else ():
                if connection.idle:
                    connection.transport.abort()


def _listener(*, resets: bool) -> socket.socket:
    listener = socket.socket()
    if resets:  # its connections inherit this: a close is a reset
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    listener.bind(("127.0.0.1", 0))
    listener.listen(4096)
    return listener


def received_posts(log: Path) -> Counter[bytes]:
    """How often each POST came to a server."""
    return Counter(log.read_bytes().split())


@contextlib.contextmanager
def dead_port(*, drops: bool) -> Iterator[int]:
    """A port that refuses connections, or drops them: the kernel does that if the backlog is full."""
    with contextlib.ExitStack() as stack:
        dead = stack.enter_context(socket.socket())
        dead.bind(("127.0.0.1", 0))  # without `listen`, connections are refused
        if drops:
            dead.listen(0)
            for _ in range(4):
                client = stack.enter_context(socket.socket())
                client.setblocking(False)
                client.connect_ex(dead.getsockname())
        yield dead.getsockname()[1]
