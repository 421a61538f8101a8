"""One client connection of the proxy: it owns a Stream, which sends its requests to servers. See HttpConnection.

`Connection.data_received` is one half of the hot path, `upstream.Upstream.data_received` the other. By measurements, it
is fast because of: one regular expression for a whole head instead of a callback per field; heads that are forwarded as
they came, with a suffix that is made once per connection; bound methods and slots; deadlines as numbers that one sweep
checks, instead of a timer per request; no Tasks, and no other new objects unless a rule or a failure needs them.
"""

from __future__ import annotations

import asyncio

from gslb.errors import HttpError
from gslb.http.forwarding import is_plain, plain_suffix
from gslb.http.proxy_protocol import ConnectionAddresses
from gslb.http.request_head import CHUNKED, PLAIN_LINE, PLAIN_REQUEST, RequestHead
from gslb.listeners.http_server import BUSY, CLOSED, FLUSHING, IDLE, PARTIAL, PIPELINED, TUNNEL, HttpConnection
from gslb.listeners.socket_reader import LONG_READ_BYTES, SLOW_SINK
from gslb.proxy.response_writer import ResponseWriter
from gslb.proxy.runtime import Runtime
from gslb.proxy.stream import SharedParts, Stream
from gslb.proxy.tunnel import Tunnel
from gslb.proxy.upstream import WRITE_BUFFER_HIGH_BYTES, Upstream
from gslb.proxy.upstream_request import COLLECTING, NOT_CONNECTED, SLOW_SERVER, STREAMING, WAITING

FIELDS_BYTES_MAX = 1_024  # longer fields are not kept for the next request
_VERSION_BYTES = len(" HTTP/1.1")
LEAVE_S = 1.0  # a request ends this long after its client has left
CLIENT_LEFT = 8  # a reason to pause reading, as SLOW_SERVER and NOT_CONNECTED of upstream_request


class Connection(HttpConnection):
    """See the module."""

    __slots__ = ("_fields", "_host", "_shared", "_suffix", "peer", "request", "stream", "tunnel", "writer")
    write_buffer_bytes = WRITE_BUFFER_HIGH_BYTES
    runtime: Runtime

    def __init__(self, shared: SharedParts, scheme: bytes = b"http", source: str = "") -> None:
        """`scheme` and `source`: see HttpConnection."""
        super().__init__(shared.runtime, scheme, source)
        self._shared = shared
        self._host: bytes | None = None  # the Host that `_suffix` was made for
        self._suffix = b""
        self._fields = b""  # the fields of the last plain request without a body, from the end of its first line

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        runtime = self.runtime
        self.peer = runtime.peer(self.address, self._scheme)
        if self.peer.trusted:  # TLS may end at that proxy
            self._target_scheme = b""
        self.writer = ResponseWriter(runtime, self.transport)
        self.writer.closing = runtime.draining
        self.stream = self._new_stream()
        self.request = self.stream.request

    def _new_stream(self) -> Stream:
        return Stream(self._shared, self, self.writer)

    # ------------------------------------------------------------ the hot path
    def data_received(self, data: bytes) -> None:
        """Forwards a plain request without changes, in one write; all others are parsed."""
        runtime = self.runtime
        runtime.received += len(data)
        if self.phase:
            self._data_slow(data)
            return
        request, fields, end = self.request, self._fields, len(data)
        runtime.number = request.number = number = runtime.number + 1
        if (
            fields
            and data.endswith(fields)
            and (line := PLAIN_LINE(data, 0, end - len(fields))) is not None
            and end <= runtime.plain_head_max
        ):  # usually only the target differs from the last request, which was plain
            request.method, target = line.groups()
            request.message = b"%b%b%x\r\n\r\n" % (data[:-2], self._suffix, number)
        else:
            match = PLAIN_REQUEST(data)
            if match is None or (end := match.end()) > runtime.plain_head_max:
                self._parse(data)
                return
            request.method, target, host, length = match.groups()
            if host != self._host:
                self._set_host(host)
            if end == len(data) and length is None:
                request.message = b"%b%b%x\r\n\r\n" % (data[:-2], self._suffix, number)
                # Not after a miss: if fields differ each time, keeping them costs time and saves none.
                self._fields = b"" if fields or end > FIELDS_BYTES_MAX else data[match.end(2) + _VERSION_BYTES :]
            else:
                self._plain_body(data, end, int(length or 0))
                if request.body_left:
                    self.phase = BUSY
                    self.stream.begin(target, data, end)
                    return
        self.phase = BUSY
        self.stream.dispatch(target, data, end)

    def response_done(self) -> None:
        """The response is written: starts the next request, or closes the connection."""
        if self.writer.closing or self.request.body_left:
            self._end(linger=bool(self.request.body_left or self.socket.paused))
        elif self.write_paused or self._buffer:
            self._wait_for_next()
        else:  # as in `_wait_for_next`, without a call
            self.phase = IDLE
            self.deadline = self.runtime.keepalive_deadline

    # ------------------------------------------------------------ requests that are not plain
    def _set_host(self, host: bytes) -> None:
        """Makes the suffix for another Host than that of the last request."""
        self._host, self._fields = host, b""
        self.stream.host = host.decode("ascii").lower()
        self._suffix = plain_suffix(self.peer, host.lower(), self.runtime.id_prefix)

    def _plain_body(self, data: bytes, end: int, length: int) -> None:
        """Takes a plain head with a body, or with more data after it."""
        request, body = self.request, data[end : end + length]
        request.body_left = length - len(body)
        request.message = b"%b%b%x\r\n\r\n%b" % (data[: end - 2], self._suffix, request.number, body)
        if end + length < len(data):
            self._buffer_rest(data[end + length :])

    def _data_slow(self, data: bytes) -> None:
        """See HttpConnection. A body waits if it comes before the connection to the server."""
        request = self.request
        if self.phase == BUSY and request.body_left and (request.upstream is not None or self.stream.collects):
            self._body(data)
        else:
            super()._data_slow(data)

    def _begin(self) -> None:
        runtime = self.runtime
        runtime.number = self.request.number = runtime.number + 1
        self.request.method = b""

    def _refuse(self, error: HttpError, data: bytes) -> None:
        self.stream.refuse(error, data)

    def _accept(self, data: bytes, head: RequestHead) -> None:
        """Takes a valid head: starts its body, makes the head to forward, and dispatches the request."""
        runtime, request, writer = self.runtime, self.request, self.writer
        request.method, writer.minor = head.method, head.minor
        writer.closing = writer.closing or head.close
        pieces, rest = self.stream.begin_request(data, head)
        host = head.host or runtime.default_host
        if is_plain(head):
            self._set_host(host)
            message = b"%b%b%x\r\n\r\n" % (data[: head.end - 2], self._suffix, request.number)
        else:
            self._host, self._fields = None, b""
            message = self.stream.special_head(data, head, host)
        request.message = b"".join((message, *pieces)) if pieces else message
        if rest:
            self._keep_rest(rest)
        self.phase = BUSY
        if request.body_left or head.upgrade:
            self.stream.begin(head.target, data, head.end, head.specials, at_once=head.continues)
        else:
            self.stream.dispatch(head.target, data, head.end, head.specials)

    def _body(self, data: bytes) -> None:
        try:
            pieces, rest = self.stream.split_body(data)
        except HttpError as error:
            self.stream.refuse(error)
            return
        if rest:
            self._keep_rest(rest)
        elif self.request.body_left == CHUNKED and len(data) > LONG_READ_BYTES:
            self.socket.end_turn()
        self.stream.send_body(pieces)

    def _keep_rest(self, rest: bytes) -> None:
        """Keeps what comes after the current request, or what was too much of its body for one turn."""
        if self.request.body_left:
            self._buffer = rest
            self.socket.end_turn(self._next_part)
        else:
            self._buffer_rest(rest)

    def _next_part(self) -> None:
        data, self._buffer = self._buffer, b""
        if data:
            self._data_slow(data)

    # ------------------------------------------------------------ what the Stream needs
    def addresses(self) -> ConnectionAddresses:
        return self.socket.addresses(self.peer.address.decode(), has_port=not self._source)

    def pause_body(self, reason: int) -> None:
        self.socket.pause(reason)

    def resume_body(self, reason: int) -> None:
        """Reads the request's body again. What came before reading was paused comes first."""
        if reason == SLOW_SERVER:
            self.socket.resume(reason)
            return
        self.socket.resume(reason | PIPELINED)
        self._next_part()

    def waits_for_client(self) -> bool:
        """Whether more of the request's body is to come, and its server doesn't hold it back."""
        request = self.request
        return request.phase == WAITING and bool(request.body_left) and not self.socket.is_paused(SLOW_SERVER)

    def switch_protocol(self, upstream: Upstream, early: bytes, session: bytes, *, websocket: bool) -> None:
        """The connection becomes a tunnel. `early`: what the server has sent already; `session`: the session's id."""
        self.phase = TUNNEL
        if self.write_paused:  # the client reads slowly; TunnelEnd.resume_writing ends this
            upstream.pause(SLOW_SINK)
        unit = self._shared.failover.tunnel_unit(session)
        self.tunnel = Tunnel(self, self.socket, upstream, early, websocket=websocket, session_unit=unit)
        client_end = self.tunnel.client_end
        if self._buffer:  # the client did not wait for the response
            data, self._buffer = self._buffer, b""
            client_end.data_received(data)
        self.socket.resume(PIPELINED | SLOW_SERVER | NOT_CONNECTED | CLIENT_LEFT)

    def tunnel_ended(self, upstream: Upstream) -> None:
        """Both ends of the tunnel are closed."""
        upstream.connections.open -= 1
        self.request.upstream = None
        self.connection_lost(None)

    # ------------------------------------------------------------ the client reads slowly, or is gone
    def pause_writing(self) -> None:
        """The client reads slowly: stops reading the server's response."""
        self.write_paused, self.request.paced = True, self.request.number
        if self.request.upstream is not None:
            self.request.upstream.pause(SLOW_SINK)

    def resume_writing(self) -> None:
        self.write_paused = False
        if self.phase == BUSY:
            self.request.deadline = self.runtime.idle_deadline
            if self.request.upstream is not None:
                self.request.upstream.resume(SLOW_SINK)
        elif self.phase == FLUSHING:
            self.response_done()

    def eof_received(self) -> bool:
        """The client will send no more. With TLS, asyncio closes the connection."""
        if self.phase != BUSY or self.request.body_left or self._scheme == b"https":
            return False
        self.leave()
        return True

    def leave(self) -> None:
        """The client has left, or only stops sending, which looks the same: its request ends after LEAVE_S.

        nginx ends it at once. Until then, servers get requests of clients that send and close, as "fire and forget".
        """
        self.deadline = self.runtime.now + LEAVE_S
        self.socket.pause(CLIENT_LEFT)
        self._close_after_response()

    def connection_lost(self, exc: Exception | None) -> None:
        """The client is gone: cancels its request."""
        super().connection_lost(exc)
        self.request.cancel()
        self.stream.close()
        del self.stream, self.request

    # ------------------------------------------------------------ the end
    def _close_after_response(self) -> None:
        """The current or the next response is the last one, and says so in its head."""
        self.writer.closing = self.request.inspects_response = True

    def expire(self) -> None:
        """The deadline has passed (called by the proxy's sweep)."""
        phase, request, runtime = self.phase, self.request, self.runtime
        if phase in (IDLE, PARTIAL):
            super().expire()
        elif self.waits_for_client():
            left_s = runtime.balancer.timeouts.idle_s - request.idle_s
            if left_s > 0:  # it was the deadline of a try, which doesn't limit the client
                request.deadline = runtime.now + left_s
            else:
                request.time_out_client()
        elif phase == BUSY and request.phase == COLLECTING:
            self.stream.expire_collecting()
        elif phase == BUSY:
            request.expire()
        else:
            request.cancel()
            self.abort()

    def drain(self, idle_deadline: float) -> None:
        """Makes the next response the last one. An idle connection is closed at `idle_deadline`.

        If a response has already started, its head can't say so any more: the sweep calls this again later.
        """
        if self.request.method or self.runtime.draining:
            self.socket.go_away()
        if not self.writer.closing:
            if self.phase not in (IDLE, PARTIAL) and (self.phase != BUSY or self.request.phase == STREAMING):
                return
            self._close_after_response()
        if self.phase == IDLE and self.request.method:  # a new connection may send one request
            self.deadline = min(self.deadline, idle_deadline)

    def abort(self, *, truncated: bool = False) -> None:
        """Closes the connection now; `truncated`: in a way that an incomplete body doesn't look complete."""
        self.phase = CLOSED
        if truncated and not self.writer.minor:  # without chunks, a normal close would look like the end of the body
            self.socket.reset()
        else:
            self.transport.abort()
