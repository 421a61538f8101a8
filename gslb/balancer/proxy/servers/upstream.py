"""A connection to a server, which reads the responses. server_connections.py pools them.

`Upstream.data_received` is one half of the hot path, and `Connection.data_received` is the other.
"""

import asyncio
import contextlib
import math
import re
import socket
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Protocol, cast

from gslb.balancer.proxy.phases import (
    DISCONNECTED,
    FREE,
    INTERCEPTED,
    READING_BODY,
    READING_HEAD,
    REQUEST_SENT,
)
from gslb.balancer.proxy.response_writer import ResponseWriter
from gslb.balancer.proxy.runtime import Runtime
from gslb.balancer.routing.rewrite import with_host
from gslb.common.keepalive import enable_keepalive
from gslb.common.tasks import Contained, Recovering
from gslb.errors import HttpError
from gslb.health.load_report import FIELD
from gslb.http.chunked import ChunkedBody
from gslb.http.listeners.client_socket import RESET_ON_CLOSE
from gslb.http.own_responses import is_own_error, restored_error
from gslb.http.region_hop import MISDIRECTED
from gslb.http.request_head import CHUNKED
from gslb.http.response_head import (
    LENGTH,
    PLAIN,
    RESPONSE_HEAD_BYTES_MAX,
    UNTIL_CLOSE,
    ResponseHead,
    bad_response,
    match_head,
    parse_response,
)
from gslb.http.scheduler import LARGE_READ_BYTES, get_scheduler
from gslb.http.socket_reader import (
    LONG_READ_BYTES,
    SocketReader,
    open_socket,
    set_socket_option,
    unacknowledged_bytes,
)
from gslb.model import Connections, ServerTls

INTERIM_RESPONSES_MAX = 16
RESPONSE_INTERCEPTED = 1  # a reason to pause reading

# A server may close an idle connection while a request is on its way. There's no way to know
# whether it processed that request. After this happens, requests that aren't safe to repeat avoid
# the server's idle connections for this many seconds.
UNSAFE_S = 10.0

IDLE_TIMEOUT_S = 60.0  # the default of `connections.idle_timeout`

# A connection that we close with a FIN keeps its port in TIME_WAIT, and Linux has 28,232 ports for each
# server. A node may open a quarter as many in that time, since two periods of counting may overlap,
# and the search for a free port slows down when half are taken.
TIME_WAIT_S = 60.0
PORTS_MAX = 7_000

# An idle connection is closed this long before the timeout that its server has announced. The margin
# covers a round trip of 400 ms, and the 250 ms until the next sweep.
KEEP_ALIVE_MARGIN_S = 1.0

STATUS_END = len("HTTP/1.1 200")

# High-water mark of the write buffer. When the buffer grows beyond it, reading from the other side
# is paused. It matches the size of the largest read in uvloop, 256 KiB.
WRITE_BUFFER_HIGH_BYTES = 262_144

# Maximum number of bytes to compress in one turn of the event loop. This takes 1 to 2 ms with gzip.
COMPRESS_BYTES_MAX = 16_384

# This value of `Upstream.keep_until` marks a connection that belongs to one client (see
# PrivateConnections). It is earlier than any time, so the lifetime check in `add_idle` keeps
# such a connection out of the shared pool without an extra test for each request.
PRIVATE = -math.inf

_REPORT_LINE = re.compile(rb"\r\n(?i:" + FIELD + rb"):([^\r\n]*)(?=\r\n)")


# What an Upstream knows of the request that it serves, by role. It only reads some facts, and reports
# events. What follows from them, such as a deadline or a retry, is up to the request.


class SentRequest(Protocol):
    """The facts that decide how the response is read, and where it goes."""

    @property
    def runtime(self) -> Runtime: ...
    @property
    def writer(self) -> ResponseWriter: ...
    @property
    def method(self) -> bytes: ...
    @property
    def body_left(self) -> int: ...
    @property
    def has_unsent_body(self) -> bool: ...
    @property
    def inspects_response(self) -> bool: ...


class FlowEvents(Protocol):
    """The progress of the two bodies."""

    def pause_body(self) -> None:
        """Called when the write buffer is full because the server reads too slowly."""

    def resume_body(self) -> None:
        """Called when the write buffer has drained."""

    def body_moved(self) -> None:
        """Called when a part of the response's body has arrived."""


class ResponseEvents(Protocol):
    """A response. The Upstream calls those that apply, in this order."""

    def take_load_report(self, value: bytes) -> None:
        """Called with the value of the load report header, if the response has one."""

    def passes_on_region_error(self) -> bool:
        """Called for a 421. Return True to get the error that it stands for; see `handed_back`."""

    def retries_status(self, status: int) -> bool:
        """Called for a status above 400. Return True to discard the response."""

    def protocol_switched(self, upstream: Upstream, data: bytes, head: ResponseHead) -> None:
        """Called for a 101 response, instead of the callbacks below.

        Raises:
            HttpError: If the client didn't request an upgrade.
        """

    def response_head(self, head: ResponseHead, length: int) -> bytes | None:
        """Called to adapt a final head, if need be. Return None to intercept it until `release`.

        `length` is the size of the body in bytes, CHUNKED, or UNTIL_CLOSE.
        """

    def send_head(self, head: bytes, body: bytes | None = None) -> None:
        """Called to forward a final head, with the whole body if that has arrived, too."""

    def response_done(self, status_line: bytes) -> None:
        """Called when the response is complete and the connection has been released.

        `status_line` starts with the version and the status code. More data may follow.
        """


class FailureEvents(Protocol):
    """The faults that end a try. At most one is called."""

    def contained(self) -> Contained:
        """Return a context in which an unexpected exception ends the request."""

    def upstream_lost(self, stale: bool, unread: bool) -> None:
        """Called when the connection is lost before the final head is complete.

        Args:
            stale: Whether the connection was reused and no response data was received.
            unread: Whether it was reset, which suggests that the server didn't read the request.
        """

    def upstream_failed(self, error: HttpError) -> None:
        """Called when the response head is invalid. The connection is already closed."""

    def response_truncated(self, fault: str) -> None:
        """Called when the body is invalid or incomplete. `fault` describes why, for the log."""


class StreamEvents(Protocol):
    """The events that only a request on an HTTP/2 stream gets."""

    def upstream_refused(self, connections: Any) -> None:
        """Called with the stream's ServerConnections if the server refuses it unprocessed."""

    def client_set_pace(self) -> None:
        """Called for a reset that the client, rather than the server, may have caused."""

    def call_timed_out(self) -> None:
        """Called before the head of a gRPC call whose only response is DEADLINE_EXCEEDED."""

    def call_ended(self, status: int, *, has_failed_late: bool) -> None:
        """Called before the end of a gRPC call, with the HTTP status that its own stands for.

        With `has_failed_late`, it has failed although the head looked like a success.
        """


class ResponseReceiver(
    SentRequest, FlowEvents, ResponseEvents, FailureEvents, StreamEvents, Protocol
):
    """All these roles, which `UpstreamRequest` has."""


class UpstreamPool(Protocol):
    """What an Upstream knows of its `ServerConnections`, which describes these members."""

    closes_at_once: bool
    host_field: bytes
    http2: bool
    may_be_synchronous: bool
    open: int
    ports_used: int
    reports: bool
    rule: Connections
    tls: ServerTls | None
    unsafe_until: float

    @property
    def parent(self) -> UpstreamPool | None: ...
    def add_idle(self, upstream: Upstream, now: float) -> None: ...
    def remove(self, upstream: Upstream) -> None: ...


@dataclass(slots=True)
class _InterceptedResponse:
    """The arguments of `response_head`, and what the loss of the connection leaves to be done."""

    head: ResponseHead
    length: int
    body: bytes  # so far
    # It isn't bound to the Upstream, because that would be a reference cycle.
    after_body: Callable[[Upstream], None] | None = None


class Upstream(SocketReader, asyncio.Protocol):
    """A connection to a server, which serves one request at a time.

    A request calls `send`, and writes the rest of its body itself. The upstream parses the
    response, and passes it to the request and its writer. After a complete response, it returns to
    the idle connections of its server if it can be reused. phases.py has its phases.

    Attributes:
        buffer: An incomplete response head, or the part of a body that is left for the next turn.
        body_left: The rest of the response body: a number of bytes, CHUNKED or UNTIL_CLOSE.
        status_line: The start of the response's status line, such as `HTTP/1.1 200`.
        fresh: Whether the connection has yet to complete its first response.
        is_kept: Whether an idle connection has outlived a response: it has served another request, or
            has stayed open for SURPLUS_IDLE_S (server_connections.py).
        got_eof: Whether the server has closed its side properly. With TLS, that takes a
            close_notify alert.
        idle_timeout_s: That of the pool, unless the server is known to have a shorter one.
        may_close_early: Whether the server may close it before that timeout, without notice.
        idle_until: When the connection is closed if it stays idle.
        keep_until: The end of the connection's lifetime, or PRIVATE.
    """

    __slots__ = (
        "_has_keepalive",
        "_intercepted",
        "_is_counted",
        "_write_batch",
        "body_left",
        "buffer",
        "chunks",
        "connections",
        "established",
        "fresh",
        "got_eof",
        "idle_timeout_s",
        "idle_until",
        "interim_count",
        "is_kept",
        "keep_until",
        "may_close_early",
        "phase",
        "request",
        "reusable",
        "status_line",
        "write_paused",
    )

    def __init__(self, connections: UpstreamPool) -> None:
        # Don't call SocketReader.__init__, because there is no transport until `connection_made`.
        self.connections = connections
        self.phase = FREE
        self.established = False

        # `Connector.connect` has already added this connection to `connections.open`.
        self._is_counted = True

        self.request: ResponseReceiver | None = None
        self.buffer = b""
        self.chunks: ChunkedBody | None = None
        self.body_left = 0
        self.reusable = True
        self.status_line = b""
        self.fresh = True
        self.is_kept = False
        self.paused = 0
        self.write_paused = False
        self.interim_count = 0
        self._resume_callback = None  # see SocketReader
        self.got_eof = False
        rule = connections.rule
        self.idle_timeout_s = rule.idle_timeout_s or IDLE_TIMEOUT_S
        # Regions keep connections for longer than we do. An HTTP/2 server sends GOAWAY, after which
        # any request that it hasn't processed can be sent again.
        self.may_close_early = not (rule.between_sites or connections.http2)
        if rule.server_idle_timeout_s is not None:
            self._set_server_timeout(rule.server_idle_timeout_s)
        self._has_keepalive = rule.between_sites  # a shorter one: see dead_peers.py
        self.idle_until = 0.0
        self.keep_until = math.inf
        self._intercepted: _InterceptedResponse  # only in the phase INTERCEPTED

    def _set_server_timeout(self, timeout_s: float) -> None:
        """Close the idle connection before the server does, which makes it safe for any request."""
        self.idle_timeout_s = min(self.idle_timeout_s, timeout_s - KEEP_ALIVE_MARGIN_S)
        self.may_close_early = False

    @property
    def idle_since(self) -> float:
        """When an idle connection became idle. It is derived, to save time on the hot path."""
        return self.idle_until - self.idle_timeout_s

    @property
    def owns_socket(self) -> bool:
        """Whether a `reset` would end no other request."""
        return True

    # The connection

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.established = True
        self.transport = cast("asyncio.Transport", transport)
        self.transport.set_write_buffer_limits(high=WRITE_BUFFER_HIGH_BYTES)
        self._write_batch = get_scheduler().write_batch

    def _contained(self, request: ResponseReceiver | None) -> Contained:
        """Return a context in which an exception ends `request`, or else this idle connection."""
        if request is None:
            return Recovering("a connection to a server", self.abort)
        return request.contained()

    def connection_lost(self, exc: Exception | None) -> None:
        with self._contained(self.request):
            self._handle_loss(exc)
        self.stop_counting()

    def _handle_loss(self, exc: Exception | None) -> None:
        """Handle a close by the server (`exc` is None), a reset, or our own `abort`."""
        if self.phase == INTERCEPTED:
            self._intercepted.after_body = partial(Upstream._handle_loss, exc=exc)
            self.reusable = False
            return

        # A server may answer and close the connection while the request is still being sent. The
        # write then fails before the response was read, so fetch the response from the socket.
        if (
            exc is not None
            and self.phase in (REQUEST_SENT, READING_HEAD)
            and (late := self.unread())
        ):
            self.data_received(late)

        # A part of the body may be waiting for the next turn. Forward it now, because it may
        # complete the response. If it does, the closed connection must not return to the pool.
        self.reusable = False
        while self.phase == READING_BODY and self.buffer:
            self._forward_buffered()

        phase = self.phase
        request = self.request
        self.stop_counting()
        self.phase = DISCONNECTED
        self.request = None

        if phase == FREE:
            self._note_idle_close()
            self.connections.remove(self)
        elif request is None:
            # `abort` has detached the request, which must not be notified.
            pass
        elif phase == READING_BODY:
            # With TLS, only close_notify proves that the data wasn't truncated (RFC 8446 §6.1).
            complete = self.got_eof or self.connections.tls is None
            if self.body_left == UNTIL_CLOSE and exc is None and complete:
                request.writer.body((), is_last=True)
                request.response_done(self.status_line)
            else:
                end = "within the response" if complete else "without the close_notify of TLS"
                request.response_truncated(f"the connection was closed {end}")
        else:
            # If a reused connection ends without any response, the server probably closed it for
            # being idle while the request was in flight. This may happen again, so requests that
            # aren't safe to repeat avoid idle connections for a while.
            stale = not self.fresh and phase == REQUEST_SENT
            if stale:
                self.connections.unsafe_until = request.runtime.now + UNSAFE_S
            request.upstream_lost(stale, unread=isinstance(exc, ConnectionResetError))

    def ensure_keepalive(self) -> None:
        """Let the kernel notice a vanished server, of which a client that only listens never would.

        The sweep calls this, so that the connections of short requests rarely pay for it.
        """
        if not self._has_keepalive and (sock := open_socket(self.transport)):
            self._has_keepalive = True
            enable_keepalive(sock)

    def stop_counting(self) -> None:
        """Stop counting this connection among its server's open ones. This method is idempotent."""
        if self._is_counted:
            self._is_counted = False
            self.connections.open -= 1

    def eof_received(self) -> None:
        """Handle the server's half-close. An idle connection must not get another request."""
        self.got_eof = True
        if self.phase == FREE:
            self._note_idle_close()
            self.abort()

    def _note_idle_close(self) -> None:
        connections = self.connections.parent or self.connections
        if connections.may_be_synchronous and not (self.fresh or self.is_kept):
            connections.closes_at_once = True

    def abort(self) -> None:
        """Close the connection now, without notifying its request."""
        if self.phase == FREE:
            self.connections.remove(self)
        self.phase = DISCONNECTED
        self.request = None
        self._write_batch.flush(self.transport)
        self.transport.abort()

    def close_early(self) -> None:
        """Close an idle connection that may soon be replaced.

        Bursts that need 500 new connections a second would use up all ports. A reset frees the port
        at once, but many servers log it as an error, so it is used only beyond PORTS_MAX.
        """
        # A server may answer before it has read the body. Closing would discard the part in our
        # buffer, and a reset also that in the kernel.
        if self.transport.get_write_buffer_size():
            return
        connections = self.connections.parent or self.connections
        if connections.ports_used > PORTS_MAX and not unacknowledged_bytes(self.transport):
            self.reset()
        else:
            self.abort()

    def reset(self) -> None:
        """Like `abort`, but also discard what the kernel has yet to deliver."""
        set_socket_option(self.transport, socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
        self.abort()

    def half_close(self, protocol: asyncio.Protocol) -> None:
        """Like `abort`, but close only our side, and leave the other one to `protocol`."""
        self.phase = DISCONNECTED
        self.request = None
        self._write_batch.flush(self.transport)
        self.transport.set_protocol(protocol)
        with contextlib.suppress(OSError):  # the server has reset the connection
            self.transport.write_eof()

    def pause_writing(self) -> None:
        self.write_paused = True
        if self.request is not None:
            with self.request.contained():
                self.request.pause_body()

    def resume_writing(self) -> None:
        self.write_paused = False
        if self.request is not None:
            with self.request.contained():
                self.request.resume_body()

    # A request

    def send(self, request: ResponseReceiver, message: bytes, *, may_wait: bool) -> None:
        """Send a request. If it `may_wait` in the WriteBatch, no more of its body may follow."""
        self.request = request
        self.phase = REQUEST_SENT
        self.is_kept = not self.fresh  # it becomes idle again only after a response

        # The request keeps its message, because a retry may take it to another server or region.
        if self.connections.host_field:
            message = with_host(message, self.connections.host_field)
        # HTTP/2 collects its own writes. If a new connection is lost, its server gets the blame.
        if may_wait and not self.fresh and not self.connections.http2:
            self._write_batch.write(self.transport, message)
        else:
            self._write_batch.flush(self.transport)  # a server may "answer" before it was asked
            self.transport.write(message)

    def data_received(self, data: bytes) -> None:
        request = self.request
        try:
            if request is None:
                # No request expects this data. It must not become the response to the next one.
                self.abort()
            elif self.phase == REQUEST_SENT:
                match = match_head(data, 0, RESPONSE_HEAD_BYTES_MAX)
                if (
                    match is None
                    or match[PLAIN] is None
                    or request.inspects_response
                    or request.body_left
                    or request.method == b"HEAD"
                ):
                    self._read_heads(request, data, match)
                else:
                    end = match.end()
                    self._send(request, data[:end], int(match[LENGTH] or CHUNKED), data[end:])
            elif self.phase == READING_BODY:
                self._forward_body(request, data)
            elif self.phase == READING_HEAD:
                self._read_heads(request, data, None)
            else:
                self._intercepted.body += data  # it was on its way when reading was paused
        except Exception:
            with self._contained(request):
                raise

    def _send(
        self, request: ResponseReceiver, head: bytes, length: int, body: bytes, at_once: bool = True
    ) -> None:
        """Forward a final head, and what has come of its body: `at_once`, if that is all."""
        self.status_line = head[:STATUS_END]
        if at_once and len(body) == length:
            if length > LARGE_READ_BYTES:
                request.runtime.turn.note_large_read()
            request.send_head(head, body)
            self._finish_response(request, True)
        else:
            request.send_head(head)
            self._start_body(request, length, body)

    # Heads that need a closer look

    def _read_heads(
        self, request: ResponseReceiver, data: bytes, match: re.Match[bytes] | None
    ) -> None:
        """Evaluate and forward any interim heads, and then the final one. See `parse_response`."""
        self.phase = READING_HEAD
        scanned = len(self.buffer)
        data, self.buffer = self.buffer + data, b""
        try:
            while (head := parse_response(data, scanned, match)) is not None:
                if head.status >= 200:
                    self.interim_count = 0
                    self._forward_head(request, head.data, head)
                    return
                if head.status == 101:
                    request.protocol_switched(self, head.data, head)
                    return

                # Another head may follow an interim response in the same data.
                self.interim_count += 1
                if self.interim_count > INTERIM_RESPONSES_MAX:
                    raise bad_response("too many interim responses")
                request.writer.interim(head)
                data, scanned, match = head.data[head.end :], 0, None
            self.buffer = data
        except HttpError as error:
            self.abort()
            request.upstream_failed(error)

    def _forward_head(self, request: ResponseReceiver, data: bytes, head: ResponseHead) -> None:
        """Forward a final head, unless the request is retried or the head is intercepted."""
        if head.status > 400:
            # A server can answer 421, too. Only that of a region proves the request to be unsent.
            is_final = head.status == MISDIRECTED and not is_own_error(head.data, head.end)
            if head.status == MISDIRECTED and not is_final and request.passes_on_region_error():
                head = parse_response(restored_error(data, head.end)) or head
            if not is_final and request.retries_status(head.status):
                return

        length = head.body_length(request.method == b"HEAD")
        self.reusable = not head.close and length != UNTIL_CLOSE
        if head.keep_alive_s < math.inf:
            self._set_server_timeout(head.keep_alive_s)

        body = head.data[head.end :]
        if (framed := request.response_head(head, length)) is not None:
            needs_ending = not self.reusable or request.has_unsent_body or request.writer.compresses
            self._send(request, framed, length, body, not needs_ending)
        else:
            self.phase = INTERCEPTED
            self.status_line = head.data[:STATUS_END]
            self._intercepted = _InterceptedResponse(head, length, body)
            self.pause(RESPONSE_INTERCEPTED)

    def release(self, request: ResponseReceiver) -> None:
        """Give the response that is INTERCEPTED to a request, which need not be the one that was sent."""
        intercepted = self._intercepted
        del self._intercepted
        self.request = request
        framed = request.response_head(intercepted.head, intercepted.length)
        assert framed is not None  # a request has at most one copy
        self._send(request, framed, intercepted.length, intercepted.body, at_once=False)
        if intercepted.after_body is None:
            self.resume(RESPONSE_INTERCEPTED)
        else:
            intercepted.after_body(self)

    # Bodies that come in parts

    def _start_body(self, request: ResponseReceiver, length: int, body: bytes) -> None:
        """Start to forward the body, after `send_head`."""
        self.phase = READING_BODY
        self.body_left = length
        if length == CHUNKED:
            self.chunks = ChunkedBody("server", request.writer.frames_body)

        # An empty body is already complete, and no further data will arrive to finish it.
        if body or length == 0:
            self._forward_body(request, body)
            return
        request.writer.flush()
        if length > 0:
            request.body_moved()  # the idle timeout begins

    def _forward_body(self, request: ResponseReceiver, data: bytes) -> None:
        """Forward a part of the body without copying it."""
        # Bytes that only go into a buffer must not keep a client alive that reads nothing.
        if request.writer.backlog is None:
            request.body_moved()
        rest = b""
        received = len(data)
        if received > LARGE_READ_BYTES:
            request.runtime.turn.note_large_read()

        # Compression is slow, so compress only a part now and leave the rest for the next turn.
        if received > COMPRESS_BYTES_MAX and request.writer.compresses:
            rest = data[COMPRESS_BYTES_MAX:]
            data = data[:COMPRESS_BYTES_MAX]

        # Find out how many bytes belong to the body, and whether they complete it. If the body ends
        # with the connection, all bytes belong to it, and `connection_lost` completes it.
        pieces: Sequence[bytes | memoryview] = (data,)
        done = False
        used = len(data)
        if self.chunks is not None:
            try:
                pieces, used = self.chunks.feed(data)
            except HttpError as error:
                self.abort()
                request.writer.flush()
                request.response_truncated(str(error))
                return
            done = self.chunks.done
        elif self.body_left != UNTIL_CLOSE:
            if used > self.body_left:
                used = self.body_left
                pieces = (data[:used],)
            self.body_left -= used
            done = not self.body_left

        request.writer.body(pieces, is_last=done)

        # Finish the response, or let other connections run before more of it is handled. They get a
        # turn if data is left over, if the worker is congested, or after a long read of chunks,
        # which are expensive to parse.
        if done:
            self._finish_body(request, extra=used < received)
        elif (
            used < received
            or request.runtime.is_congested
            or (self.chunks is not None and received > LONG_READ_BYTES)
        ):
            self.buffer = data[used:] + rest
            self.end_turn(self._forward_buffered)

    def _forward_buffered(self) -> None:
        """Forward the part of the body that was left over from the previous turn."""
        data = self.buffer
        self.buffer = b""
        if data and self.phase == READING_BODY and self.request is not None:
            with self.request.contained():
                self._forward_body(self.request, data)

    def _finish_body(self, request: ResponseReceiver, *, extra: bool) -> None:
        """Finish a body that has come in parts. `extra` is true if more data has followed it."""
        # Reuse the connection only if it's certain where the next message begins on both sides.
        # That isn't the case after surplus data, an unfinished request, or malformed chunks.
        reusable = self.reusable and not (
            extra or request.has_unsent_body or (self.chunks and not self.chunks.is_clean)
        )
        self.chunks = None
        self.buffer = b""
        self._finish_response(request, reusable)

    def _finish_response(self, request: ResponseReceiver, reusable: bool) -> None:
        """Release the connection after a complete response, and finish the request."""
        self.phase = FREE
        self.request = None
        self.fresh = False
        if self.paused:
            self.resume(self.paused)

        if reusable:
            self.connections.add_idle(self, request.runtime.now)
        else:
            self.abort()
        request.response_done(self.status_line)


class ReportingUpstream(Upstream):
    """A connection to a server that sends load reports, for the algorithm `resource` or scaling.

    It is a subclass so that the responses of other pools are not searched for reports.
    """

    __slots__ = ()

    def data_received(self, data: bytes) -> None:
        if self.phase == REQUEST_SENT and self._needs_head(data):
            self.phase = READING_HEAD
        super().data_received(data)

    def _needs_head(self, data: bytes) -> bool:
        """Whether `_forward_head` must see the response that begins with `data`, even if it is plain."""
        return self.connections.reports and _REPORT_LINE.search(data) is not None

    def _forward_head(self, request: ResponseReceiver, data: bytes, head: ResponseHead) -> None:
        """Remove load reports from the head, since they are not for the client."""
        if self.connections.reports and (reports := _REPORT_LINE.findall(data, 0, head.end)):
            # If there are several reports, only the first one counts.
            request.take_load_report(reports[0])

            data = _REPORT_LINE.sub(b"", data[: head.end]) + data[head.end :]
            # Parse the head again, because its offsets have changed. It was complete before, so
            # `parse_response` never returns None.
            close = head.close
            head = parse_response(data) or head
            head.close = close

        super()._forward_head(request, head.data, head)
