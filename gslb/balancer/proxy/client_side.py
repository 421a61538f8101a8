"""The client's side of a request: who the client is, flow control, its progress, and the end."""

import asyncio
import math
from abc import abstractmethod
from collections.abc import Callable
from typing import Protocol

from gslb.balancer.proxy.phases import STREAMING, WAITING
from gslb.balancer.proxy.response_writer import BufferedBody, ResponseWriter
from gslb.balancer.proxy.runtime import Runtime
from gslb.balancer.proxy.servers.upstream import WRITE_BUFFER_HIGH_BYTES, Upstream
from gslb.balancer.proxy.servers.upstream_request import (
    NOT_CONNECTED,
    SLOW_SERVER,
    UpstreamRequest,
)
from gslb.balancer.proxy.tunnel import Tunnel
from gslb.common.fair_share import Progress
from gslb.http.chunked import ChunkedBody, EditedTrailers, ObservedChunks
from gslb.http.client_address import client_key
from gslb.http.listeners.http_server import (
    BUSY,
    CLOSED,
    IDLE,
    LINGERING,
    PIPELINED,
    TUNNEL,
    HttpConnection,
)
from gslb.http.proxy_protocol import ConnectionAddresses
from gslb.http.socket_reader import SLOW_SINK, unacknowledged_bytes
from gslb.model import BuiltinLimit

# An HTTP/2 client that has not taken this much of a response has closed its window.
WINDOW_BYTES_MIN = 16_384

# These are reasons to pause reading, like SLOW_SERVER and NOT_CONNECTED.
CLIENT_LEFT = 8
SLOW_DISK = 16


class Upload(BufferedBody, Protocol):
    """What the ResourceGuard needs of an `UnfinishedRequest`."""

    has_overflowed: bool

    @property
    def lacks_disk_space(self) -> bool: ...
    def sweep(self, now: float) -> None: ...
    def overflow(self) -> None: ...


class ClientSide(HttpConnection):
    """What the stages of a request use of the client's connection. `Connection` adds the parsing.

    Attributes:
        forwarded_for: The client of the current request, if a proxy or another node has named it.
        sent_host: See `Request.sent_host`. It is the default host if the request has none.
        upload: The buffered body of the current request.
        is_grpc_stream: Whether that is a gRPC stream, whose client may be silent without stalling.
    """

    __slots__ = (
        "_body_bytes",
        "_chunks",
        "_is_forwarder",
        "_is_invalid",
        "_progress",
        "_progress_of",
        "forwarded_for",
        "is_grpc_stream",
        "listener_address",
        "peer",
        "request",
        "sent_host",
        "tunnel",
        "upload",
        "writer",
    )
    write_buffer_bytes = WRITE_BUFFER_HIGH_BYTES
    runtime: Runtime
    request: UpstreamRequest

    def __init__(self, runtime: Runtime, scheme: bytes, source: str, listener_address: str) -> None:
        super().__init__(runtime, scheme, source)
        self.listener_address = listener_address
        self.forwarded_for = b""
        self.sent_host = ""
        self.upload: Upload | None = None
        self.is_grpc_stream = False

        # This parses the body of the current request, if that is chunked.
        self._chunks: ChunkedBody | ObservedChunks | EditedTrailers | None = None
        # This becomes true when the peer turns out to be an edge or another region.
        self._is_forwarder = False
        # This becomes true when the client sends an invalid request.
        self._is_invalid = False

        # These detect a stalled client. `_body_bytes` counts the bytes of bodies that arrived after
        # their head. `_progress` is set while the request with the number `_progress_of` waits for
        # the client.
        self._body_bytes = 0
        self._progress: Progress | None = None
        self._progress_of = 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        runtime = self.runtime
        self.peer = runtime.peer(self.address, self._scheme)
        if self._scheme == b"https" and transport.get_extra_info("peercert"):
            self.peer = self.peer._replace(certificate=self.socket.certificate())

        # A trusted proxy may have terminated TLS, so accept absolute targets with any scheme.
        if self.peer.trusted:
            self._target_scheme = b""

        self.writer = ResponseWriter(runtime, self.transport)

    def response_done(self) -> None:
        """Start the next request after a complete response, or close the connection."""
        runtime = self.runtime
        if self in runtime.sweep_schedule.resting:
            runtime.sweep_schedule.wake(self)
        self.forwarded_for = b""
        if self.writer.closing or self.request.body_left:
            # If the client may still be sending, linger before closing. Unread data would cause a
            # reset, which can destroy the response before the client has read it.
            has_body = bool(self.request.body_left)
            may_send = has_body or self._is_invalid or bool(self.socket.paused)
            expects_body = has_body and self.writer.minor == 1 and not self._is_invalid
            self._end(linger=may_send, expects_body=expects_body)
        elif self.write_paused or self._buffer:
            self._wait_for_next()
        else:
            # This is the common case of `_wait_for_next`, inlined to save a call.
            self.phase = IDLE
            self.deadline = runtime.keepalive_deadline

    def _process_buffered(self) -> None:
        """Process the data that was buffered while reading was paused."""
        data = self._buffer
        self._buffer = b""
        if data:
            self._receive_slow_path(data)

    # For the RequestHandler

    def addresses(self) -> ConnectionAddresses:
        """Return the addresses of the current request, for a PROXY header."""
        client = self.client_address()
        is_peer = client == self.peer.address and not self._source
        return self.socket.addresses(client.decode(), has_port=is_peer)

    def mark_forwarder(self) -> None:
        """Note that the peer has sent a request with the signature of our cluster."""
        if not self._is_forwarder:
            self._is_forwarder = True
            self.runtime.clients.add_forwarder(self.address)

    @property
    def is_harmed_by_goaway(self) -> bool:
        """Whether it is HTTP/2 from a client that may fail its requests at a GOAWAY."""
        connection = self.transport.get_extra_info("http2")
        return not (connection is None or connection.carries_grpc or self._is_forwarder)

    def client_named(self, address: bytes) -> None:
        """Note the client of the current request, as a head with special fields gives it."""
        self.forwarded_for = address

    def request_was_invalid(self) -> None:
        """Close after the error, and discard what follows: nobody knows where that request ends."""
        self._is_invalid = True
        self.writer.close_after_response()

    def upload_began(self, upload: Upload, *, is_grpc_call: bool) -> None:
        self.upload = upload
        self.is_grpc_stream = is_grpc_call

    def upload_released(self) -> None:
        self.upload = None
        self.is_grpc_stream = False

    def observe_chunks(self, observe: Callable[[bytes], None]) -> None:
        """Show the rest of a chunked body to `observe`, which may refuse it with an HttpError."""
        if isinstance(self._chunks, (ChunkedBody, EditedTrailers)):
            self._chunks = ObservedChunks(self._chunks, observe)

    def edit_trailers(self, edit: Callable[[bytes], bytes]) -> None:
        """Pass the last chunk of the body through `edit`, if that is still to come."""
        if self._chunks is not None:
            self._chunks = EditedTrailers(self._chunks, edit)

    def pause_body(self, reason: int) -> None:
        self.socket.pause(reason)

    def resume_body(self, reason: int) -> None:
        """Resume reading the body, starting with what came before the pause."""
        if reason == SLOW_SERVER:
            self.socket.resume(reason)
            return

        # Data that arrived before the server was connected was buffered like a pipelined request.
        # Clear that reason as well, and forward the data.
        self.socket.resume(reason | PIPELINED)
        self._process_buffered()

    @abstractmethod
    def wants_write(self) -> bool:
        """Whether the current request, a write, may be sent to a server now: see departure.py."""

    @abstractmethod
    def may_repeat_write(self) -> bool:
        """Whether the client awaits the response to its write, or did until it gave up."""

    def waits_for_client(self) -> bool:
        """Whether the request is waiting for the client to send more of its body.

        This is false while reading is paused because the server is slow.
        """
        request = self.request
        return (
            request.phase == WAITING
            and bool(request.body_left)
            and not self.socket.is_paused(SLOW_SERVER)
        )

    def switch_protocol(self, upstream: Upstream, early: bytes, *, websocket: bool) -> None:
        """Turn the connection into a tunnel.

        Args:
            upstream: The connection to the server.
            early: What the server has sent after its 101 response.
            websocket: Whether the new protocol is WebSocket.
        """
        self.phase = TUNNEL

        # The client is already reading slowly. `TunnelEnd.resume_writing` ends this pause.
        if self.write_paused:
            upstream.pause(SLOW_SINK)

        self.tunnel = Tunnel(self, self.socket, upstream, early, websocket=websocket)

        client_end = self.tunnel.client_end
        # The client may have sent data in the new protocol without waiting for the response.
        if self._buffer:
            data = self._buffer
            self._buffer = b""
            client_end.data_received(data)

        self.socket.resume(PIPELINED | SLOW_SERVER | NOT_CONNECTED | CLIENT_LEFT)

    def tunnel_ended(self, upstream: Upstream) -> None:
        """Clean up after both ends of the tunnel have closed."""
        upstream.stop_counting()
        self.request.upstream_detached()
        self.connection_lost(None)

    # For the ResourceGuard

    def client_address(self) -> bytes:
        """Return the address of the request's client, also behind a proxy or another node."""
        return self.forwarded_for or self.peer.address

    def client_key(self) -> bytes:
        return client_key(self.client_address())

    @property
    def waits_since(self) -> float | None:
        """The time since which the connection waits for its client, also in a stalled request."""
        progress = self._progress
        if (
            progress is not None
            and self._progress_of == self.request.number
            and progress.stalls_at <= self.runtime.now
        ):
            return progress.stalls_at

        return super().waits_since

    def transit_bytes(self) -> int:
        """Return the bytes that wait in memory for a slow client or a slow server."""
        size_bytes = _buffered_bytes(self.transport)
        upstream = self.request.upstream
        if upstream is not None:
            size_bytes += _buffered_bytes(upstream.transport)
        return size_bytes

    def buffered_bytes(self) -> int:
        """Return the memory that the buffered bodies of the current request take."""
        bodies = self.upload, self.writer.backlog
        return sum(body.memory_bytes for body in bodies if body is not None)

    def file_bytes(self) -> int:
        """Return the disk space that they take."""
        bodies = self.upload, self.writer.backlog
        return sum(body.file_bytes for body in bodies if body is not None)

    @property
    def lacks_disk_space(self) -> bool:
        return self.upload is not None and self.upload.lacks_disk_space

    def observe_progress(self, now: float) -> float | None:
        """Measure the client's progress.

        Returns:
            The time at which the client counts as stalled unless it transfers more data, or None
            if nothing waits for the client.
        """
        request = self.request

        # The request waits for the client if response data is unsent, or if more of the body is
        # expected. The latter doesn't apply while we have paused reading, or to a gRPC stream,
        # whose client may be silent.
        is_reading = self.write_paused or self.transport.get_write_buffer_size()
        is_sending = (
            self.phase == BUSY
            and request.body_left
            and not (self.socket.paused or self.is_grpc_stream)
        )

        if (
            is_reading
            or is_sending
            or (self.phase == LINGERING and self.socket.undelivered_bytes())
        ):
            return self._observe(now).stalls_at

        self._progress = None
        # An upload that waits for the disk never stalls, but its memory may be needed.
        return math.inf if self.socket.is_paused(SLOW_DISK) else None

    def _observe(self, now: float) -> Progress:
        """Record how many bytes the client has transferred, and return its progress."""
        request = self.request
        has_response = self.phase != BUSY or request.phase == STREAMING
        delivered = self.writer.sent_bytes - self.socket.undelivered_bytes() if has_response else 0
        # Unless the client has closed the window of this HTTP/2 stream, the response is waiting for
        # the socket that all streams share. Progress on that socket then counts for it.
        if self.socket.is_stream and (delivered >= WINDOW_BYTES_MIN or self.socket.has_send_window):
            delivered -= unacknowledged_bytes(self.transport)
        position = self._body_bytes + delivered

        # Start a new measurement for each request.
        if self._progress is None or self._progress_of != request.number:
            self._progress = Progress(
                position, now, is_proxied=self._is_forwarder or self.peer.trusted
            )
            self._progress_of = request.number
        else:
            self._progress.observe(position, now)
        return self._progress

    def _extend_for_slow_reader(self) -> bool:
        """Move the deadline if the client is still reading the response. Return whether it did.

        The kernel asks for more data only when a third of its buffer is free, which takes minutes
        at 64 kbit/s.
        """
        if not (self.write_paused or (self.phase != BUSY and self.socket.undelivered_bytes())):
            return False

        now = self.runtime.now
        timeouts = self.request.deadlines.timeouts
        timeout_s = timeouts.idle_s
        if self._is_forwarder:
            # Another node reads in large steps for a slow client, and ends the request itself if
            # that client stalls.
            timeout_s = max(timeout_s, timeouts.tunnel_s)

        deadline = self._observe(now).moved_at + timeout_s
        if deadline <= now:
            return False

        self.deadline = deadline
        self.request.client_is_slow(deadline)
        return True

    # Timeouts and closing

    def report_timeout(self, limit: BuiltinLimit) -> None:
        """Log that the timeout `limit` has expired for this client."""
        pool = self.request.pool if self.phase in (BUSY, TUNNEL) else None
        details = {} if pool is None else {"pool": pool.name}
        key = self.request.deadlines.limit_keys.get(limit, "")
        client = self.client_address().decode()
        self.runtime.limit_log.reached(limit, key=key, client=client, **details)

    def abort(self, *, truncated: bool = False) -> None:
        """Close the connection now. With `truncated`, the client can tell that the body is cut."""
        truncated = truncated or (self.phase == BUSY and self.request.phase == STREAMING)
        self.phase = CLOSED
        self.runtime.sweep_schedule.wake(self)

        # HTTP/1.0 has no chunks, so a normal close would look like the end of the body.
        if truncated and not self.writer.minor:
            self.socket.reset()
        else:
            self.transport.abort()


def _buffered_bytes(transport: asyncio.Transport) -> int:
    """Return the bytes that a transport has in memory. Only TLS and HTTP/2 read ahead."""
    size_bytes = transport.get_write_buffer_size()
    read_buffer_size = getattr(transport, "get_read_buffer_size", None)
    return size_bytes if read_buffer_size is None else size_bytes + int(read_buffer_size())
