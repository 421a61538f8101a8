"""Reads the requests of one client connection, and gives them to a RequestHandler.

`Connection.data_received` is one half of the hot path, and `Upstream.data_received` is the other.
Measurements show that it is fast because of these choices:

- A regular expression validates all ordinary fields of a head, instead of one callback for each.
- Heads are forwarded as they came, with a suffix that is built once for each connection.
- Methods are bound in advance, and classes have slots.
- Deadlines are numbers that one sweep checks, instead of one timer for each request.
- There are no Tasks.
"""

import asyncio
from collections.abc import Callable, Sequence

from gslb.balancer.proxy.abandoned import keep_slot_if_running
from gslb.balancer.proxy.bodies.uploads import without_chunking
from gslb.balancer.proxy.client_side import CLIENT_LEFT, ClientSide
from gslb.balancer.proxy.departure import Departure
from gslb.balancer.proxy.handler import SharedComponents
from gslb.balancer.proxy.phases import BEFORE_RESPONSE, COLLECTING, QUEUED, STREAMING, WAITING
from gslb.balancer.retry_policy import SAFE_METHODS
from gslb.common.tasks import Recovering
from gslb.errors import HttpError
from gslb.http.chunked import ChunkedBody
from gslb.http.forwarding import forwarding_lines, request_lines
from gslb.http.listeners.client_socket import ClientSocket, DiscardingTransport
from gslb.http.listeners.http_server import (
    BUSY,
    DEFERRED,
    FLUSHING,
    IDLE,
    PARTIAL,
    PIPELINED,
    TUNNEL,
)
from gslb.http.own_responses import ERRORS, REGION_PATHS
from gslb.http.probe_token import has_token
from gslb.http.region_hop import FIELD as HOP_FIELD
from gslb.http.request_head import CHUNKED, NO_SPECIALS, RequestHead
from gslb.http.scheduler import LARGE_READ_BYTES, OVERLOADED_S, Task
from gslb.http.socket_reader import LONG_READ_BYTES, SLOW_SINK, unacknowledged_bytes
from gslb.model import BuiltinLimit

# In a drain, a connection that hasn't sent a request yet may stay idle this much longer.
FIRST_REQUEST_S = 4.0

# A request is ended this long after its client has left, or after its server has got all of it.
LEAVE_S = 1.0


class Connection(ClientSide):
    """Reads HTTP requests from one client, and hands them to its `RequestHandler`.

    `Proxy.protocol` creates an instance for each connection. It parses one request at a time, adds
    the forwarding fields, and passes the body on as it arrives. When the response is complete, the
    handler calls `response_done`, and the connection reads the next request or closes. The base
    class handles keep-alive and pipelining.

    Args:
        shared: The components of the worker's proxy.
        scheme: `https` if the connection has TLS.
        source: The client's address, if a PROXY header names it.
        listener_address: The address of its listener, as it is configured.
    """

    __slots__ = (
        "_deferred_at",
        "_departure",
        "_has_pipelined",
        "_host",
        "_host_name",
        "_read_at",
        "_shared",
        "_suffix",
        "_swept_deadline",
        "handler",
    )

    def __init__(
        self,
        shared: SharedComponents,
        scheme: bytes = b"http",
        source: str = "",
        listener_address: str = "",
    ) -> None:
        super().__init__(shared.runtime, scheme, source, listener_address)
        self._shared = shared
        self._has_pipelined = False
        self._departure = Departure()
        self._read_at = 0.0  # when data was last read
        self._swept_deadline = 0.0  # see `may_rest`

        # `_suffix` holds the forwarding fields of a request that names no other client, up to the
        # number in its id. It is valid as long as the request's host equals `_host`.
        self._host: bytes | None = None
        self._host_name = ""  # `Request.host`
        self._suffix = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self.handler = self._shared.handler_type(self._shared, self)
        self.request = self.handler.request

    # The path of every request

    def data_received(self, data: bytes) -> None:
        runtime = self.runtime
        runtime.received += len(data)
        self._read_at = runtime.clock()
        if self in runtime.sweep_schedule.resting:
            runtime.sweep_schedule.wake(self)

        # A new request can begin only in the phase IDLE, which is 0.
        try:
            if self.phase:
                self._receive_slow_path(data)
            elif runtime.is_congested:
                self._defer(data)
            else:
                self._parse(data)
        except Exception:
            with self.contained():
                raise

    def parsed_received(self, data: bytes, head: RequestHead) -> None:
        runtime = self.runtime
        if self.phase or runtime.is_congested or runtime.parser.extra_special:
            self.data_received(data)
        else:
            runtime.received += len(data)
            if self in runtime.sweep_schedule.resting:
                runtime.sweep_schedule.wake(self)
            try:
                self._accept(data, head)
            except HttpError as error:
                self._refuse(error, data)
            except Exception:
                with self.contained():
                    raise

    def _accept(self, data: bytes, head: RequestHead) -> None:
        """Start the body of a valid head, build the message to forward, and dispatch it."""
        request = self.request
        runtime = self.runtime
        runtime.number = number = runtime.number + 1
        if head.host != self._host:
            self._set_host(head.host)

        # Replace the empty line that ends the head with the forwarding fields. The last of them is
        # the request id, which the request's number completes.
        end = head.end
        message = b"%b%b%x\r\n\r\n" % (data[: end - 2], self._suffix, number)
        request.begin(number, head.method, self._host_name, message, head.length)
        body = self._take_body(data[end:]) if head.length or end < len(data) else b""

        self.phase = BUSY
        self.handler.head_received(head.target, data[:end])
        if (body or head.specials is not NO_SPECIALS) and not self._edit_message(head, body):
            return
        if request.body_left:
            self.handler.dispatch_unfinished(continues=head.continues)
        else:
            self.handler.dispatch()

    def _set_host(self, host: bytes) -> None:
        """Build the suffix for a host that differs from that of the last request."""
        runtime = self.runtime
        # A reload may change the default, so that isn't kept.
        self._host = host or None
        host = host or runtime.default_host
        self._host_name = self.sent_host = host.decode("ascii")
        self._suffix = forwarding_lines(self.peer, host) + runtime.id_prefix
        if runtime.domains.services:
            self._host_name = runtime.domains.service_of(self.sent_host) or self.sent_host

    def forget_host(self) -> None:
        """Look up the host of the next request again, even if it is that of the last one."""
        self._host = None

    def _take_body(self, data: bytes) -> bytes:
        """Return the part of the body that has arrived with the head, as it is forwarded."""
        self._chunks = ChunkedBody("client") if self.request.body_left == CHUNKED else None
        if self._chunks is not None and len(data) > LONG_READ_BYTES:
            self.socket.end_turn()
        pieces, rest = self._split_body(data)
        if rest:
            self._keep_rest(rest)
        return b"".join(pieces)

    def _edit_message(self, head: RequestHead, body: bytes) -> bool:
        """Act on the special fields of a head, and add `body`. Return False if it is refused."""
        request = self.request
        handler = self.handler
        message = request.message
        if head.is_login:
            request.login_began()

        names_client = False
        if not head.is_plain:
            exchange = handler.exchange
            host = self.sent_host.encode()
            self.writer.request_parsed(head)
            exchange.specials_found(head)
            names_client = self.peer.trusted or HOP_FIELD in head.specials
            ending = (
                handler.identify_client(head, host) if names_client else message[head.end - 2 :]
            )
            message = (
                request_lines(head, exchange.hop or self.peer, host, exchange.upgrade) + ending
            )

        # If a chunked body is already complete, its length is known and it needs no chunks.
        if head.length == CHUNKED and not request.body_left:
            request.edited(without_chunking(message, body))
        else:
            request.edited(message + body)
        if names_client and (reason := self._refusal_of_forwarded()):
            handler.shed(reason)
            return False
        return True

    # While the worker is congested

    def _defer(self, data: bytes) -> None:
        """Queue a new request until the worker has time. Health probes have their own queue."""
        runtime = self.runtime
        is_probe = has_token(data, runtime.clients.probe_tokens)
        if not runtime.clients.admit(self, self.address, is_probe=is_probe):
            self._shed("too_many_connections", data)
            return

        queue = runtime.scheduler.probes if is_probe else runtime.scheduler.requests
        self._wait_in(queue.submit, data)

    def _wait_in(self, submit: Callable[[Task], None], data: bytes) -> None:
        self.phase = DEFERRED
        self._deferred_at = self.runtime.now
        self._buffer = data
        submit(self._start_deferred)

    def _start_deferred(self) -> None:
        """Start a request that has been queued or held, or refuse it if it has waited too long."""
        # The connection may have closed while the request was in the queue.
        if self.phase != DEFERRED or (self.transport.is_closing() and not self._defers_write()):
            return

        runtime = self.runtime
        data = self._buffer
        self._buffer = b""
        self.phase = IDLE
        if self.socket.paused:
            self.socket.resume(PIPELINED)

        with self.contained():
            if runtime.now - self._deferred_at > OVERLOADED_S:
                runtime.limit_log.reached(BuiltinLimit.WORKER_CPU)
                self._shed("overloaded", data)
            else:
                self._parse(data)
        if isinstance(self.transport, DiscardingTransport):
            self.transport.close()  # so that `connection_lost` decides as for any request

    def _defers_write(self) -> bool:
        is_write = self._buffer.partition(b" ")[0] not in SAFE_METHODS
        return is_write and not self.socket.is_stream and self._allows_write()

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

    # Bodies, pipelined requests, and errors

    def _receive_slow_path(self, data: bytes) -> None:
        """Handle data outside the phase IDLE. A body waits until its server is connected."""
        request = self.request
        if (
            self.phase == BUSY
            and request.body_left
            and (request.upstream is not None or request.phase == COLLECTING)
        ):
            self._forward_body(data)
        elif self.phase == DEFERRED and len(self._buffer) + len(data) <= LONG_READ_BYTES:
            self._buffer += data  # a pause would hide a close_notify
        else:
            super()._receive_slow_path(data)

    def _begin(self) -> None:
        """Give the next request its number, although its head can't be parsed."""
        runtime = self.runtime
        runtime.number += 1
        self.request.begin(runtime.number)
        self._host, self.sent_host = None, ""

    def _refuse(self, error: HttpError, data: bytes) -> None:
        self.handler.refuse(error, data)

    def _refusal_of_forwarded(self) -> str | None:
        """Return the error for a request from a proxy or another node, if it is to get one."""
        # Such a connection carries the requests of many clients, so the limit on a client's
        # connections is checked for each request.
        address = self.client_address()
        if address != self.peer.address and not self.runtime.clients.attribute(self, address):
            return "client_limited"
        return "route_differs" if self.handler.is_misdirected() else None

    def _split_body(self, data: bytes) -> tuple[Sequence[bytes | memoryview], bytes]:
        """Split `data` into the pieces of the current body, as they are forwarded, and the rest.

        Raises:
            HttpError: If the chunk framing is invalid.
        """
        request = self.request
        if self._chunks is not None:
            pieces, used = self._chunks.feed(data)
            if self._chunks.done:
                request.body_read(0)
                self._chunks = None
            return pieces, data[used:]

        body = data[: request.body_left]
        request.body_read(request.body_left - len(body))
        return [body] if body else [], data[len(body) :]

    def _forward_body(self, data: bytes) -> None:
        """Forward a part of the request body that has just arrived."""
        self._body_bytes += len(data)
        if len(data) > LARGE_READ_BYTES:
            self.runtime.turn.note_large_read()

        try:
            pieces, rest = self._split_body(data)
        except HttpError as error:
            self.handler.refuse(error)
            return

        if rest:
            self._keep_rest(rest)
        elif len(data) > LONG_READ_BYTES and self.request.body_left and self._is_body_expensive():
            self.socket.end_turn()

        self.handler.send_body(pieces)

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
            self.socket.end_turn(self._continue_body)
        else:
            self._buffer_rest(rest)

    def _continue_body(self) -> None:
        with self.contained():
            self._process_buffered()

    def _next_request(self) -> None:
        if self.phase == FLUSHING:  # or the connection was lost since this call was scheduled
            self._has_pipelined = self._uses_pipelining()
            self._poll_close()  # while the socket is still paused: see `Departure.closed`
            super()._next_request()

    def _uses_pipelining(self) -> bool:
        """Whether the client has ever sent a request before it had the previous response."""
        # Stray bytes are no request: some clients send an empty line after a body (RFC 9112 §2.2).
        return self._has_pipelined or (not self.request.body_left and b" HTTP/1." in self._buffer)

    # Slow and departed clients

    def pause_writing(self) -> None:
        """Buffer the server's response or stop reading it, because the client reads slowly."""
        self.write_paused = True
        self.runtime.sweep_schedule.wake(self)

        # This may be called while a head is being written, which no error response may follow.
        with Recovering("a request", self.abort):
            # The client now sets the pace, so the request's duration says nothing about the server.
            self.request.client_set_pace()
            self.handler.client_fell_behind()

    def resume_writing(self) -> None:
        self.write_paused = False
        with self.contained():
            if self.phase == BUSY:
                self.request.body_moved()
                if self.writer.backlog is not None:
                    self.writer.backlog.send()
                elif self.request.upstream is not None:
                    self.request.upstream.resume(SLOW_SINK)
            elif self.phase == FLUSHING:
                self.response_done()

    def wants_write(self) -> bool:
        self._poll_close()
        return self._allows_write()

    def may_repeat_write(self) -> bool:
        return self._departure.may_repeat_write

    def _allows_write(self) -> bool:
        # A client that pipelines often half-closes after its last request, and then reads all its
        # responses. If it has really left, its host resets the connection at the first of them.
        if self._uses_pipelining() and not self.socket.is_paused(CLIENT_LEFT):
            return not self._departure.has_given_up
        return self._departure.allows_write(self.runtime.clock())

    def _poll_close(self) -> bool:
        """Return whether the client has closed its side, although we may not have read that."""
        if is_closed := self._departure.is_closed(self.socket):
            self._note_close()
        return is_closed

    def _note_close(self) -> None:
        now = self.runtime.clock()
        # An HTTP/2 client cancels on purpose. So does another node: it has judged its own client,
        # and stays connected for one that hasn't given up.
        if self.socket.is_stream or self._is_forwarder:
            self._departure.cancelled(now)
        else:
            pipelines = self._uses_pipelining()
            self._departure.closed(self.socket, self._read_at, now, pipelines=pipelines)

    def eof_received(self) -> bool:
        """Handle the client's half-close, and return whether the connection stays open.

        With TLS, this is a close_notify. Unless the client has given up, it may still read, so the
        response may take any time. The proxy's sweep then looks for a closed socket. aiohttp gives up
        with a close_notify, and keeps its socket open until it gets ours.
        """
        if self.phase not in (BUSY, DEFERRED):
            return False
        self.runtime.sweep_schedule.wake(self)
        self._note_close()
        if self.phase == DEFERRED:
            # The EOF is read again when the request has started.
            self.socket.pause(PIPELINED)
            return True

        # Stay open only for a complete request that awaits its response.
        is_close_notify = self._scheme == b"https" and not self.socket.is_stream
        is_streaming = self.request.phase == STREAMING
        if self.request.body_left:
            if is_close_notify and is_streaming:
                self.abort()  # our close_notify would make an early response look complete
            return False

        may_read = is_close_notify and (is_streaming or not self._departure.has_given_up)
        if self._is_unwanted():
            self._drop()
        elif may_read or self._has_pipelined:
            self.socket.pause(PIPELINED)
            self.request.became_last()
        else:
            self._end_soon()
        return True

    def end_if_abandoned(self, now: float) -> None:
        """End a request if its client has left. It is paused, so an EOF would go unnoticed."""
        is_ending = self.socket.is_paused(CLIENT_LEFT)
        is_closed = is_ending or self._poll_close()
        if self._is_unwanted():
            self._drop()
        elif not is_ending:
            if is_closed and not self.request.body_left:  # or the rest may be in the socket
                self._end_soon()
        elif self._is_in_transit():
            self.deadline = now + LEAVE_S
        elif self.deadline < now and not self._is_delivering():
            self.abort()

    def _end_soon(self) -> None:
        """End the request after LEAVE_S, because its client has left or has half-closed.

        The two look the same. nginx ends the request at once. The delay lets a client that has
        half-closed get a quick response, and lets a server begin with a request: many drop one whose
        connection closes before that.
        """
        if self._uses_pipelining() and not self.socket.take_error():
            return
        self.handler.count_departure()
        if self._departure.has_given_up and self.request.phase in BEFORE_RESPONSE:
            self.handler.exchange.client_gave_up(self._departure.closed_at)
        self.deadline = self.runtime.now + LEAVE_S
        self.socket.pause(CLIENT_LEFT)
        self.request.became_last()

    def _is_unwanted(self) -> bool:
        """Whether the request waits in vain, here or at another node, because its client has left."""
        request = self.request
        has_given_up = self._departure.has_given_up
        if request.method in SAFE_METHODS:
            return has_given_up and request.phase == QUEUED
        if request.phase == WAITING:
            # The other node, or our kernel, may not have delivered it yet. Only our close stops that.
            return has_given_up and (self._is_forwarded() or request.has_stuck_write)
        return request.phase != STREAMING and not self._allows_write()

    def _drop(self) -> None:
        self.request.invalidate_callbacks()
        self.abort()

    def _is_forwarded(self) -> bool:
        upstream = self.request.upstream
        return upstream is not None and upstream.connections.rule.between_sites

    def _is_complete_write(self) -> bool:
        request = self.request
        is_write = request.method not in SAFE_METHODS and not self.handler.exchange.upgrade
        return is_write and not request.body_left and request.phase != STREAMING

    def _is_in_transit(self) -> bool:
        """Whether we have all of a write, and its server or the next node doesn't yet."""
        if not self._is_complete_write():
            return False
        if (upstream := self.request.upstream) is None or self.request.has_unsent_body:
            return True
        in_kernel_bytes = unacknowledged_bytes(upstream.transport) if self._is_forwarded() else 0
        return upstream.transport.get_write_buffer_size() + in_kernel_bytes > 0

    def _is_delivering(self) -> bool:
        """Whether a write goes on without its client. Another node may be waiting for a server."""
        is_allowed = self._departure.allows_write(self.runtime.clock())
        return self._is_in_transit() or (is_allowed and self._is_complete_write())

    def _discard_output(self) -> None:
        self.transport = DiscardingTransport(self.transport)
        self.socket = ClientSocket(self.transport, self)
        self.writer.use_transport(self.transport)

    def connection_lost(self, exc: Exception | None) -> None:
        """Cancel the current request, and break the reference cycles.

        Clients such as ffmpeg close right after a PUT. That request goes on as after a half-close,
        and this method is called again at its end.
        """
        if self.phase == BUSY and not self.socket.is_stream:
            self._note_close()
            if self._is_delivering() and not self._is_unwanted():
                self._discard_output()
                self._end_soon()
                return
        elif self.phase == DEFERRED and not isinstance(self.transport, DiscardingTransport):
            self._note_close()
            if self._defers_write():  # it keeps its place in the queue
                self._discard_output()
                return

        super().connection_lost(exc)
        if self.request.server is not None:
            if self.handler.exchange.is_slow:
                self.request.count_abandoned()
            self.request.count_if_stalled()
            keep_slot_if_running(
                self.request, is_stream=self.handler.exchange.stream_of is not None
            )
        self.request.cancel()
        self.handler.close(self._departure.closed_at)
        del self.handler, self.request

    def _crashed(self) -> None:
        if self.phase in (BUSY, TUNNEL):
            self.request.crashed()
        else:
            super()._crashed()

    # Timeouts, draining and closing

    def may_rest(self, now: float) -> bool:
        """Whether the sweeps have nothing to do here but to wait for a deadline. Each sweep asks once.

        That is so between requests, in a tunnel, and while a response waits for its server's next part.
        """
        request = self.request
        if self.phase in (IDLE, TUNNEL):
            deadline = self.deadline
        elif self.phase == BUSY and request.phase == STREAMING and not request.has_unsent_body:
            deadline = request.deadline
        else:
            return False

        # Any traffic moves the deadline. For a busy connection, resting would cost more than it saves.
        if deadline != self._swept_deadline:
            self._swept_deadline = deadline
            return False

        # Only the sweep notices the close of a paused socket, and the ResourceGuard watches buffers.
        if self.socket.paused or self.writer.backlog is not None or self.transit_bytes():
            return False
        return self.observe_progress(now) is None

    def expire(self) -> None:
        """Handle a deadline that has passed. The proxy's sweep calls it."""
        phase = self.phase
        request = self.request
        runtime = self.runtime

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
                request.client_is_slow(runtime.now + left_s)
            else:
                request.time_out_client(BuiltinLimit.IDLE_TIMEOUT)
        elif phase == BUSY:
            self.handler.expire()
        else:
            if phase == TUNNEL:
                self.report_timeout(BuiltinLimit.TUNNEL_TIMEOUT)
            elif self.socket.undelivered_bytes():
                self.report_timeout(BuiltinLimit.IDLE_TIMEOUT)
            request.cancel()
            self.abort()

    @property
    def may_reconnect(self) -> bool:
        """Whether a client that follows DNS has used it, and would lose no login or tunnel."""
        is_tunnel = self.phase == TUNNEL and not self.socket.is_stream
        is_bound = is_tunnel or self.request.private is not None
        return bool(self.request.method) and not (self._is_forwarder or is_bound)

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
            self.request.became_last()

        if self.phase == IDLE and self.request.method:
            self.deadline = min(self.deadline, idle_deadline)
        elif self.phase == IDLE:
            # A new connection may still send one request, but it may be an edge's spare one.
            self.deadline = min(self.deadline, idle_deadline + FIRST_REQUEST_S)


class HeldConnection(Connection):
    """A connection that was opened while requests wait after a cold start: see start_hold.py.

    Afterwards it turns into an ordinary one, so that no later request pays for a check.
    """

    __slots__ = ()

    def _accept(self, data: bytes, head: RequestHead) -> None:
        runtime = self.runtime
        if not runtime.start_hold.is_active:
            self.__class__ = Connection  # type: ignore[assignment]  # it has the same slots
            self._accept(data, head)
        elif (
            head.target in REGION_PATHS
            or runtime.domains.is_challenge(head)
            or has_token(data[: head.end], runtime.clients.probe_tokens)
        ):
            super()._accept(data, head)
        else:
            self._wait_in(runtime.start_hold.add, data)
