"""An HTTP/2 connection to a server, and its streams.

The connection has one ResponseStream for each request that it carries at a time. To their
Upstreams, these look like HTTP/1.1 connections, and they are kept idle, retried and closed in the
same way. The connection ends with the last of them.
"""

import asyncio
import errno
import logging
import ssl
from collections.abc import Awaitable, Callable
from typing import cast

from gslb.balancer.proxy.runtime import Runtime
from gslb.balancer.proxy.servers.protocols import UpstreamProtocol
from gslb.balancer.proxy.servers.server_connections import ServerConnections
from gslb.balancer.proxy.servers.upstream import Upstream
from gslb.common.logs import is_repeat
from gslb.http import grpc
from gslb.http.http2.codec import (
    SERVER_STREAMS_MAX,
    Event,
    GoAwayReceived,
    Http2Codec,
    InformationalResponseReceived,
    ResponseReceived,
    SettingsReceived,
)
from gslb.http.http2.frames import INTERNAL_ERROR, NO_ERROR, PROTOCOL_ERROR, REFUSED_STREAM
from gslb.http.http2.messages import (
    CHUNKED_FIELD,
    Fields,
    body_length,
    request_fields,
    status_line,
    write_head,
)
from gslb.http.http2.multiplexer import Multiplexer
from gslb.http.http2.stream import StreamTransport
from gslb.http.request_head import CHUNKED, parse_length
from gslb.http.response_head import RESPONSE_HEAD_BYTES_MAX, UNTIL_CLOSE
from gslb.http.tls.contexts import HTTP2
from gslb.model.server_address import server_address

# Clients decide how many streams we reset. Servers close a connection after a few hundred resets
# (CVE-2023-44487), and with it the streams of other clients. So after this many, new requests use
# another connection.
RESETS_MAX = 50

# If a body is shorter than its content-length, ngh2 0.3.0 never returns its last frame (up to
# 16 KiB) to the connection's window. So after this many broken responses, new requests use another
# connection: by then, 256 MiB of 2 GiB may be lost.
BROKEN_RESPONSES_MAX = 16_384

# Where HTTP/2 is optional, a server that doesn't speak it is tried again after this time.
HTTP2_RETRY_S = 60.0

# If such a server begins with a GOAWAY, it is tried again after this time. A draining node does
# that, and still takes HTTP/1.1 requests.
DRAINING_RETRY_S = 1.0

# This limits the heads of interim responses that pile up for a slow client.
HEADS_BYTES_MAX = 2 * RESPONSE_HEAD_BYTES_MAX

# The field as the proxy spells it when it adds Date, which most gRPC servers omit.
_CHUNKED_CALL_FIELD = (b"Transfer-Encoding", b"chunked")

log = logging.getLogger("gslb.worker")


class NoHttp2(ConnectionError):
    """The server has accepted the connection, but has not begun HTTP/2."""


class StreamReset(Exception):
    """The server has ended a stream before its response was complete."""

    def __init__(self, error: int) -> None:
        super().__init__(f"HTTP/2 error {error}")
        self.error = error


class ServerConnection(Multiplexer):
    """An HTTP/2 connection to a server, which carries several requests at a time.

    `open_stream` creates it when no existing connection has room. It closes when its last stream
    has closed.

    Args:
        connections: All connections to this server.
        keep_until: When the connection is too old for new requests. See Upstream.

    Attributes:
        opened: Gets None when the server's settings have come, or the error.
        waiting: The number of Upstreams that wait for `opened`.
        is_retired: Whether the connection has stopped taking new requests.
    """

    # Read to the end, because a server may close right after its last responses.
    reads_to_end = True

    def __init__(self, connections: ServerConnections, keep_until: float) -> None:
        super().__init__(Http2Codec(is_server=False))
        self._connections = connections
        self.keep_until = keep_until
        self.scheme = b"http" if connections.tls is None else b"https"
        self.opened: asyncio.Future[Exception | None] = self.loop.create_future()
        self.waiting = 0
        self.is_retired = False

        self._resets = 0
        self._broken_responses = 0
        self._has_answered = False
        # This is set if the server sends a GOAWAY with an error that a request may have caused.
        self._goaway_error: StreamReset | None = None

        self.is_shared = connections.protocol is not UpstreamProtocol.HTTP2_UNSHARED
        if self.is_shared:
            connections.shared.append(self)

    @property
    def has_room(self) -> bool:
        """Whether the server's limit of concurrent streams allows one more."""
        streams_max = self._connections.streams_max or SERVER_STREAMS_MAX
        return len(self.transports) + self.waiting < streams_max

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)

        # Close the connection if the attempt was given up in the meantime, or if the server hasn't
        # chosen HTTP/2 in the TLS handshake.
        tls = transport.get_extra_info("ssl_object")
        if self.opened.done():
            self.close()
        elif tls is not None and tls.selected_alpn_protocol() != HTTP2:
            self._has_answered = True
            self.close()

    def data_received(self, data: bytes) -> None:
        self._has_answered = True
        super().data_received(data)

    def _take_other(self, event: Event) -> None:
        """Handle the events that only a client receives: responses, SETTINGS and GOAWAY."""
        if type(event) is ResponseReceived or type(event) is InformationalResponseReceived:
            stream = self.streams.get(event.stream_id)
            if isinstance(stream, ResponseStream):
                stream.receive_head(
                    event.headers, end=type(event) is ResponseReceived and event.end_stream
                )
        elif type(event) is SettingsReceived:
            self._connections.streams_max = self.codec.streams_max
            if not self.opened.done():
                self.opened.set_result(None)
        elif type(event) is GoAwayReceived:
            if event.error_code not in (NO_ERROR, INTERNAL_ERROR, REFUSED_STREAM):
                self._goaway_error = StreamReset(event.error_code)
            self.retire()

    def count_reset(self) -> None:
        """Count a stream that we have reset, and retire the connection at RESETS_MAX."""
        self._resets += 1
        if self._resets == RESETS_MAX:
            self.loop.call_soon(self.retire)

    def count_broken_response(self) -> None:
        """Count an incomplete response, and retire the connection at BROKEN_RESPONSES_MAX."""
        self._broken_responses += 1
        if self._broken_responses == BROKEN_RESPONSES_MAX:
            self.loop.call_soon(self.retire)

    # Closing

    def retire(self) -> None:
        """Take no new requests, and close after the current ones."""
        self._stop_sharing()

        idle = [transport for transport in self.transports if not transport.stream]
        for transport in idle:
            transport.connection_lost(None)

    def _stop_sharing(self) -> None:
        if not self.is_retired:
            self.is_retired = True
            if self.is_shared:
                self._connections.shared.remove(self)

    def remove(self, transport: StreamTransport) -> None:
        self.transports.discard(transport)
        self.close_if_unused()

    def close_if_unused(self) -> None:
        if not self.transports and not self.waiting:
            self.give_up(ConnectionAbortedError())

    def connect_failed(self, error: Exception) -> None:
        """Give up a connection that could not be opened.

        It may already have a transport. uvloop has closed that, but `is_closing` denies it and
        `write` raises.
        """
        self.is_closed = True
        self.give_up(error)

    def give_up(self, error: Exception) -> None:
        """Close the connection, which may not be open yet. Those waiting for it get `error`."""
        self._stop_sharing()
        if not self.opened.done():
            self.opened.set_result(error)

        # There is no transport unless `connection_made` was called.
        if hasattr(self, "transport"):
            self.close()
            # As with HTTP/1.1, don't wait for the server to close its side.
            self.transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self._stop_sharing()

        # The connection has ended before the server's settings arrived. If the server did answer,
        # it speaks another protocol, which is worth logging unless HTTP/2 is optional.
        if not self.opened.done():
            if (
                self._has_answered
                and self._connections.protocol is not UpstreamProtocol.HTTP2_OPTIONAL
            ):
                _log_missing_http2(server_address(self._connections.host, self._connections.port))
            self.opened.set_result(NoHttp2(errno.ECONNRESET, "the server sent no settings"))

        super().connection_lost(self._goaway_error or exc)


class ResponseStream(StreamTransport):
    """Translates an Upstream's HTTP/1.1 requests to frames, and the responses back.

    Attributes:
        is_grpc: Whether the current response is that of a gRPC call.
        grpc_status: That of the call, once it has arrived.
        is_trailers_only: Whether that status has come in the head, which has ended the call.
    """

    __slots__ = ("_is_head_request", "grpc_status", "is_grpc", "is_trailers_only")
    connection: ServerConnection

    # Requests

    def _write_head(self, data: bytes) -> bytes:
        """Open a stream with the request head in `data`, and return the data after it."""
        connection = self.connection
        end = data.index(b"\r\n\r\n") + 4
        head = data[:end]
        lowered = head.lower()
        length = body_length(lowered, 0)
        upgrades = b"\nupgrade:" in lowered

        # Reset the state of the previous exchange.
        self._is_ended = False
        self._is_read = False
        self._is_sent = False
        self.is_grpc = self.is_trailers_only = False
        self._is_head_request = data.startswith(b"HEAD ")
        self._expected = UNTIL_CLOSE
        self.grpc_status: bytes | None = None

        # An upgrade is refused here, so that the Connector opens an HTTP/1.1 connection for it.
        if not (upgrades or connection.is_retired):
            fields = request_fields(head, connection.scheme)
            self.stream = connection.codec.send_request(fields, end=not length)
        if not self.stream:
            # The stream ids may be used up, so stop using this connection.
            if not upgrades:
                connection.loop.call_soon(connection.retire)
            self._lose(exc=StreamReset(REFUSED_STREAM), soon=True)
            return b""

        connection.streams[self.stream] = self
        self._begin_body(length)
        return data[end:]

    def _send_body(self, data: bytes, trailers: Fields, *, end: bool) -> None:
        """Drop trailers on a shared connection (see `protocols.py`). gRPC calls have none."""
        super()._send_body(data, () if self.connection.is_shared else trailers, end=end)

    # Responses

    def receive_head(self, fields: Fields, *, end: bool) -> None:
        """Convert the head of an interim or final response to HTTP/1.1, for the Upstream.

        Args:
            fields: The header fields. nghttp2 has checked that `:status` is the first.
            end: Whether the server has ended the stream with this head, so that no body follows.
        """
        values = dict(fields)
        status = values[b":status"]
        length = parse_length(values[b"content-length"]) if b"content-length" in values else None
        self.is_grpc = grpc.is_type(values.get(b"content-type", b""))
        kept = list(fields[1:])

        # Choose the HTTP/1.1 framing of the body. Interim responses have none.
        if status < b"200":
            pass
        elif self._is_head_request or status in (b"204", b"304"):
            self._expected = 0
        elif end:
            self._expected = 0
            self.grpc_status = grpc.status_of(fields) if self.is_grpc else None
            self.is_trailers_only = self.grpc_status is not None
            if length is None:
                kept.append((b"content-length", b"0"))
        elif length is None or self.is_grpc or b"trailer" in values:
            # Use chunks if the length is unknown, or if trailers may follow, which need chunks.
            self._expected = CHUNKED
            if b"content-length" in values:
                kept = [field for field in kept if field[0] != b"content-length"]
            kept.append(_CHUNKED_CALL_FIELD if self.is_grpc else CHUNKED_FIELD)
        else:
            self._expected = length

        head = write_head(status_line(status), kept)
        self._head += head
        if not head or len(self._head) > HEADS_BYTES_MAX:
            self._lose(PROTOCOL_ERROR)
        else:
            self._is_ended = end
            self.connection.ready[self] = None

    def receive_trailers(self, fields: Fields) -> None:
        if self.is_grpc:
            self.grpc_status = grpc.status_of(fields)
        super().receive_trailers(fields)

    def _end_reading(self) -> None:
        """Free the stream: the Upstream may send its next request once it has the response."""
        self._is_read = True
        self._leave_stream(NO_ERROR)
        self._resume_writing()

    def deliver(self) -> None:
        super().deliver()
        if self.connection.is_retired and not self.stream:
            self._lose()

    # Closing

    def _reset(self, error: int) -> None:
        self.connection.count_reset()
        super()._reset(error)

    def stream_closed(self, error: int) -> None:
        if not self._is_ended:
            self.connection.count_broken_response()
            # Undo any backpressure, because the request may be sent again.
            self._resume_writing()
            self._lose(exc=StreamReset(error))

    def connection_lost(self, exc: Exception | None) -> None:
        """Fail the stream, unless its response is complete and only waits for delivery."""
        if not (self.stream and self._is_ended):
            self._resume_writing()
            self._lose(exc=exc)


async def open_stream(
    upstream: Upstream,
    connections: ServerConnections,
    runtime: Runtime,
    connect: Callable[[asyncio.Protocol], Awaitable[object]],
) -> None:
    """Give `upstream` a transport, on a new connection if no other one has room.

    The caller limits the time.

    Args:
        upstream: The new Upstream.
        connections: Its pool.
        runtime: The state of the worker's proxy.
        connect: Connects a protocol to the server.

    Raises:
        OSError: If `connect` fails, or if the server takes no HTTP/2 requests.
    """
    now = runtime.now

    # Try again if the connection turns out to be full or retired once it is open.
    while True:
        existing = _find_shared(connections, now)
        connection = existing or ServerConnection(connections, upstream.keep_until)

        # Reserve a stream, which also keeps the connection from being closed as unused.
        connection.waiting += 1
        try:
            try:
                if existing is None:
                    await _connect(connection, connect)
                # Other requests wait for the same future, so a timeout must not cancel it.
                error = await asyncio.shield(connection.opened)
            finally:
                connection.waiting -= 1

            # With ALPN, a server without HTTP/2 chooses no protocol, or ends the handshake with an
            # alert.
            is_optional = connections.protocol is UpstreamProtocol.HTTP2_OPTIONAL
            if is_optional and isinstance(error, NoHttp2 | ssl.SSLError):
                connections.http2_missing_until = runtime.now + HTTP2_RETRY_S
                raise NoHttp2(errno.EPROTONOSUPPORT, "the server doesn't speak HTTP/2")
            if error is not None:
                raise error

            if not connection.is_retired and len(connection.transports) < connections.streams_max:
                upstream.keep_until = connection.keep_until
                ResponseStream(connection, upstream)
                return

            # If even a new connection takes no requests, another one wouldn't help.
            if existing is None and connection.is_retired:
                if is_optional:
                    connections.http2_missing_until = runtime.now + DRAINING_RETRY_S
                raise ConnectionRefusedError(errno.ECONNREFUSED, "the server accepts no requests")
        finally:
            connection.close_if_unused()


def _find_shared(connections: ServerConnections, now: float) -> ServerConnection | None:
    """Return a connection that has room, and whose lifetime isn't over."""
    for connection in cast("list[ServerConnection]", connections.shared):
        if connection.has_room and connection.keep_until >= now:
            return connection
    return None


async def _connect(
    connection: ServerConnection, connect: Callable[[asyncio.Protocol], Awaitable[object]]
) -> None:
    """Open the connection. If that fails, all who wait for it get the same error."""
    try:
        await connect(connection)
    except OSError as error:
        # The traceback refers to the connection, and would make a reference cycle.
        connection.connect_failed(error.with_traceback(None))
    except asyncio.CancelledError:
        connection.connect_failed(TimeoutError())
        raise
    except Exception:
        connection.connect_failed(ConnectionAbortedError())
        raise


def _log_missing_http2(address: str) -> None:
    if is_repeat("no HTTP/2", address):
        return
    log.error(
        "the server %s doesn't speak HTTP/2",
        address,
        extra={"remedy": "remove http2 from its pool"},
    )
