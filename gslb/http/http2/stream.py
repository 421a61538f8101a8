"""A transport for a protocol that speaks HTTP/1.1. It carries one HTTP/2 stream after another.

So a request over HTTP/2 takes the same path as any other: routes, limits, sessions, retries, logs
and drains need no second implementation. The subclasses are RequestStream, to a client, and
ResponseStream, to a server.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Iterable
from itertools import accumulate, takewhile
from typing import Any, Protocol

from gslb.common.tasks import Contained
from gslb.http.chunked import ChunkDecoder
from gslb.http.http2.codec import Http2Codec
from gslb.http.http2.frames import CANCEL, PROTOCOL_ERROR
from gslb.http.http2.messages import Fields, read_fields, write_head
from gslb.http.http2.window import StreamWindow, Windows
from gslb.http.request_head import CHUNKED
from gslb.http.response_head import UNTIL_CLOSE

# The protocol's writing is paused when more than this is queued for the peer.
QUEUED_BYTES_MAX = 65_536

# At most this much is delivered at once, like one read from a socket. The protocol can pause before
# it gets the rest.
DELIVERED_BYTES_MAX = 262_144
# Smaller parts of a body are joined as they arrive, because each costs 40 bytes of memory.
SMALL_PART_BYTES = 1_024


class StreamCarrier(Protocol):
    """What a StreamTransport needs from its HTTP/2 connection. See Multiplexer."""

    codec: Http2Codec
    loop: asyncio.AbstractEventLoop
    transport: asyncio.Transport
    windows: Windows
    transports: set[StreamTransport]
    streams: dict[int, StreamTransport]
    ready: dict[StreamTransport, None]
    watched: set[StreamTransport]

    def flush(self) -> None: ...
    def flush_soon(self) -> None: ...
    def remove(self, transport: StreamTransport) -> None: ...


class StreamTransport(asyncio.Transport, ABC):
    """Translates between the bytes of HTTP/1.1 and the frames of one stream at a time.

    Attributes:
        connection: The HTTP/2 connection.
        stream: The id of the current stream; 0 without one.
    """

    __slots__ = (
        "_body",
        "_closing",
        "_expected",
        "_head",
        "_is_ended",
        "_is_lost",
        "_is_read",
        "_is_sent",
        "_last_chunk",
        "_left",
        "_paused",
        "_payload",
        "_protocol",
        "_unacknowledged",
        "_window",
        "_write_paused",
        "connection",
        "stream",
    )

    def __init__(self, connection: StreamCarrier, protocol: asyncio.Protocol) -> None:
        super().__init__()
        self.connection = connection
        self.stream = 0
        self._protocol = protocol
        self._closing = False
        self._is_lost = False
        self._paused = False
        self._write_paused = False

        # These describe the incoming message. The first three hold data that the protocol doesn't
        # have yet.
        self._head = b""
        self._payload: list[bytes] = []
        self._last_chunk = b""
        # This is the rest of the body: a number of bytes, CHUNKED, or UNTIL_CLOSE without framing.
        self._expected = 0
        self._unacknowledged = 0
        # Only a body that arrives in parts gets a window of its own.
        self._window: StreamWindow | None = None
        self._is_ended = False  # completely received
        self._is_read = False  # completely delivered

        # These describe the outgoing message. `_left` is the rest of its body, like `_expected`. It
        # is 0 if a head comes next.
        self._left = 0
        self._body: ChunkDecoder | None = None
        self._is_sent = False  # completely passed to the codec

        connection.transports.add(self)
        protocol.connection_made(self)

    @abstractmethod
    def _write_head(self, data: bytes) -> bytes:
        """Send the head at the start of `data`, call `_begin_body`, and return the rest."""

    @abstractmethod
    def stream_closed(self, error: int) -> None:
        """Called when both sides have ended the stream, or one has reset it."""

    # Receiving

    def receive(self, data: bytes, *, end: bool) -> None:
        """Take a part of the body. `deliver` gives the protocol the parts of one turn together."""
        self._unacknowledged += len(data)

        if self._expected >= 0:
            # The body must have the announced length. nghttp2 checks this, too.
            if len(data) > self._expected or (end and len(data) != self._expected):
                self._lose(PROTOCOL_ERROR)
                return
            self._expected -= len(data)

        if data and not self._closing:
            if self._payload and len(self._payload[-1]) < SMALL_PART_BYTES:
                self._payload[-1] += data
            else:
                self._payload.append(data)
        self._is_ended = end
        self.connection.ready[self] = None

    def receive_trailers(self, fields: Fields) -> None:
        """Take the end of the message. HTTP/1.1 has trailers only after chunks."""
        if self._expected == CHUNKED:
            self._last_chunk = write_head(b"0", fields)
        self.receive(b"", end=True)

    def deliver(self) -> None:
        """Give the protocol what was received, as HTTP/1.1, unless it is paused."""
        if self._paused and not self._closing:
            return

        # Leave any excess for a later turn, and open the window only for what is delivered now.
        parts = self._payload
        size = self._unacknowledged
        has_excess = size > DELIVERED_BYTES_MAX and not self._closing
        if has_excess:
            sizes = list(takewhile(DELIVERED_BYTES_MAX.__ge__, accumulate(map(len, parts))))
            parts = parts[: len(sizes)]
            size = sizes[-1]
        if size:
            self._open_window(size)

        # Hold back the last bytes of a message with a length until its stream has ended. The
        # message would look complete, although the stream may still be reset.
        if self._closing or self._is_read or not (self._expected or self._is_ended or has_excess):
            return

        # Assemble the head and the payload, in a chunk if the message is chunked.
        is_chunked = self._expected == CHUNKED
        if is_chunked and parts:
            pieces = [self._head, b"%x\r\n" % sum(map(len, parts)), *parts, b"\r\n"]
        else:
            pieces = [self._head, *parts]
        self._head = b""
        del self._payload[: len(parts)]

        if has_excess:
            self.connection.ready[self] = None
        elif self._is_ended:
            if is_chunked:
                pieces.append(self._last_chunk or b"0\r\n\r\n")
                self._last_chunk = b""
            # Few requests have a window. Testing for it here saves the others a call.
            if self._window is not None:
                self._release_window()
            self._end_reading()

        if data := b"".join(pieces):
            self._pass_on(data)

    def _pass_on(self, data: bytes) -> None:
        self._protocol.data_received(data)

    def _end_reading(self) -> None:
        """Called just before the protocol gets the end of the message."""
        self._is_read = True

    def _open_window(self, delivered_bytes: int) -> None:
        """Let the peer send as much again, or more if the window limits its speed."""
        connection = self.connection
        connection.codec.acknowledge(delivered_bytes, self.stream)
        self._unacknowledged -= delivered_bytes
        if self._is_ended or self._closing:
            return

        now = connection.loop.time()
        if self._window is None:
            self._window = StreamWindow(now)
        if connection.windows.delivered(self._window, delivered_bytes, now):
            connection.codec.grow_window(self.stream, self._window.size_bytes)

    def _release_window(self) -> None:
        if self._window is not None:
            self.connection.windows.release(self._window)
            self._window = None

    def get_read_buffer_size(self) -> int:
        """Return the bytes that were received, and that the protocol doesn't have yet."""
        return len(self._head) + sum(map(len, self._payload)) + len(self._last_chunk)

    def pause_reading(self) -> None:
        self._paused = True

    def resume_reading(self) -> None:
        """Resume later in the turn, like a socket: the protocol may have buffered older data."""
        self._paused = False
        self.connection.ready[self] = None
        self.connection.flush_soon()

    def is_reading(self) -> bool:
        return not self._paused and not self._closing

    # Sending

    def write(self, data: Any) -> None:
        """Send a message, or a part of it. A head must be written as a whole."""
        if self._closing or not data:
            return

        self.connection.flush_soon()
        if not self._left:
            data = self._write_head(data)
        if data and self._left:
            self._write_body(data)

    def writelines(self, list_of_data: Iterable[Any]) -> None:
        self.write(b"".join(list_of_data))

    def _begin_body(self, length: int) -> None:
        self._left = length
        if length == CHUNKED:
            self._body = ChunkDecoder()
        elif not length:
            self._end_writing()

    def _write_body(self, data: bytes) -> None:
        """Remove the HTTP/1.1 framing from a part of the body, and send it."""
        body = self._body
        done = False
        trailers: Fields = ()

        if body is not None:
            data = b"".join(body.feed(data))
            if done := body.rest.endswith(b"\r\n\r\n"):
                trailers = read_fields(body.rest)
        elif self._left != UNTIL_CLOSE:
            self._left -= len(data)
            done = not self._left

        if self.stream:
            self._send_body(data, trailers, end=done)

        # Finish the message, or apply backpressure until `check_queue` finds room again.
        if done:
            self._end_writing()
        elif not self._write_paused and self.get_write_buffer_size() > QUEUED_BYTES_MAX:
            self._flush_or_pause()

    def _flush_or_pause(self) -> None:
        """Pause the protocol only if the peer is slow, because it may then use a temporary file."""
        self.connection.flush()
        if self.get_write_buffer_size() > QUEUED_BYTES_MAX:
            self._write_paused = True
            self.connection.watched.add(self)
            self._protocol.pause_writing()

    def _send_body(self, data: bytes, trailers: Fields, *, end: bool) -> None:
        codec = self.connection.codec
        codec.send_data(self.stream, data, end=end and not trailers)
        if trailers:
            codec.send_trailers(self.stream, trailers)

    def _end_writing(self) -> None:
        self._left = 0
        self._body = None
        self._is_sent = True

    def check_queue(self) -> None:
        """Resume the protocol's writing if the connection has sent enough of the queue."""
        if self.get_write_buffer_size() <= QUEUED_BYTES_MAX // 2:
            self.connection.watched.discard(self)
            self._resume_writing()

    def _resume_writing(self) -> None:
        if self._write_paused:
            self._write_paused = False
            self._protocol.resume_writing()

    # Closing

    def _leave_stream(self, error: int = CANCEL) -> None:
        """Forget the current stream, and reset it if it is still open."""
        connection = self.connection

        # Data that nobody will read must not narrow the connection's window forever.
        if self._unacknowledged:
            connection.codec.acknowledge(self._unacknowledged, self.stream)
            self._unacknowledged = 0
            connection.flush_soon()
        self._release_window()

        if connection.streams.pop(self.stream, None) is not None:
            self._reset(error)
        connection.watched.discard(self)
        self.stream = 0

    def _reset(self, error: int) -> None:
        self.connection.codec.reset(self.stream, error)
        self.connection.flush_soon()

    def _lose(
        self, error: int = CANCEL, exc: Exception | None = None, *, soon: bool = False
    ) -> None:
        """End the stream and this transport.

        Args:
            error: The code of the RST_STREAM, if the stream is still open.
            exc: What the protocol's `connection_lost` gets.
            soon: Notify the protocol in the next turn, because it is the caller.
        """
        if self._is_lost:
            return
        self._is_lost = True
        self._closing = True

        self._leave_stream(error)
        self._head = b""
        self._payload = []
        self._last_chunk = b""
        self.connection.remove(self)

        if soon:
            self.connection.loop.call_soon(self._notify_lost, exc)
        else:
            self._notify_lost(exc)

    def _notify_lost(self, exc: Exception | None) -> None:
        protocol = self._protocol
        # Break the reference cycle with the protocol.
        del self._protocol
        # The other streams of a lost connection must still be told.
        with Contained("the end of a request"):
            protocol.connection_lost(exc)

    def connection_lost(self, exc: Exception | None) -> None:
        """Called when the HTTP/2 connection has ended."""
        self._lose(exc=exc)

    def abort(self) -> None:
        self._lose(soon=True)

    def close(self) -> None:
        self.abort()

    # The rest of asyncio.Transport

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        assert isinstance(protocol, asyncio.Protocol)
        self._protocol = protocol

    def get_protocol(self) -> asyncio.BaseProtocol:
        return self._protocol

    def is_closing(self) -> bool:
        return self._closing

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Return information about the transport.

        `http2` is the connection, and `send_window` the bytes that the peer allows on this stream.
        There is no `ssl_object`, because TLS ends at the connection.
        """
        if name == "http2":
            return self.connection
        if name == "send_window":
            return self.connection.codec.send_window_bytes(self.stream) if self.stream else 0
        if name == "ssl_object":
            return default
        return self.connection.transport.get_extra_info(name, default)

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Do nothing: the limit is QUEUED_BYTES_MAX."""

    def get_write_buffer_size(self) -> int:
        return self.connection.codec.queued_bytes(self.stream) if self.stream else 0
