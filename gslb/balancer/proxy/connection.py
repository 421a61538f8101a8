"""The client side of the proxy: reads the requests of one connection, and gives them to a Stream.

`Connection.data_received` is one half of the hot path, and `Upstream.data_received` is the other.
Measurements show that it is fast because of these choices:

- One regular expression validates a whole head, instead of one callback for each field.
- Heads are forwarded as they came, with a suffix that is built once for each connection.
- Methods are bound in advance, and classes have slots.
- Deadlines are numbers that one sweep checks, instead of one timer for each request.
- There are no Tasks, and no other new objects unless a rule or a failure needs them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import replace

from gslb.balancer.proxy.connector import PrivateConnections
from gslb.balancer.proxy.response_writer import ResponseWriter
from gslb.balancer.proxy.runtime import Runtime
from gslb.balancer.proxy.stream import SharedComponents, Stream
from gslb.balancer.proxy.streams.request_extras import NO_EXTRAS
from gslb.balancer.proxy.streams.uploads import remove_chunking
from gslb.balancer.proxy.tunnel import Tunnel
from gslb.balancer.proxy.upstream import WRITE_BUFFER_HIGH_BYTES, Upstream
from gslb.balancer.proxy.upstream_request import (
    COLLECTING,
    NOT_CONNECTED,
    SLOW_SERVER,
    STREAMING,
    WAITING,
)
from gslb.common.fair_share import Progress
from gslb.errors import HttpError
from gslb.http.chunked import ChunkedBody, ObservedChunks
from gslb.http.client_address import client_key
from gslb.http.forwarding import is_plain, plain_suffix
from gslb.http.listeners.http_server import (
    BUSY,
    CLOSED,
    DEFERRED,
    FLUSHING,
    IDLE,
    LINGERING,
    PARTIAL,
    PIPELINED,
    TUNNEL,
    HttpConnection,
)
from gslb.http.own_responses import ERRORS
from gslb.http.probe_token import has_token
from gslb.http.proxy_protocol import ConnectionAddresses
from gslb.http.request_head import (
    CHUNKED,
    PLAIN_HEAD_BYTES_MAX,
    PLAIN_LINE,
    PLAIN_REQUEST,
    RequestHead,
    is_connection_login,
)
from gslb.http.scheduler import LARGE_READ_BYTES, OVERLOADED_S
from gslb.http.socket_reader import LONG_READ_BYTES, SLOW_SINK, unacknowledged_bytes
from gslb.model import BuiltinLimit

# An HTTP/2 client that has not taken this much of a response has closed its window.
WINDOW_BYTES_MIN = 16_384

# Header fields that are longer than this in total aren't cached for the next request.
FIELDS_BYTES_MAX = 1_024
_VERSION_BYTES = len(" HTTP/1.1")

# In a drain, a connection that hasn't sent a request yet may stay idle this much longer.
FIRST_REQUEST_S = 4.0

# A request is ended this long after its client has left.
LEAVE_S = 1.0

# This is a reason to pause reading, like SLOW_SERVER and NOT_CONNECTED.
CLIENT_LEFT = 8


class Connection(HttpConnection):
    """Reads HTTP requests from one client, and hands them to its `Stream`.

    `Proxy.protocol` creates an instance for each connection. It parses one request at a time, adds
    the forwarding fields, and passes the body on as it arrives. When the response is complete, the
    stream calls `response_done`, and the connection reads the next request or closes. The base
    class handles keep-alive and pipelining.

    Args:
        shared: The components of the worker's proxy.
        scheme: `https` if the connection has TLS.
        source: The client's address, if a PROXY header names it.
        listener_address: The address of its listener, as it is configured.
    """

    __slots__ = (
        "_body_bytes",
        "_cached_fields",
        "_chunks",
        "_deferred_at",
        "_host",
        "_is_forwarder",
        "_progress",
        "_progress_of",
        "_shared",
        "_suffix",
        "is_invalid",
        "listener_address",
        "peer",
        "request",
        "stream",
        "tunnel",
        "writer",
    )
    write_buffer_bytes = WRITE_BUFFER_HIGH_BYTES
    runtime: Runtime

    def __init__(
        self,
        shared: SharedComponents,
        scheme: bytes = b"http",
        source: str = "",
        listener_address: str = "",
    ) -> None:
        super().__init__(shared.runtime, scheme, source)
        self._shared = shared
        self.listener_address = listener_address

        # `_suffix` holds the forwarding fields that are appended to plain heads. It is valid as
        # long as the Host field equals `_host`.
        self._host: bytes | None = None
        self._suffix = b""
        # This caches the last plain head without a body, from the end of its request line on.
        self._cached_fields = b""

        # This parses the body of the current request, if that is chunked.
        self._chunks: ChunkedBody | ObservedChunks | None = None
        # This becomes true when the peer turns out to be an edge or another region.
        self._is_forwarder = False
        # This becomes true when the client sends an invalid request.
        self.is_invalid = False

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
            self.peer = replace(self.peer, certificate=self.socket.certificate())

        # A trusted proxy may have terminated TLS, so accept absolute targets with any scheme.
        if self.peer.trusted:
            self._target_scheme = b""

        self.writer = ResponseWriter(runtime, self.transport)
        self.writer.closing = runtime.draining
        self.stream = self._new_stream()
        self.request = self.stream.request

    def _new_stream(self) -> Stream:
        return Stream(self._shared, self, self.writer)

    # The hot path

    def data_received(self, data: bytes, has_waited: bool = False) -> None:
        """Forward a plain request unchanged, in one write. All other requests are parsed.

        Args:
            data: What the client has sent.
            has_waited: The request comes from the run queue, so it isn't deferred again.
        """
        runtime = self.runtime
        runtime.received += len(data)

        # A new request can begin only in the phase IDLE, which is 0.
        if self.phase:
            self._receive_slow_path(data)
            return

        if runtime.is_congested and not has_waited:
            self._defer(data)
            return

        request = self.request
        fields = self._cached_fields
        end = len(data)
        number = runtime.number + 1
        runtime.number = number
        request.number = number

        # Usually, only the request line differs from the previous request. If that one was plain,
        # it is enough to validate this line.
        if (
            fields
            and data.endswith(fields)
            and (line := PLAIN_LINE(data, 0, end - len(fields))) is not None
            and end <= PLAIN_HEAD_BYTES_MAX
        ):
            request.method, target = line.groups()
            # Replace the empty line that ends the head with the forwarding fields. The last of them
            # is the request id, which the request's number completes.
            request.message = b"%b%b%x\r\n\r\n" % (data[:-2], self._suffix, number)
        else:
            match = PLAIN_REQUEST(data)
            if match is None or (end := match.end()) > PLAIN_HEAD_BYTES_MAX:
                self._parse(data)
                return

            request.method, target, host, length = match.groups()
            if host != self._host:
                self._set_host(host)

            if end == len(data) and length is None:
                request.message = b"%b%b%x\r\n\r\n" % (data[:-2], self._suffix, number)
                # Don't cache after a miss. If the fields differ each time, caching only costs time.
                if fields or end > FIELDS_BYTES_MAX:
                    self._cached_fields = b""
                else:
                    self._cached_fields = data[match.end(2) + _VERSION_BYTES :]
            else:
                self._build_message_with_body(data, end, int(length or 0))
                if request.body_left:
                    self.phase = BUSY
                    self.stream.begin(target, data, end)
                    return

        self.phase = BUSY
        self.stream.dispatch(target, data, end)

    def response_done(self) -> None:
        """Start the next request after a complete response, or close the connection."""
        if self.writer.closing or self.request.body_left:
            # If the client may still be sending, linger before closing. Unread data would cause a
            # reset, which can destroy the response before the client has read it.
            has_body = bool(self.request.body_left)
            expects_body = has_body and self.writer.minor == 1 and not self.is_invalid
            self._end(linger=has_body or bool(self.socket.paused), expects_body=expects_body)
        elif self.write_paused or self._buffer:
            self._wait_for_next()
        else:
            # This is the common case of `_wait_for_next`, inlined to save a call.
            self.phase = IDLE
            self.deadline = self.runtime.keepalive_deadline

    # While the worker is congested

    def _defer(self, data: bytes) -> None:
        """Queue a new request until the worker has time. Health probes have their own queue."""
        runtime = self.runtime
        is_probe = has_token(data, runtime.clients.probe_tokens)
        if not runtime.clients.admit(self, self.address, is_probe=is_probe):
            self._shed("too_many_connections", data)
            return

        self.phase = DEFERRED
        self._deferred_at = runtime.now
        self._buffer = data
        queue = runtime.scheduler.probes if is_probe else runtime.scheduler.requests
        queue.submit(self._start_deferred)

    def _start_deferred(self) -> None:
        """Start a request that `_defer` has queued, or refuse it if it has waited too long."""
        # The connection may have closed while the request was in the queue.
        if self.phase != DEFERRED or self.transport.is_closing():
            return

        runtime = self.runtime
        data = self._buffer
        self._buffer = b""
        self.phase = IDLE
        if self.socket.paused:
            self.socket.resume(PIPELINED)

        if runtime.now - self._deferred_at > OVERLOADED_S:
            runtime.limit_log.reached(BuiltinLimit.WORKER_CPU)
            self._shed("overloaded", data)
            return

        # `data_received` will count these bytes a second time.
        runtime.received -= len(data)
        self.data_received(data, has_waited=True)

    def queue_transfer(self) -> None:
        """Let other work run before more of the current bodies, or of the tunnel, is read."""
        request = self.request

        # Never delay a health check.
        if request.is_check:
            return

        if self.phase == TUNNEL or (self.phase == BUSY and request.body_left):
            self.socket.end_turn()
        if request.upstream is not None:
            request.upstream.end_turn()

    def _shed(self, reason: str, data: bytes) -> None:
        """Answer an unparsed request with one of `own_responses.ERRORS`, and close."""
        status, detail = ERRORS[reason]
        self.refuse(HttpError(detail, blame="us", status=status, reason=reason), data)

    # Requests that are not plain

    def _set_host(self, host: bytes) -> None:
        """Build the suffix for a Host that differs from that of the last request."""
        self._host = host
        self._cached_fields = b""
        self.request.host = host.decode("ascii").lower()
        self._suffix = plain_suffix(self.peer, host.lower(), self.runtime.id_prefix)

    def _build_message_with_body(self, data: bytes, end: int, length: int) -> None:
        """Handle a plain head that has a body, or more data after it."""
        request = self.request
        body = data[end : end + length]
        request.body_left = length - len(body)
        request.message = b"%b%b%x\r\n\r\n%b" % (
            data[: end - 2],
            self._suffix,
            request.number,
            body,
        )

        # Anything after the body is a pipelined request, which waits for this response.
        if end + length < len(data):
            self._buffer_rest(data[end + length :])

    def _receive_slow_path(self, data: bytes) -> None:
        """Handle data outside the phase IDLE. A body waits until its server is connected."""
        request = self.request
        if (
            self.phase == BUSY
            and request.body_left
            and (request.upstream is not None or request.phase == COLLECTING)
        ):
            self._forward_body(data)
        else:
            super()._receive_slow_path(data)

    def _begin(self) -> None:
        """Give the next request its number, and forget the method of the previous one."""
        runtime = self.runtime
        runtime.number += 1
        self.request.number = runtime.number
        self.request.method = b""

    def _refuse(self, error: HttpError, data: bytes) -> None:
        self.stream.refuse(error, data)

    def _accept(self, data: bytes, head: RequestHead) -> None:
        """Start the body of a valid head, build the head to forward, and dispatch it."""
        runtime = self.runtime
        request = self.request
        writer = self.writer
        request.method = head.method
        writer.minor = head.minor
        writer.closing = writer.closing or head.close

        # NTLM and Kerberos authenticate a connection rather than a request. From now on, this
        # client's connections to servers must not be shared.
        if request.private is None and is_connection_login(data, 0, head.end):
            request.private = PrivateConnections()

        # Take the part of the body that has arrived with the head.
        request.body_left = head.length
        self._chunks = ChunkedBody("client") if head.length == CHUNKED else None
        pieces, rest = self._split_body(data[head.end :])

        # Build the message to forward. A plain head only needs the suffix, while any other head is
        # rewritten, and invalidates the cache of the fast path.
        host = head.host or runtime.default_host
        if is_plain(head):
            self._set_host(host)
            message = b"%b%b%x\r\n\r\n" % (data[: head.end - 2], self._suffix, request.number)
        else:
            self._host = None
            self._cached_fields = b""
            message = self.stream.special_head(data, head, host)
        request.message = b"".join((message, *pieces)) if pieces else message

        if rest:
            self._keep_rest(rest)

        self.phase = BUSY

        # If a chunked body is already complete, its length is known and it needs no chunks.
        if head.length == CHUNKED and not request.body_left:
            remove_chunking(request)

        # A proxy's connection carries the requests of many clients, so the limit on a client's
        # connections is checked for each request.
        if (self._is_forwarder or self.peer.trusted) and not self._count_for_client():
            self.stream.shed("client_limited")
        elif request.body_left or head.upgrade:
            self.stream.begin(head.target, data, head.end, head.specials, continues=head.continues)
        else:
            self.stream.dispatch(head.target, data, head.end, head.specials)

    def _count_for_client(self) -> bool:
        """Attribute a proxy's connection to the client of its current request.

        Returns:
            False if that client already has too many connections.
        """
        address = self.client_address()
        return address == self.peer.address or self.runtime.clients.attribute(self, address)

    def _split_body(self, data: bytes) -> tuple[Sequence[bytes | memoryview], bytes]:
        """Split `data` into the pieces of the current body, as they are forwarded, and the rest.

        Raises:
            HttpError: If the chunk framing is invalid.
        """
        request = self.request
        if self._chunks is not None:
            pieces, used = self._chunks.feed(data)
            if self._chunks.done:
                request.body_left = 0
                self._chunks = None
            return pieces, data[used:]

        body = data[: request.body_left]
        request.body_left -= len(body)
        return [body] if body else [], data[len(body) :]

    def _forward_body(self, data: bytes) -> None:
        """Forward a part of the request body that has just arrived."""
        self._body_bytes += len(data)
        if len(data) > LARGE_READ_BYTES:
            self.runtime.turn.note_large_read()

        try:
            pieces, rest = self._split_body(data)
        except HttpError as error:
            self.stream.refuse(error)
            return

        if rest:
            self._keep_rest(rest)
        elif len(data) > LONG_READ_BYTES and self.request.body_left and self._is_body_expensive():
            self.socket.end_turn()

        self.stream.send_body(pieces)

    def _is_body_expensive(self) -> bool:
        """Whether other connections get their turn after each long read of the body."""
        return self.request.body_left == CHUNKED or self.runtime.is_congested

    def _keep_rest(self, rest: bytes) -> None:
        """Buffer data that can't be handled now.

        If the body is incomplete, `rest` is more of it, and is parsed in the next turn. Otherwise
        it is a pipelined request.
        """
        if self.request.body_left:
            self._buffer = rest
            self.socket.end_turn(self._process_buffered)
        else:
            self._buffer_rest(rest)

    def _process_buffered(self) -> None:
        """Process the data that was buffered while reading was paused."""
        data = self._buffer
        self._buffer = b""
        if data:
            self._receive_slow_path(data)

    # For the Stream (StreamConnection)

    def addresses(self) -> ConnectionAddresses:
        """Return the addresses of this connection, for a PROXY header."""
        return self.socket.addresses(self.peer.address.decode(), has_port=not self._source)

    def mark_forwarder(self) -> None:
        """Note that the peer has sent a request with the signature of our cluster."""
        if not self._is_forwarder:
            self._is_forwarder = True
            self.runtime.clients.add_forwarder(self.address)

    def observe_chunks(self, observe: Callable[[bytes], None]) -> None:
        """Show the rest of a chunked body to `observe`, which may refuse it with an HttpError."""
        if isinstance(self._chunks, ChunkedBody):
            self._chunks = ObservedChunks(self._chunks, observe)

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

    def switch_protocol(
        self, upstream: Upstream, early: bytes, session: bytes, *, websocket: bool
    ) -> None:
        """Turn the connection into a tunnel.

        Args:
            upstream: The connection to the server.
            early: What the server has sent after its 101 response.
            session: The id of the session, which decides when the tunnel leaves in a drain.
            websocket: Whether the new protocol is WebSocket.
        """
        self.phase = TUNNEL

        # The client is already reading slowly. `TunnelEnd.resume_writing` ends this pause.
        if self.write_paused:
            upstream.pause(SLOW_SINK)

        unit = self._shared.failover.tunnel_unit(session)
        self.tunnel = Tunnel(
            self, self.socket, upstream, early, websocket=websocket, session_unit=unit
        )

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
        self.request.upstream = None
        self.connection_lost(None)

    # For the guard (GuardedConnection)

    def client_address(self) -> bytes:
        """Return the address of the request's client, also behind a proxy or another node."""
        return (self.stream.extras or NO_EXTRAS).client or self.peer.address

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

    def upload_bytes(self) -> int:
        """Return the memory that the buffered body of the current request takes."""
        return self.stream.upload_bytes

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
            and not (self.socket.paused or self.stream.is_grpc_stream)
        )

        if (
            is_reading
            or is_sending
            or (self.phase == LINGERING and self.socket.undelivered_bytes())
        ):
            return self._observe(now).stalls_at

        self._progress = None
        return None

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
        self.request.deadline = deadline
        return True

    # Slow and departed clients

    def pause_writing(self) -> None:
        """Stop reading the server's response, because the client reads slowly."""
        self.write_paused = True

        # The client now sets the pace, so the request's duration says nothing about the server.
        self.request.paced = self.request.number

        if self.request.upstream is not None:
            self.request.upstream.pause(SLOW_SINK)

    def resume_writing(self) -> None:
        self.write_paused = False
        if self.phase == BUSY:
            self.request.deadline = self.request.deadlines.idle_deadline
            if self.request.upstream is not None:
                self.request.upstream.resume(SLOW_SINK)
        elif self.phase == FLUSHING:
            self.response_done()

    def eof_received(self) -> bool:
        """Handle the client's half-close, and return whether the connection stays open.

        With TLS, the transport closes the connection in any case.
        """
        if self.phase == DEFERRED and self._scheme != b"https":
            # The EOF is read again when the request has started.
            self.socket.pause(PIPELINED)
            return True

        # Stay open only for a complete request that awaits its response.
        if self.phase != BUSY or self.request.body_left or self._scheme == b"https":
            return False

        self.leave()
        return True

    def leave(self) -> None:
        """End the request after LEAVE_S, because its client has left or has half-closed.

        The two look the same. nginx ends the request at once. The delay lets servers get the
        requests of clients that send and close ("fire and forget").
        """
        self.deadline = self.runtime.now + LEAVE_S
        self.socket.pause(CLIENT_LEFT)
        self._close_after_response()

    def connection_lost(self, exc: Exception | None) -> None:
        """Cancel the current request, and break the reference cycles."""
        super().connection_lost(exc)
        self.request.cancel()
        self.stream.close()
        del self.stream, self.request

    # Timeouts, draining and closing

    def _close_after_response(self) -> None:
        """Make the current or the next response the last one, with `Connection: close`."""
        self.writer.closing = True
        # The fast path forwards heads unchanged, so it couldn't add the field.
        self.request.inspects_response = True

    def expire(self) -> None:
        """Handle a deadline that has passed. The proxy's sweep calls it."""
        phase = self.phase
        request = self.request
        runtime = self.runtime

        # A deferred request is waiting for us, so the client isn't late.
        if phase == DEFERRED:
            return

        if phase == PARTIAL:
            self.report_timeout(BuiltinLimit.HEAD_TIMEOUT)
        elif phase != TUNNEL and self._extend_for_slow_reader():
            return

        if phase in (IDLE, PARTIAL):
            super().expire()
        elif self.waits_for_client():
            # The deadline may have been that of a try, which limits the server but not the client.
            # The client gets the rest of the idle timeout.
            left_s = request.deadlines.timeouts.idle_s - request.idle_s
            if left_s > 0:
                request.deadline = runtime.now + left_s
            else:
                request.time_out_client(BuiltinLimit.IDLE_TIMEOUT)
        elif phase == BUSY:
            self.stream.expire()
        else:
            if phase == TUNNEL:
                self.report_timeout(BuiltinLimit.TUNNEL_TIMEOUT)
            elif self.socket.undelivered_bytes():
                self.report_timeout(BuiltinLimit.IDLE_TIMEOUT)
            request.cancel()
            self.abort()

    def report_timeout(self, limit: BuiltinLimit) -> None:
        """Log that the timeout `limit` has expired for this client."""
        pool = self.request.pool if self.phase in (BUSY, TUNNEL) else None
        details = {} if pool is None else {"pool": pool.name}
        key = self.request.deadlines.limit_keys.get(limit, "")
        client = self.client_address().decode()
        self.runtime.limit_log.reached(limit, key=key, client=client, **details)

    def drain(self, idle_deadline: float) -> None:
        """Make the next response the last one. An idle connection is closed at `idle_deadline`.

        If a response has already started, its head can't announce this any more, so the sweep
        calls this method again later.
        """
        # `method` is empty until the first request arrives. Unless the worker stops, a new
        # connection may send that request before it is told to go away.
        if self.request.method or self.runtime.draining:
            self.socket.go_away()

        if not self.writer.closing:
            awaits_head = self.phase == BUSY and self.request.phase != STREAMING
            if self.phase not in (IDLE, PARTIAL) and not awaits_head:
                return
            self._close_after_response()

        if self.phase == IDLE and self.request.method:
            self.deadline = min(self.deadline, idle_deadline)
        elif self.phase == IDLE:
            # A new connection may still send one request, but it may be an edge's spare one.
            self.deadline = min(self.deadline, idle_deadline + FIRST_REQUEST_S)

    def abort(self, *, truncated: bool = False) -> None:
        """Close the connection now. With `truncated`, the client can tell that the body is cut."""
        truncated = truncated or (self.phase == BUSY and self.request.phase == STREAMING)
        self.phase = CLOSED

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
