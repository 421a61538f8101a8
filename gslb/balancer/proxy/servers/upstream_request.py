"""The server side of one request: its server, its connection, and what happens if they fail.

`try_server` takes a connection, `send` writes the request, and `response_done` ends it. After a
failure, `RequestRetries.try_failed` does what `balancer/retry_policy.py` decides.
"""

import math
from collections.abc import Collection, Sequence
from http import HTTPStatus
from typing import Any, Protocol

from gslb.balancer.proxy.phases import (
    AUTHENTICATING,
    COLLECTING,
    CONNECTING,
    FREE,
    QUEUED,
    READY,
    STREAMING,
    WAITING,
)
from gslb.balancer.proxy.reports.outcome_reporter import (
    ERROR_LABELS,
    SMALL_BYTES_MAX,
    blamed,
    is_server_failure,
)
from gslb.balancer.proxy.response_writer import ResponseWriter
from gslb.balancer.proxy.runtime import Deadlines
from gslb.balancer.proxy.servers.connector import (
    Connector,
    PrivateConnections,
    discard_closed,
    has_safe_idle,
)
from gslb.balancer.proxy.servers.pool import ProxyPool
from gslb.balancer.proxy.servers.server_connections import ServerConnections
from gslb.balancer.proxy.servers.upstream import Upstream
from gslb.balancer.retry_policy import (
    IDEMPOTENT,
    SAFE_METHODS,
    FailedTry,
    NextStep,
    RetryState,
    Successor,
    TryError,
)
from gslb.common.tasks import Contained, Recovering
from gslb.errors import HttpError
from gslb.http import grpc
from gslb.http.forwarding import Peer
from gslb.http.proxy_protocol import ConnectionAddresses
from gslb.http.region_hop import MISDIRECTED
from gslb.http.request_head import is_connection_login, method_overrides
from gslb.http.response_head import ResponseHead, bad_response, is_connection_challenge
from gslb.http.socket_reader import tcp_path
from gslb.model import BuiltinLimit, Server
from gslb.model.balancing import DECLINED_STATUSES

# A server that closes the connection after the client has paused for this long has not failed.
LATE_BODY_S = 1.0

# A host may delay an acknowledgement. Linux usually does so for 40 ms.
ACK_DELAY_S = 0.1

# The metrics take the first digit of a status as a byte.
_INFORMATIONAL = ord("1")
_SERVER_ERROR = ord("5")

# Reasons for `Downstream.pause_body`, as bits.
SLOW_SERVER = 2
NOT_CONNECTED = 4


class Downstream(Protocol):
    """What an UpstreamRequest needs from the client's connection."""

    peer: Peer
    write_paused: bool

    def addresses(self) -> ConnectionAddresses: ...
    def client_key(self) -> bytes: ...
    def pause_body(self, reason: int) -> None: ...
    def resume_body(self, reason: int) -> None: ...
    def waits_for_client(self) -> bool: ...
    def wants_write(self) -> bool: ...
    def may_repeat_write(self) -> bool: ...
    def report_timeout(self, limit: BuiltinLimit) -> None: ...
    def abort(self, *, truncated: bool = False) -> None: ...


class SpooledBody(Protocol):
    """A request's body that is too large for its message. See `SpooledUpload`."""

    @property
    def is_sent(self) -> bool: ...
    def restart(self) -> None: ...
    def add(self, pieces: Sequence[bytes | memoryview]) -> None: ...
    def send(self) -> None: ...


class RequestOwner(Protocol):
    """What an UpstreamRequest reports to its RequestHandler, and what it needs to know for a retry."""

    def send_head(self, head: bytes, body: bytes | None = None) -> None: ...
    def response_head(self, head: ResponseHead, length: int) -> bytes | None: ...
    def protocol_switched(self, upstream: Upstream, data: bytes, head: ResponseHead) -> None: ...
    def response_done(self, status_line: bytes, seconds: float, server: Server | None) -> None: ...
    def server_finished(self, status_line: bytes, server: Server) -> bool: ...
    def failed_after_head(self, *, has_stalled: bool = False) -> None: ...
    def call_timed_out(self) -> None: ...
    def fail(self, reason: str) -> None: ...
    def crashed(self) -> None: ...
    def cancelled(
        self, reason: str, logged_as: str, server: Server | None, upstream: Upstream | None
    ) -> None: ...
    def successor(self, tried: Collection[str]) -> Server | None: ...
    def can_leave_region(self) -> bool: ...
    def passes_on_region_error(self) -> bool: ...
    @property
    def wants_upgrade(self) -> bool: ...


class SideRequestOwner:
    """The defaults for the RequestOwner of a request that gslb sends beside a client's.

    Such a request has no session, goes to no further region, and writes nothing to the client.
    """

    wants_upgrade = False

    def protocol_switched(self, upstream: Upstream, data: bytes, head: ResponseHead) -> None:
        raise bad_response("101 without a request for an upgrade")

    def send_head(self, head: bytes, body: bytes | None = None) -> None: ...
    def response_done(self, status_line: bytes, seconds: float, server: Server | None) -> None: ...
    def failed_after_head(self, *, has_stalled: bool = False) -> None: ...
    def call_timed_out(self) -> None: ...
    def cancelled(
        self, reason: str, logged_as: str, server: Server | None, upstream: Upstream | None
    ) -> None: ...

    def successor(self, tried: Collection[str]) -> None:
        return None

    def server_finished(self, status_line: bytes, server: Server) -> bool:
        return False

    def can_leave_region(self) -> bool:
        return False

    def passes_on_region_error(self) -> bool:
        return False


class UpstreamRequest:
    """Sends a request to a server, and follows it until the end of the response.

    Only the methods of this class change its attributes. Other modules read the attributes, and
    report events. phases.py describes the phases.

    A connection reuses its UpstreamRequest, which saves time. `begin` resets all that belongs to one
    request.

    Attributes:
        number: The request's number in this worker, from which the request id is made.
        host: The request's host, in lower case.
        message: The whole request as it is forwarded, kept for retries. The message is emptied once
            a later part of the body has been sent.
        spooled: What follows `message` in each try, if the body has gone to a temporary file.
        body_left: What the client has yet to send of the body: a number of bytes, or CHUNKED.
        key: The value that the pool's algorithm hashes, if it hashes one.
        inspects_response: Even a plain response head needs `response_head`.
        is_check: The request is a health check. Checks are frequent, and would distort the metrics.
        started: When the request was dispatched, in monotonic seconds.
        tried_at: When the current try started. A server isn't blamed for earlier waits.
        collected_s: How long its body was buffered before it was dispatched.
        connected_at: When the request's last wait for a connection ended.
        deadline: When the current `phase` times out.
        deadlines: The timeouts that apply: those of the balancer, unless the route has its own.
        attempt: Identifies the current wait. See `invalidate_callbacks`.
        is_paced: The client has sent or read a body in parts, so that the server had to wait.
        server: The server that counts this request, until `release_server`.
        private: The server connections that are reserved for this client. None until the client
            begins a login that a server may tie to a connection, such as NTLM.
        trace: The RequestTrace of ../traced_request.py. It is set only if the exchange has a trace ID.
    """

    __slots__ = (
        "_body_at",
        "_connecting",
        "_connector",
        "_downstream",
        "_handler",
        "attempt",
        "body_left",
        "collected_s",
        "connected_at",
        "deadline",
        "deadlines",
        "fail",
        "host",
        "inspects_response",
        "is_check",
        "is_paced",
        "key",
        "message",
        "method",
        "number",
        "phase",
        "pool",
        "private",
        "response_head",
        "retries",
        "runtime",
        "send_head",
        "server",
        "spooled",
        "started",
        "trace",
        "tried_at",
        "upstream",
        "writer",
    )

    def __init__(
        self,
        handler: RequestOwner,
        downstream: Downstream,
        writer: ResponseWriter,
        connector: Connector,
    ) -> None:
        self._handler = handler
        self._downstream = downstream
        self._connector = connector
        self.runtime = writer.runtime
        self.writer = writer

        # Bind these directly to the RequestHandler's methods, which saves a call.
        self.fail = handler.fail
        self.response_head = handler.response_head
        self.send_head = handler.send_head

        # These outlast a request.
        self.attempt = 0
        self.private: PrivateConnections | None = None
        self.is_check = False  # a check is the last request of its connection

        # To save time on the hot path, `begin` doesn't reset these. A request that ends puts `phase`
        # and `deadlines` back, and releases its `server`, `upstream` and `spooled`. The others keep
        # old values, which the next request overwrites before it uses them.
        self.phase = READY
        self.server: Server | None = None
        self.upstream: Upstream | None = None
        self.spooled: SpooledBody | None = None
        self.deadlines: Deadlines = self.runtime
        self.started = self.tried_at = self.connected_at = 0.0
        self.deadline = 0.0
        self.key: bytes | None = None
        self.inspects_response = False
        self.begin(0)

    # The hot path

    def begin(
        self,
        number: int,
        method: bytes = b"",
        host: str = "",
        message: bytes = b"",
        body_left: int = 0,
    ) -> None:
        """Start a new request, and forget the last one. If the head isn't parsed, pass only `number`."""
        self.number = number
        self.method = method
        self.host = host
        self.message = message
        self.body_left = body_left
        # This is when the latest part of the body arrived, unless it came with the head.
        self._body_at = 0.0
        self.collected_s = 0.0
        self.is_paced = False
        self.pool: ProxyPool | None = None
        self.retries: RequestRetries | None = None

    def route_found(self, deadlines: Deadlines) -> None:
        """Start the request's clock, just before the steps of its route run."""
        self.deadlines = deadlines
        self.started = self.tried_at = self.runtime.clock()

    def edited(self, message: bytes) -> None:
        """Replace the message, before it is sent."""
        self.message = message

    def steps_passed(self, key: bytes | None, route_inspects: bool) -> None:
        """Take over what the route's steps have found out, before the first try."""
        self.key = key
        self.inspects_response = route_inspects or self.writer.closing or self.private is not None

    def try_server(self, pool: ProxyPool, server: Server) -> None:
        """Send the request to `server`, on an idle connection if there is one."""
        pool.started(server)
        self.pool = pool
        self.server = server

        connections = pool.connections[server.id]
        if connections.alternative is not None:
            connections = connections.choose(self.message, self.runtime.now)

        # The server may close an idle connection at any moment. A request that can't be repeated
        # takes an idle connection only if a close is unlikely. The test of the method and the body
        # is a quick form of `repeatable`.
        if connections.idle and (
            (self.method in IDEMPOTENT and not self.body_left)
            or has_safe_idle(connections, self.tried_at)
        ):
            self.send(connections.idle.pop())
        else:
            self.connect(pool, connections)

            # While connecting, accept any connection that becomes idle first. HTTP/2 doesn't need
            # this, because a new stream takes no time.
            if not connections.http2:
                connections.waiting[self] = self.attempt

    def send(self, upstream: Upstream) -> None:
        """Send the request, with the first part of its body.

        Each try begins here, in this region or another. So this is the one place that keeps a write
        from a server once its client has given up (rule 35 of RULES.md).
        """
        self.upstream = upstream
        if self.method in SAFE_METHODS:
            may_wait = not self.body_left
        elif self._downstream.wants_write():
            may_wait = False  # that answer, like that of `has_safe_idle`, is valid only right now
        else:
            self._drop_upstream()
            self.pause(self.deadline)
            self._downstream.abort()
            return

        self.phase = WAITING
        self.deadline = self.pool.try_deadline  # type: ignore[union-attr]  # set by `try_server`
        if self.spooled is not None:
            # The server may answer before it has read the body, so the connection may have to close.
            self.inspects_response = True
            self.is_paced = True
            upstream.send(self, self.message, may_wait=False)
            self.spooled.restart()
            return
        upstream.send(self, self.message, may_wait=may_wait)

    def response_done(self, status_line: bytes) -> None:
        """Count a complete response, whose connection is free again.

        Args:
            status_line: Starts with the status line of the response.
        """
        pool: ProxyPool = self.pool  # type: ignore[assignment]  # set by `try_server`
        server: Server = self.server  # type: ignore[assignment]  # the same
        self.server = None  # first, so that it isn't released again after an exception
        seconds = self.runtime.clock() - self.started

        pool.ended(server)
        if not self.is_check:
            # Byte 9 of the status line is the first digit of the status.
            pool.answered(status_line[9], seconds, self.host, server.id)

        # Few pools have a recorder. It gets no start time if the client has set the pace,
        # because the duration then says nothing about the server.
        if pool.recorder is not None:
            pool.recorder.answered(server, status_line, 0.0 if self.is_paced else self.tried_at)

        if self.retries is not None:
            self.retries.answered()
        self.upstream = None
        self.message = b""  # an idle connection must not keep a body
        if self.writer.backlog is not None and self._handler.server_finished(status_line, server):
            return
        self.phase = READY
        self.deadlines = self.runtime
        self._handler.response_done(status_line, seconds, server)

    def download_sent(self, status_line: bytes, server: Server) -> None:
        """End a request once its slow client has received the rest of the buffered response."""
        self.phase = READY
        self.deadlines = self.runtime
        self._handler.response_done(status_line, self.runtime.clock() - self.started, server)

    # What the head says

    def trace_began(self, trace: Any) -> None:
        self.trace = trace

    def login_began(self) -> None:
        """Reserve server connections for this client: NTLM and Kerberos tie a login to a connection."""
        if self.private is None:
            self.private = PrivateConnections()

    def reserve_connection(self) -> None:
        """After a login, keep the server connection for this client, out of the shared pool."""
        if self.private is not None and self.pool and self.server and self.upstream:
            self.private.add(self.pool, self.server, self.upstream)

    def check_recognized(self) -> None:
        """Note that the request is a health check, and close its connection after the response."""
        self.is_check = True
        self.writer.close_after_response()

    def left_uncounted(self) -> None:
        """Keep a subrequest out of the metrics, like a check."""
        self.is_check = True

    # Before a server is chosen

    def pool_chosen(self, pool: ProxyPool) -> None:
        """Count the request for a pool, although no server of that pool has been picked yet."""
        self.pool = pool

    def collect_until(self, deadline: float) -> None:
        """Wait for more of the body, which an UnfinishedRequest buffers."""
        self.phase = COLLECTING
        self.deadline = deadline

    def collected(self, message: bytes, spooled: SpooledBody | None, seconds: float) -> None:
        """Store the request with the buffered part of its body. The buffering took `seconds`."""
        self.message = message
        self.spooled = spooled
        self.collected_s = seconds
        self.phase = READY

    def spool_released(self) -> None:
        self.spooled = None

    def queued_until(self, deadline: float) -> None:
        """Wait for a slot that a stream may take, or for a primary."""
        self.phase = QUEUED
        self.deadline = deadline
        self._pause_until_connected()

    def login_awaited(self) -> None:
        """Wait for the verdict of a login. Until then the body is not read."""
        self.phase = AUTHENTICATING
        self.deadline = math.inf
        self.invalidate_callbacks()
        self._pause_until_connected()

    def clock_restarted(self) -> None:
        """Restart the request's duration, so that alerts and breakers don't count the wait so far."""
        self.started = self.tried_at = self.runtime.clock()

    def wait_ended(self) -> None:
        """End the wait of `queued_until` or `login_awaited`. The request is dispatched next."""
        self.phase = READY

    # Other regions, and answers of gslb's own

    def rerouted(self, message: bytes, key: bytes | None = None) -> None:
        """Begin the tries anew, in another region or back in this one."""
        self.message = message
        self.key = key
        self.retries = None
        self.inspects_response = True

    def last_try_began(self) -> None:
        """Rule out retries of a request that has already been sent to a server."""
        self._body_at = self.completed_at
        self.message = b""

    def take_over(self, copy: UpstreamRequest) -> None:
        """Continue with the try of a copy (region_retry.py). Call `release_server` first."""
        self.invalidate_callbacks()
        self._drop_upstream()
        self.pool, self.server, self.upstream = copy.pool, copy.server, copy.upstream
        self.phase = WAITING
        copy.taken_over()

    def taken_over(self) -> None:
        """Forget the try of this copy, so that `cancel` doesn't end it."""
        self.server = None
        self.upstream = None

    def tries_ended(self) -> None:
        """Drop the state of the retries, which an idle connection must not keep in memory."""
        self.retries = None
        self.deadlines = self.runtime

    def answered_by_gslb(self) -> None:
        """End a request that gets a response of our own."""
        self.message = b""
        self.pool = None
        self.phase = READY

        # The rest of the body won't be read, so the connection can't be reused.
        if self.body_left:
            self.writer.close_after_response()

    # Events at the client's connection

    def body_read(self, left: int) -> None:
        """Note how much of the body is still to come: a number of bytes, or CHUNKED."""
        self.body_left = left

    def body_moved(self) -> None:
        """Restart the idle timeout, because the request's or the response's body has made progress."""
        self.deadline = self.deadlines.idle_deadline
        if self._downstream in self.runtime.sweep_schedule.resting:
            self.runtime.sweep_schedule.wake(self._downstream)

    def client_is_slow(self, deadline: float) -> None:
        """Wait longer for a client that still sends or reads."""
        self.deadline = deadline

    def client_set_pace(self) -> None:
        """Note that the client may be why the request is slow or fails. See `blamed`."""
        self.is_paced = True

    def became_last(self) -> None:
        """Add `Connection: close` to the response."""
        self.writer.close_after_response()
        self.inspects_response = True

    def upstream_detached(self) -> None:
        """Forget the connection to the server, so that `cancel` doesn't close it."""
        self.upstream = None

    # Waiting for a server

    def invalidate_callbacks(self) -> None:
        """Make all pending callbacks ignore the request. Call this to begin or to abandon a wait.

        A connect, a place in a queue or in `ServerConnections.waiting`, the timer of a retry and the lookup
        of a session are not cancelled. Each of these waits saves `attempt` when it begins, and its callback
        does nothing if `attempt` has changed. Otherwise a late callback could send the request twice, or
        fail the client's next request, which reuses this object. So `begin` must not reset `attempt`.
        A connection that already has the request is not affected: see `_drop_upstream`.
        """
        self.attempt += 1

    def enqueue(self, pool: ProxyPool, server: Server | None = None) -> bool:
        """Queue or fail the request: see `ProxyPool.enqueue`. Return whether it waits."""
        self.pool = pool
        self.invalidate_callbacks()
        wait_s, reason = pool.enqueue(self, server)
        if reason:
            self.fail(reason)
            return False

        self.phase = QUEUED
        self.deadline = self.runtime.clock() + min(
            wait_s, self.deadlines.timeouts.total_s or wait_s
        )
        if self.retries is not None:
            self.deadline = min(self.deadline, self.retries.deadline)
        self._pause_until_connected()
        return True

    def client_key(self) -> bytes:
        return self._downstream.client_key()

    def evict_from_queue(self) -> None:
        """Give up the place in a full queue to a client with fewer requests."""
        self.invalidate_callbacks()
        self.fail("queue_full")

    def successor(self) -> Server | None:
        """Return the server that takes over the request's sticky session, if it has one."""
        return self._handler.successor(())

    def leave_queue(self, server: Server | None) -> None:
        """Send a queued request to the server that has become free; None if all are down."""
        self.invalidate_callbacks()
        if server is None:
            self.fail("no_healthy_server")
            return
        if self.retries is not None:
            self.retries.add_try(server)
        self.try_next(self.pool, server)  # type: ignore[arg-type]  # set by `enqueue`

    def try_next(self, pool: ProxyPool, server: Server) -> None:
        """Like `try_server`, after a wait or for a client with private connections.

        Connections that have closed meanwhile are skipped: each would count as a lost request.
        """
        self.tried_at = self.runtime.clock()
        upstream = self.private.take(pool, server) if self.private is not None else None
        if upstream is None:
            discard_closed(pool.connections[server.id])
            self.try_server(pool, server)
        else:
            pool.started(server)
            self.pool = pool
            self.server = server
            self.send(upstream)

        self.resume_after_wait()

    def apply_route_timeout(self) -> None:
        """Replace the deadline that `send` has just set with that of the route's own timeouts."""
        if self.phase == WAITING and self.pool is not None:
            first_byte_s = self.deadlines.timeouts.first_byte_s
            per_try_s = self.pool.state.pool.retries.per_try_s or first_byte_s
            self.deadline = self.runtime.now + min(per_try_s, first_byte_s)

    def resume_after_wait(self) -> None:
        """Resume reading the body, and limit the new try to the deadline of all tries."""
        if self.deadlines is not self.runtime:
            self.apply_route_timeout()
        if self.retries is not None:
            self.deadline = min(self.deadline, self.retries.deadline)
        if self.phase == WAITING and self.body_left:
            self._downstream.resume_body(NOT_CONNECTED)

    def connect(self, pool: ProxyPool, connections: ServerConnections) -> None:
        """Open a new connection. Until then the body is not read."""
        # This deadline is only a backstop, because the Connector has a shorter timeout.
        self.pause(self.deadlines.first_byte_deadline)
        self._connecting = connections

        pool.cells[pool.connects] += 1
        self._connector.connect(connections, self)

    def pause(self, deadline: float) -> None:
        """Wait for a connection or for the next try. Until then the body is not read."""
        self.phase = CONNECTING
        self.deadline = deadline
        self.invalidate_callbacks()
        self._pause_until_connected()

    def _pause_until_connected(self) -> None:
        """Stop reading the request's body."""
        if self.body_left:
            self._downstream.pause_body(NOT_CONNECTED)

    def connect_is_slow(self) -> None:
        """Mark a server that is slow to accept as suspect, and try another one if allowed."""
        if self.pool and self.server:
            self.pool.state.suspect(self.server.id, self.runtime.clock())
            self.make_retries().leave_slow_server()

    def can_go_elsewhere(self) -> bool:
        """Whether another server or region could take the request, which is still unsent."""
        return self.make_retries().has_untried_server() or self._handler.can_leave_region()

    def use_idle_connection(self, connections: ServerConnections) -> None:
        """Take a connection that has become idle while the request waits for a new connection."""
        if self.repeatable or has_safe_idle(connections, self.runtime.clock()):
            self.invalidate_callbacks()
            self.connected(connections.idle.pop())

    def connected(self, upstream: Upstream) -> None:
        """Send the request on a connection that has just become available."""
        self.upstream = upstream  # first, so that it is closed after an exception
        self.connected_at = self.runtime.clock()
        if self.pool and self.server:
            self.pool.state.trust(self.server.id)
        self.send(upstream)
        self.resume_after_wait()

    def addresses(self) -> ConnectionAddresses:
        """Return the addresses of the client's connection, for a PROXY header."""
        return self._downstream.addresses()

    @property
    def wants_upgrade(self) -> bool:
        """Whether the server may switch protocols."""
        return self._handler.wants_upgrade

    # Bodies and parsed responses

    def send_body(self, pieces: Sequence[bytes | memoryview]) -> None:
        """Forward a part of the request's body. `body_left` is what is still to come."""
        # This part of the body isn't kept, so the request can't be sent again.
        self.message = b""
        self.is_paced = True
        self.part_sent()
        if self.spooled is not None:
            self.spooled.add(pieces)
        elif pieces and self.upstream is not None:
            self.upstream.transport.writelines(pieces)

    def part_sent(self) -> None:
        """Note that the server has got a part of a request that isn't sent all at once."""
        self._body_at = self.runtime.now
        self._restart_timeout()

    def _restart_timeout(self) -> None:
        # The wait for the response's first byte starts when the body is complete.
        if self.has_unsent_body or self.phase == STREAMING:
            self.deadline = self.deadlines.idle_deadline
        elif self.message:  # another try may follow
            self.apply_route_timeout()
        else:
            self.deadline = self.deadlines.first_byte_deadline

    @property
    def has_unsent_body(self) -> bool:
        """Whether a part of the body is still at the client, or in the spool."""
        return bool(self.body_left) or (self.spooled is not None and not self.spooled.is_sent)

    def pause_body(self) -> None:
        """Stop reading the body, because the server reads slowly."""
        # Once the body is complete, the client's next request must not wait for this server.
        if self.body_left:
            self._downstream.pause_body(SLOW_SERVER)

    def resume_body(self) -> None:
        """Send more of the body, because the server has caught up."""
        self._restart_timeout()
        if self.spooled is None:
            self._downstream.resume_body(SLOW_SERVER)
        else:
            self.spooled.send()

    def response_started(self) -> None:
        """Note that a final head was written to the client. There are no retries after that."""
        self.phase = STREAMING
        self.message = b""
        if self.retries is not None:
            self.retries.answered()

    def error_received(self, head: ResponseHead) -> None:
        """Evaluate a status above 400: the server has failed, or may begin a connection login."""
        if head.status >= 500:
            self.count_failure(str(head.status))
        elif head.status == 401 and is_connection_challenge(head.data, 0, head.end):
            self.login_began()

    def take_load_report(self, value: bytes) -> None:
        """Pass the load report in a response to the pool."""
        if self.pool is not None and self.server is not None:
            self.pool.take_report(self.server, value)

    def count_unserved(self, reason: str) -> None:
        """Count our own error response. `reason` is one of `own_responses.ERRORS`."""
        if self.pool is not None:
            self.pool.answered(_SERVER_ERROR, self.runtime.clock() - self.started, self.host)
            self.count_failure(reason)

    def count_cut_off(self, status: int) -> None:
        """Count a request whose connection has closed. `status` is 0 unless a response has begun."""
        # A request in the phase READY has already ended, and was counted then.
        if self.phase != READY and self.pool is not None and not self.is_check:
            self.pool.cut_off(status, self.host)

    def call_timed_out(self) -> None:
        self._handler.call_timed_out()

    def call_ended(self, status: int, *, has_failed_late: bool) -> None:
        """Count a gRPC call by its final status. See `StreamEvents`."""
        if has_failed_late:
            self._handler.failed_after_head()
        if status >= 500:
            self.count_failure(str(status))

    def count_failure(self, kind: str) -> None:
        """Count a failure for control, with details of the request. See `FailedRequest.kind`."""
        if self.pool is None or self.is_check:
            return
        server_id = self.server.id if self.server is not None else ""
        peer = self._downstream.peer.address
        self.runtime.failures.add(self.pool.name, server_id, kind, self.host, self.message, peer)

    def count_loss(self, reason: str, fault: str = "") -> None:
        """Count a failed try against its server. The arguments are those of `release_server`."""
        if self.pool is not None and self.server is not None and not self.is_check:
            self.pool.lost(self.server.id, fault)
            if reason == "refused_status":
                self.pool.discarded(self.server.id)
            self.count_failure(reason)

    def count_abandoned(self) -> None:
        """Count a slow try whose client has left. Otherwise a server that hangs would look idle.

        The breaker isn't told, because any client can leave.
        """
        is_slow = self.runtime.clock() - self.tried_at > self.deadlines.timeouts.slow_s
        reason = self.blamed("first_byte_timeout")
        if self.phase == WAITING and is_slow and reason and self.pool and self.server:
            self.pool.lost(self.server.id)
            self.count_failure(reason)

    def count_if_stalled(self) -> None:
        """Count a failure if the request is about to end because its response's body has stalled.

        A body without a length may be a stream or a long poll that has nothing to send.
        """
        upstream = self.upstream
        if self.phase != STREAMING or upstream is None or upstream.body_left <= 0:
            return
        timeouts = self.deadlines.timeouts
        silent_s = self.deadlines.idle_deadline - self.deadline  # see `body_moved`
        is_stalled = silent_s > min(timeouts.slow_s, timeouts.idle_s)
        is_to_blame = self.blamed("truncated") and not self._downstream.write_paused
        if is_stalled and is_to_blame and not is_server_failure(upstream.status_line):
            self._handler.failed_after_head(has_stalled=True)

    def protocol_switched(self, upstream: Upstream, data: bytes, head: ResponseHead) -> None:
        """Forward and count a 101 response. Raises HttpError if the client did not ask for it."""
        self._handler.protocol_switched(upstream, data, head)
        self.response_started()

        pool = self.pool
        server = self.server
        # Both are always set here. The test is for the type checker.
        if pool is not None and server is not None:
            pool.answered(_INFORMATIONAL, self.runtime.clock() - self.started, self.host, server.id)
            if pool.recorder is not None:
                pool.recorder.answered(server, data, self.tried_at)

    # When a try fails

    @property
    def repeatable(self) -> bool:
        """Whether the request may be sent twice, and all of it is still buffered."""
        is_idempotent = self.method in IDEMPOTENT and method_overrides(self.message) <= IDEMPOTENT
        return is_idempotent and self.can_be_resent

    @property
    def can_be_resent(self) -> bool:
        """Whether all of the request is still buffered, and is valid on another connection.

        A login that has begun on one connection would be refused on another one, and the user would
        be asked for a password.
        """
        is_login = self.private is not None and is_connection_login(self.message)
        return bool(self.message) and not self.body_left and not is_login

    def upstream_lost(self, stale: bool, unread: bool) -> None:
        """Handle a connection that the server has closed before a complete response head.

        Args:
            stale: The connection was idle until this request.
            unread: The connection was reset. The kernel does this when a server exits before it has
                read the request, so the request can't have caused the exit.
        """
        # An Upstream knows its ServerConnections only by a Protocol.
        connections: Any = self.upstream.connections if self.upstream is not None else None
        self.upstream = None
        # Some servers close each idle connection at once. A request that reconnects finds out more.
        reconnects = stale and self.repeatable
        if connections is not None and not reconnects and self.blamed("upstream_closed"):
            connections.request_dropped()

        if self.body_left and self._downstream.waits_for_client() and self.idle_s > LATE_BODY_S:
            error = TryError.LATE_BODY
        elif unread and len(self.message) <= SMALL_BYTES_MAX and self.spooled is None:
            error = TryError.UNREAD  # only if small: many servers reset oversized requests
        else:
            error = TryError.CLOSED
        was_idle = stale and connections is not None
        self.make_retries().try_failed(error, "upstream_closed", connections, was_idle=was_idle)

    def upstream_refused(self, connections: ServerConnections) -> None:
        """Handle an HTTP/2 stream that the server has refused without processing it."""
        self.upstream = None
        if self.message:
            self.make_retries().try_failed(TryError.REFUSED, "connect_failed", connections)
        else:  # a part of the body is gone with the stream
            self.make_retries().try_failed(TryError.CLOSED, "upstream_closed")

    def connect_failed(self, error: HttpError) -> None:
        """Retry or fail a request that got no connection, so that nothing was sent."""
        if self._fall_back_to_http1():
            return

        if error.blame == "server" and self.pool and self.server:
            self.pool.state.suspect(self.server.id, self.runtime.clock())
        elif error.blame == "client":
            self.client_set_pace()
        self.make_retries().try_failed(TryError.UNREACHABLE, error.reason)

    def _fall_back_to_http1(self) -> bool:
        """Reconnect if the server has just turned out to lack HTTP/2. Return True in that case."""
        pool = self.pool
        server = self.server
        if pool is None or server is None or server.id not in pool.connections:
            return False  # a reload has removed the server in the meantime
        if self.runtime.now >= self._connecting.http2_missing_until:
            return False

        self.connect(pool, pool.connections[server.id])
        return True

    def upstream_failed(self, error: HttpError) -> None:
        """Fail the request, because the server's response is invalid."""
        self.upstream = None
        self.release_server(error.reason, str(error))
        self.fail(error.reason)

    def passes_on_region_error(self) -> bool:
        """Whether a 421 is to be replaced by the error that it stands for; see `handed_back`."""
        return self._handler.passes_on_region_error()

    def retries_status(self, status: int) -> bool:
        """Retry the request if its pool does so for this status.

        Returns:
            Whether the response is to be discarded.
        """
        if self.pool is None or status not in self.pool.state.pool.retries.statuses:
            return False

        # Only another region answers with this status. It means that the region has no server for
        # the request.
        if status == MISDIRECTED:
            self._drop_upstream()
            self.release_server()
            self.fail("no_healthy_server")
            return True

        step = self.make_retries().try_failed(TryError.STATUS, "refused_status", status=status)
        if step is NextStep.PASS_ON:
            return False
        self._drop_upstream()
        return True

    def response_truncated(self, fault: str) -> None:
        """Abort a response whose body is invalid or was cut off by the server.

        The client must notice that the body is incomplete (RFC 9112 §8).

        Args:
            fault: What the server did, for the log.
        """
        server = self.server
        upstream = self.upstream
        self.upstream = None

        if self.pool is not None:
            self.pool.failed("truncated")
        was_success = upstream is not None and not is_server_failure(upstream.status_line)
        if was_success and self.blamed("truncated"):
            self._handler.failed_after_head()
        self.release_server("truncated", fault)

        self._handler.cancelled("truncated", "", server, upstream)
        self._downstream.abort(truncated=True)

    def make_retries(self, first: Server | None = None) -> RequestRetries:
        """Return the state of the request's retries, which is created at the first failure.

        `first` is the server of the first try. Pass it if that server has already been released.
        """
        if self.retries is None:
            first = first or self.server
            assert self.pool is not None
            assert first is not None
            self.retries = RequestRetries(self, self.pool, first, self._handler.successor)
        return self.retries

    # Timeouts and cancellation

    @property
    def idle_s(self) -> float:
        """How long ago the last part of the request came."""
        return self.runtime.now - (self.completed_at if self.message else self._body_at)

    @property
    def completed_at(self) -> float:
        """When the last part of the request came, so that its server could begin to respond."""
        return max(self.started, self._body_at)

    def time_out_client(self, limit: BuiltinLimit | None) -> None:
        """Fail a request whose body is late, without blaming its server.

        Args:
            limit: The timeout that has expired; None if the server has stopped waiting for the body.
        """
        if limit is not None:
            self._downstream.report_timeout(limit)
        self.cancel()
        self.fail("request_timeout")

    def expire(self) -> None:
        """Handle a deadline that has passed. The proxy's sweep calls it."""
        if self.phase == STREAMING:
            self._downstream.report_timeout(BuiltinLimit.IDLE_TIMEOUT)

            # A body without a length may be an event stream that has no events to send, so its
            # silence doesn't count against the server.
            if self.upstream is not None and self.upstream.body_left < 0:
                self.client_set_pace()

            # Blame the server only if it isn't waiting for the client to read or to send.
            if self._downstream.write_paused or self.body_left:
                self.cancel(logged_as="client_idle_timeout")
            else:
                self.count_if_stalled()
                self.cancel("idle_timeout")
            self._downstream.abort(truncated=True)
        elif self.phase == QUEUED:
            self.invalidate_callbacks()
            if self.pool is not None and self.pool.queue is not None:
                self.pool.queue.count("timeout")
            self.fail("queue_timeout")
        else:
            # If the body is unfinished, the server has stopped reading it. Otherwise the response
            # is late, which is reported unless the pool has its own timeout for each try.
            if self.has_unsent_body and self.phase == WAITING:
                self._downstream.report_timeout(BuiltinLimit.IDLE_TIMEOUT)
            elif self.pool is None or not self.pool.state.pool.retries.per_try_s:
                self._downstream.report_timeout(BuiltinLimit.FIRST_BYTE_TIMEOUT)

            self.invalidate_callbacks()
            self._drop_upstream()
            self.make_retries().try_failed(TryError.TIMEOUT, "first_byte_timeout")

    def expire_total(self) -> None:
        """End a request that has exceeded `timeouts.total`. The proxy's sweep calls it."""
        # Blame the side that took most of the time: the client's body, or the server's response.
        is_client_late = (
            self.phase == WAITING
            and 2 * self.idle_s < self.runtime.now - self.started + self.collected_s
        )
        if is_client_late or self._downstream.waits_for_client():
            self.time_out_client(BuiltinLimit.TOTAL_TIMEOUT)
            return

        self._downstream.report_timeout(BuiltinLimit.TOTAL_TIMEOUT)
        self.count_if_stalled()
        is_streaming = self.phase == STREAMING
        self.cancel("" if is_streaming else "total_timeout", logged_as="total_timeout")
        if is_streaming:
            self._downstream.abort(truncated=True)
        else:
            self.fail("total_timeout")

    def close_if_server_down(self) -> None:
        """Apply `close_on_down`: continue as if the server had closed the connection."""
        pool = self.pool
        server = self.server
        if pool is None or server is None or server.id not in pool.servers_to_close:
            return
        if server.id in pool.keep_open and self.phase != CONNECTING:
            return

        pool.log_closing(server)
        if self.phase == STREAMING:
            self.cancel("truncated")
            self._downstream.abort(truncated=True)
        elif self.phase == WAITING:
            self._drop_upstream()
            self.make_retries().try_failed(TryError.CLOSED, "upstream_closed")
        elif self.phase == CONNECTING:
            self.invalidate_callbacks()
            self.make_retries().try_failed(TryError.UNREACHABLE, "connect_failed")

    def cancel(self, reason: str = "", *, logged_as: str = "") -> None:
        """Cancel the request in any phase.

        Args:
            reason: As for `release_server`.
            logged_as: The reason for the access log, if no server has failed.
        """
        self.invalidate_callbacks()
        server = self.server
        upstream = self.upstream
        self._drop_upstream()
        self.release_server(reason)
        self._handler.cancelled(reason, logged_as, server, upstream)

    def _drop_upstream(self) -> None:
        """Close the connection to the server, if the request has one."""
        if self.upstream is not None:
            if self.has_stuck_write:
                self.upstream.reset()
            else:
                self.upstream.abort()
            self.upstream = None

    @property
    def has_stuck_write(self) -> bool:
        """Whether a write that its client may repeat is in our send queue, and its host is silent.

        After an ordinary close, the kernel would go on retransmitting it for minutes (rule 35). A
        server that merely reads slowly acknowledges each packet, and gets the rest.
        """
        upstream = self.upstream
        if self.method in SAFE_METHODS or self.phase != WAITING or upstream is None:
            return False
        path = tcp_path(upstream.transport)
        sent_s = self.runtime.clock() - max(self.tried_at, self.connected_at, self._body_at)
        is_silent = min(path.silent_s, sent_s) > path.round_trip_s + ACK_DELAY_S
        return is_silent and upstream.owns_socket and self._downstream.may_repeat_write()

    def blamed(self, reason: str) -> str:
        """Return `reason` if the server is to blame for it, and "" if the client may be."""
        late_s = max(self._body_at - self.started, self.collected_s)
        return blamed(
            reason,
            len(self.message),
            unfinished=self.has_unsent_body,
            is_late=late_s > LATE_BODY_S,
            is_paced=self.is_paced,
        )

    def release_server(self, reason: str = "", fault: str = "") -> None:
        """Stop counting the request for its server.

        Args:
            reason: One of `own_responses.ERRORS` if the try has failed.
            fault: Which rule of HTTP the response breaks, for the log.
        """
        pool = self.pool
        server = self.server
        if server is not None and pool is not None:
            reason = reason and self.blamed(reason)
            if reason:
                self.count_loss(reason, fault)
            if pool.recorder is not None:
                pool.recorder.ended(server, reason, self.tried_at)
            pool.ended(server)
            self.server = None

    # Unexpected exceptions

    def contained(self) -> Contained:
        """Return a context in which an exception is logged, and ends this request and no other.

        Each callback that runs the request's code needs this context: see balancer/proxy/__init__.py.
        """
        return Recovering("a request", self.crashed)

    def crashed(self) -> None:
        """End the request, whose code an unexpected exception has interrupted."""
        self.invalidate_callbacks()
        with Recovering("the end of a request", self._downstream.abort):
            self._handler.crashed()

    @property
    def is_answered(self) -> bool:
        """Whether it is too late for an error response. The result is also right after an exception."""
        # A response that arrives at once is written as a whole, without the phase STREAMING.
        upstream = self.upstream
        is_written_whole = self.phase == WAITING and upstream is not None and upstream.phase == FREE
        # A request that has yet to be dispatched is READY, too, but still has its message.
        has_ended = self.phase == READY and not self.message
        return self.phase == STREAMING or is_written_whole or has_ended


class RequestRetries(RetryState):
    """Carries out the decisions of a RetryState: it sets the timers and counts the metrics.

    The request creates this object at its first failure, and calls `try_failed` after each one. It
    calls `answered` when a response is passed on to its client.
    """

    def __init__(
        self, request: UpstreamRequest, pool: ProxyPool, first: Server, successor: Successor
    ) -> None:
        deadline = request.tried_at + request.deadlines.timeouts.first_byte_s
        super().__init__(pool.state.pool.retries, deadline, first, successor)
        self._request = request
        self._pool = pool
        self._is_refundable = False  # whether the current try was taken from the budget

    def try_failed(
        self,
        error: TryError,
        reason: str,
        connections: ServerConnections | None = None,
        *,
        was_idle: bool = False,
        status: int = 0,
    ) -> NextStep:
        """Take the first of `next_steps` that is available, and return it.

        `reason` is one of `own_responses.ERRORS`. RECONNECT needs the try's `connections`.
        """
        request = self._request
        runtime = request.runtime
        pool = self._pool
        now = runtime.clock()
        is_grpc_call = grpc.is_call(request.message)
        is_declined = status in DECLINED_STATUSES and request.can_be_resent
        failed = FailedTry(error, request.repeatable, is_grpc_call, was_idle, is_declined)
        self.record(failed, request.server)

        for step in self.next_steps(failed, now):
            match step:
                case NextStep.RECONNECT:
                    assert connections is not None
                    if was_idle:
                        request.count_loss(reason)
                    request.connect(pool, connections)
                case NextStep.OTHER_SERVER if server := self._untried_server(now):
                    self._move_to(server, reason)
                case NextStep.QUEUE if pool.queue is not None and self.may_wait(pool.state):
                    self._count_retry(reason)
                    request.enqueue(pool)
                case NextStep.BACKOFF if self._withdraw(now):
                    self._is_refundable = True
                    # A server that answers 429 works, and any client can exceed a rate limit.
                    self._count_retry(reason, blames_server=status != HTTPStatus.TOO_MANY_REQUESTS)
                    request.pause(self.deadline)
                    delay_s = self.delay_s(failed.kind, runtime.random())
                    runtime.loop.call_later(delay_s, self._after_backoff, request.attempt, reason)
                case NextStep.PASS_ON:
                    self._is_refundable = False
                case NextStep.TIME_OUT_CLIENT:
                    request.time_out_client(None)
                case NextStep.FAIL:
                    self._is_refundable = False
                    request.release_server(reason)
                    request.fail(reason)
                case _:
                    continue
            break
        return step

    def _withdraw(self, now: float) -> bool:
        """Take a retry from the pool's budget, or report that it is used up."""
        pool = self._pool
        if pool.budget.withdraw(pool.responses, pool.active, now):
            return True
        pool.runtime.limit_log.reached(BuiltinLimit.RETRY_BUDGET, pool=pool.name)
        return False

    def leave_slow_server(self) -> None:
        """Try a server that isn't suspect, because the current one is slow to accept.

        A request with a session waits instead: its server may be alive, and another one doesn't
        know who has logged in.
        """
        may_leave = self._pool.state.has_trusted(self.tried) and self.successor(self.tried) is None
        if may_leave and (server := self._untried_server(self._request.runtime.clock())):
            self._move_to(server, "connect_timeout")

    def has_untried_server(self) -> bool:
        """Whether the request could go to another server of its pool."""
        return self.has_other_server(self._pool.state, self._request.runtime.clock())

    def _untried_server(self, now: float) -> Server | None:
        return self.other_server(self._pool.state, self._request.key, now)

    def _move_to(self, server: Server, reason: str) -> None:
        """Try another server at once. Nothing was sent, so this takes no retry budget."""
        request = self._request
        self._count_retry(reason)
        request.pause(self.deadline)
        request.runtime.loop.call_soon(self._start_try, request.attempt, server)

    def _count_retry(self, reason: str, *, blames_server: bool = True) -> None:
        """Release the server of a failed try, and count the failure and the retry."""
        pool = self._pool
        self._request.release_server(reason if blames_server else "")
        pool.failed(ERROR_LABELS[reason])
        pool.cells[pool.retries] += 1

    def _start_try(self, attempt: int, server: Server) -> None:
        """Make the next try, unless the client is gone or the deadline has passed."""
        if self._request.attempt == attempt:
            with self._request.contained():
                self._request.try_next(self._pool, server)

    def _after_backoff(self, attempt: int, reason: str) -> None:
        """Choose a server after the backoff delay, and make the next try."""
        request = self._request
        if request.attempt != attempt:
            return  # the client is gone, or the deadline has passed
        with request.contained():
            server = self.next_server(self._pool.state, request.key, request.runtime.clock())
            if server is not None:
                self._start_try(attempt, server)
            elif request.runtime.clock() >= self.deadline:
                request.fail("first_byte_timeout" if reason == "refused_status" else reason)
            else:
                request.enqueue(self._pool)

    def answered(self) -> None:
        """Return the last retry to the budget, unless its response also had a status to retry."""
        if self._is_refundable:
            self._is_refundable = False
            self._pool.budget.refund()
