"""A client's connection in HTTP/1.1 and in HTTP/2.

Both have `start`, which returns a request with the methods `send`, `finish`, `read_head`, `read_body` and `close`.
"""

import asyncio
import contextlib
import socket
import ssl
from collections.abc import AsyncIterator
from dataclasses import dataclass

import ngh2

from tests.lab.interop.differential import wire
from tests.lab.interop.differential.scenario import PIECE_BYTES
from tests.support.clusters.default_cluster import SERVICE

Fields = list[tuple[str, str]]

_IP_BIND_ADDRESS_NO_PORT = 24
_HANDSHAKE_TIMEOUT_S = 3600  # the scenario has a deadline
_SLOW_BUFFER_BYTES = 16_384  # with large buffers, a slow reader would look like one that pauses
# Chromium's
_STREAM_WINDOW_BYTES = 6 * 2**20
_CONNECTION_WINDOW_BYTES = 15 * 2**20


@dataclass(frozen=True)
class Endpoint:
    """Where a client connects to, and how."""

    host: str
    port: int
    source: str
    tls: ssl.SSLContext | None
    reads_slowly: bool = False

    async def open(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        sock = socket.socket()
        try:
            sock.setblocking(False)
            sock.setsockopt(socket.IPPROTO_IP, _IP_BIND_ADDRESS_NO_PORT, 1)
            if self.reads_slowly:
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _SLOW_BUFFER_BYTES)
            sock.bind((self.source, 0))
            await asyncio.get_running_loop().sock_connect(sock, (self.host, self.port))
        except BaseException:
            sock.close()
            raise
        tls = {
            "ssl": self.tls,
            "server_hostname": SERVICE,
            "ssl_handshake_timeout": _HANDSHAKE_TIMEOUT_S,
        }
        reader, writer = await asyncio.open_connection(sock=sock, **(tls if self.tls else {}))
        if self.tls and self.reads_slowly:
            writer.transport.set_read_buffer_limits(2 * _SLOW_BUFFER_BYTES, _SLOW_BUFFER_BYTES)
        return reader, writer


def tls_context(*, http2: bool) -> ssl.SSLContext:
    """It verifies no certificate: the CPU time is needed for the proxies.

    `make -C tests/lab apps` has clients that do.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.set_alpn_protocols(["h2" if http2 else "http/1.1"])
    return context


class Http1Connection:
    """It has one request at a time, so it is its own request."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer
        self._method = ""
        self._chunked = False
        self._sent_all = self._read_all = False
        self._status = 0
        self._fields = dict[str, str]()

    @property
    def is_open(self) -> bool:
        return not self.writer.is_closing() and not self.reader.at_eof()

    def abort(self) -> None:
        self.writer.transport.abort()

    def start(self, method: str, target: str, fields: Fields, *, has_body: bool) -> Http1Connection:
        self._method = method
        self._chunked = has_body and "content-length" not in dict(fields)
        self._sent_all = not has_body
        self._read_all = False
        framing = [("transfer-encoding", "chunked")] if self._chunked else []
        if self.writer.is_closing():
            raise BrokenPipeError("the connection was closed before the request")
        self.writer.write(
            wire.encode_head(f"{method} {target} HTTP/1.1", [("host", SERVICE), *fields, *framing])
        )
        return self

    async def send(self, data: bytes) -> None:
        await wire.write(self.writer, wire.encode_chunk(data) if self._chunked else data)

    async def finish(self) -> None:
        if self._chunked:
            await wire.write(self.writer, wire.LAST_CHUNK)
        self._sent_all = True

    async def read_head(self) -> tuple[int, dict[str, str]]:
        status_line, self._fields = await wire.read_head(self.reader)
        self._status = int(status_line[1])
        return self._status, self._fields

    async def read_body(self, pace: wire.Pace) -> AsyncIterator[bytes]:
        if self._method != "HEAD" and self._status != 204:
            async for piece in wire.read_body(self.reader, self._fields, pace, until_close=True):
                yield piece
        self._read_all = True

    def close(self) -> None:
        """Ends the request. The connection stays open only if it can take another one."""
        if (
            not self._sent_all
            or not self._read_all
            or self._fields.get("connection", "").lower() == "close"
        ):
            self.abort()


class Http2Connection:
    """Frames are by nghttp2: h2 would need more CPU time than the proxy."""

    def __init__(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, endpoint: Endpoint
    ) -> None:
        self._reader = reader
        self._writer = writer
        self._scheme = "https" if endpoint.tls else "http"
        self.codec = ngh2.Connection(ngh2.Role.CLIENT, ngh2.Configuration(auto_window_update=False))
        window_bytes = 65_535 if endpoint.reads_slowly else _STREAM_WINDOW_BYTES
        self.codec.initiate_connection(
            {ngh2.Setting.ENABLE_PUSH: 0, ngh2.Setting.INITIAL_WINDOW_SIZE: window_bytes}
        )
        self.codec.set_local_window_size(_CONNECTION_WINDOW_BYTES)
        self.streams: dict[int, Http2Request] = {}
        self.is_open = True
        self.has_settings = asyncio.Event()  # also set if the connection has failed
        self._end = "the connection was closed"
        self._has_output = asyncio.Event()
        self._tasks = [
            asyncio.create_task(self._run(loop)) for loop in (self._read_frames, self._write_frames)
        ]
        self.flush()

    def flush(self) -> None:
        self._has_output.set()

    def abort(self) -> None:
        self.is_open = False
        self.has_settings.set()
        self._writer.transport.abort()
        for stream in self.streams.values():
            stream.end(self._end)
        for task in self._tasks:
            task.cancel()

    def start(self, method: str, target: str, fields: Fields, *, has_body: bool) -> Http2Request:
        if not self.is_open:
            raise ConnectionError(self._end)
        pseudo = [
            (":method", method),
            (":scheme", self._scheme),
            (":authority", SERVICE),
            (":path", target),
        ]
        encoded = [(name.encode(), value.encode()) for name, value in (*pseudo, *fields)]
        number = self.codec.send_request(encoded, end_stream=not has_body)
        self.streams[number] = Http2Request(self, number)
        self.flush()
        return self.streams[number]

    async def _run(self, loop) -> None:
        try:
            await loop()
        except (OSError, ngh2.NGH2Error) as error:
            self._end += f": {type(error).__name__}"
        self.abort()

    async def _read_frames(self) -> None:
        while data := await self._reader.read(1 << 20):
            self.codec.receive_data(data)
            self._handle_events()
            self.flush()

    async def _write_frames(self) -> None:
        while await self._has_output.wait():
            self._has_output.clear()
            data = self.codec.data_to_send()
            self._handle_events()
            if data:
                for stream in self.streams.values():
                    stream.wake_sender()
                # the reader ends the connection, after what has come already
                with contextlib.suppress(OSError):
                    await wire.write(self._writer, data)

    def _handle_events(self) -> None:
        for event in self.codec.events():
            if isinstance(event, ngh2.SettingsReceived):
                self.has_settings.set()
            elif isinstance(event, ngh2.GoAwayReceived):
                self.is_open = False
                self._end = f"GOAWAY with error {event.error_code}"
            elif stream := self.streams.get(getattr(event, "stream_id", 0)):
                stream.handle(event)
            elif isinstance(event, ngh2.DataReceived):
                self.acknowledge(len(event.data), event.stream_id)

    def acknowledge(self, size_bytes: int, number: int) -> None:
        with contextlib.suppress(ngh2.NGH2Error):  # the connection has ended
            self.codec.acknowledge_received_data(size_bytes, number)
        self.flush()


class Http2Request:
    def __init__(self, connection: Http2Connection, number: int) -> None:
        self._connection = connection
        self._number = number
        # None: the response is complete
        self._received = asyncio.Queue[dict[str, str] | bytes | Exception | None]()
        self._may_send = asyncio.Event()
        self._may_send.set()
        self._is_closed = False
        self._unread_bytes = 0

    def handle(self, event: ngh2.Event) -> None:
        if isinstance(event, ngh2.ResponseReceived):
            self._received.put_nowait(
                {name.decode(): value.decode() for name, value in event.headers}
            )
        elif isinstance(event, ngh2.DataReceived):
            self._unread_bytes += len(event.data)
            self._received.put_nowait(event.data)
        elif isinstance(event, ngh2.StreamClosed):
            self.end(f"the stream was closed with error {event.error_code}")
        if getattr(event, "end_stream", False):
            self._received.put_nowait(None)

    def end(self, reason: str) -> None:
        self._is_closed = True
        self._may_send.set()
        self._received.put_nowait(ConnectionError(reason))

    def wake_sender(self) -> None:
        if (
            not self._may_send.is_set()
            and self._connection.codec.queued_body_size(self._number) < PIECE_BYTES
        ):
            self._may_send.set()

    async def send(self, data: bytes, *, end: bool = False) -> None:
        await self._may_send.wait()
        if self._is_closed:  # a complete response may be followed by a reset: RFC 9113, section 8.1
            return
        self._connection.codec.send_data(self._number, data, end_stream=end)
        self._may_send.clear()
        self.wake_sender()
        self._connection.flush()

    async def finish(self) -> None:
        await self.send(b"", end=True)

    async def _next(self):
        item = await self._received.get()
        if isinstance(item, Exception):
            raise item
        return item

    async def read_head(self) -> tuple[int, dict[str, str]]:
        fields = await self._next()
        return int(fields[":status"]), fields

    async def read_body(self, pace: wire.Pace) -> AsyncIterator[bytes]:
        while (piece := await self._next()) is not None:
            yield piece
            await pace.wait(len(piece))
            self._unread_bytes -= len(piece)
            self._connection.acknowledge(len(piece), self._number)

    def close(self) -> None:
        del self._connection.streams[self._number]
        if not self._is_closed:
            with contextlib.suppress(ngh2.NGH2Error):  # the connection has ended
                self._connection.codec.reset_stream(self._number)
        self._connection.acknowledge(self._unread_bytes, self._number)


async def connect(endpoint: Endpoint, *, http2: bool) -> Http1Connection | Http2Connection:
    reader, writer = await endpoint.open()
    if not http2:
        return Http1Connection(reader, writer)
    connection = Http2Connection(reader, writer, endpoint)
    try:
        await connection.has_settings.wait()
    except asyncio.CancelledError:
        connection.abort()
        raise
    return connection
