"""The HTTP/1.1 server of a worker: reads the requests of a connection one at a time.

Subclasses answer them: the region's proxy from a server (`balancer/proxy/connection.py`), and
others with a redirect (`redirect_server.py`). This module handles what they share: incomplete
heads, pipelined requests, deadlines and closing.

No request needs a timer: a periodic call of `tick` sets the date and the deadlines.
"""

import asyncio
import math
import os
import random
from abc import ABC, abstractmethod
from collections.abc import Callable
from email.utils import formatdate
from typing import cast

from gslb.common.limit_log import LimitLog
from gslb.common.request_logs.request_log import RequestLog
from gslb.common.tasks import Contained, Recovering
from gslb.errors import HttpError
from gslb.http.access_lines import AccessLines, AccessRecord
from gslb.http.client_address import NOBODY, parse_address
from gslb.http.listeners.client_connections import ClientConnections
from gslb.http.listeners.client_socket import LINGER_S, LINGER_TOTAL_S, ClientSocket, peer_address
from gslb.http.own_responses import ERRORS
from gslb.http.request_head import (
    EMPTY_LINES,
    TOO_LARGE,
    RequestHead,
    bad_request,
    request_parser,
)
from gslb.http.socket_reader import LONG_READ_BYTES
from gslb.http.sweeper import Sweeper
from gslb.model import BuiltinLimit

# A whole request head must arrive within this time.
HEAD_S = 60.0

# This limits the wait for the next request, and for a client that doesn't read a response.
KEEPALIVE_S = 75.0

# The phases of a connection, and their transitions:
#   IDLE       waits for a request                                -> PARTIAL, BUSY, DEFERRED
#   PARTIAL    the head is incomplete                             -> BUSY
#   BUSY       a request is being answered                        -> IDLE, FLUSHING, TUNNEL
#   FLUSHING   the client has not read the last response,         -> IDLE
#              or its next request starts soon
#   TUNNEL     the server has switched protocols                  -> CLOSED
#   DEFERRED   the worker is congested, or has just started       -> IDLE
#   LINGERING  the last response is written: waits until the client closes
# Any phase can also lead to LINGERING or CLOSED.
IDLE, PARTIAL, BUSY, FLUSHING, TUNNEL, LINGERING, CLOSED, DEFERRED = range(8)

# This reason to pause reading means that data is buffered for later. See SocketReader.
PIPELINED = 1


def internal_error() -> HttpError:
    """Return the error for a request that an unexpected exception has interrupted."""
    status, detail = ERRORS["internal_error"]
    return HttpError(detail, blame="us", status=status, reason="internal_error")


class HttpServer:
    """The state that all connections of one worker share.

    It needs a running event loop, and only that loop may use it.

    Args:
        clock: Returns monotonic seconds.
        wall_clock: Returns the Unix time.
        clients: The connections of all listeners of the worker; by default, only this server's.
        limit_log: The worker's; by default, a new one.
    """

    # With its subclass's, these are more than the 30 attributes that CPython finds without a dictionary.
    __slots__ = (
        "access_log",
        "clients",
        "clock",
        "connections",
        "date",
        "draining",
        "epoch_s",
        "head_deadline",
        "head_s",
        "id_prefix",
        "idle_deadline",
        "idle_s",
        "keepalive_deadline",
        "keepalive_s",
        "limit_log",
        "loop",
        "now",
        "number",
        "parser",
        "random",
        "sweeper",
        "wall_clock",
        "wall_s",
    )

    def __init__(
        self,
        clock: Callable[[], float],
        wall_clock: Callable[[], float],
        clients: ClientConnections | None = None,
        limit_log: LimitLog | None = None,
    ) -> None:
        self.loop = asyncio.get_running_loop()
        self.clock = clock
        # Session cookies, region hops and the access log need the wall clock.
        self.wall_clock = wall_clock
        # This is used for jitter and sampling, and isn't suitable for cryptography.
        self.random = random.random

        # A request's id consists of the prefix and its number. This is the last number in use.
        self.number = 0
        self.id_prefix = os.urandom(6).hex().encode() + b"-"

        self.connections: set[HttpConnection] = set()  # the connections of this server
        self.sweeper = Sweeper(clock)
        self.clients = clients if clients is not None else ClientConnections()
        self.limit_log = limit_log or LimitLog(clock=clock)
        self.access_log: RequestLog[AccessLines, AccessRecord] | None = None
        # While the server is draining, connections close after their next response.
        self.draining = False

        self.head_s = HEAD_S
        self.keepalive_s = KEEPALIVE_S
        self.idle_s = KEEPALIVE_S
        self.parser = request_parser()

    @property
    def active(self) -> int:
        return len(self.connections)

    def request_id(self, number: int) -> bytes:
        """Return the id of a request, as clients and servers see it."""
        return b"%b%x" % (self.id_prefix, number)

    def add(self, connection: HttpConnection) -> None:
        """Add a client connection, and close one if there are too many."""
        self.connections.add(connection)
        surplus = self.clients.add(connection, connection.address, self.clock())
        if surplus is not None:
            surplus.abort()

    def remove(self, connection: HttpConnection) -> None:
        self.connections.discard(connection)
        self.clients.remove(connection)

    def tick(self) -> None:
        """Read the clock, and compute the deadlines for timeouts that start in this tick."""
        now = self.clock()
        self.now = now
        wall_s = self.wall_clock()
        self.wall_s = int(wall_s)
        self.epoch_s = wall_s - now  # the Unix time at which `clock` was 0
        self.date = formatdate(usegmt=True).encode()

        self.head_deadline = now + self.head_s
        self.idle_deadline = now + self.idle_s
        self.keepalive_deadline = now + self.keepalive_s


class HttpConnection(asyncio.Protocol, ABC):
    """The base class for an HTTP/1.1 connection from a client.

    It parses request heads, and passes each to `_accept`, or to `_refuse` if it is invalid. A
    subclass answers the request, and then calls `_wait_for_next` to keep the connection open, or
    `_end` to close it.

    Args:
        runtime: The server that it belongs to.
        scheme: b"https" over TLS.
        source: The client's address, if a PROXY header names it.
    """

    __slots__ = (
        "_buffer",
        "_first_deadline",
        "_linger_ends",
        "_scanned",
        "_scheme",
        "_source",
        "_target_scheme",
        "address",
        "deadline",
        "h2c",
        "opened_at",
        "phase",
        "runtime",
        "socket",
        "transport",
        "write_paused",
    )

    # A client counts as reading slowly when more than this waits to be written to it.
    write_buffer_bytes = 65_536

    def __init__(self, runtime: HttpServer, scheme: bytes = b"http", source: str = "") -> None:
        self.runtime = runtime
        self._scheme = scheme
        self._source = source
        # An absolute target must have this scheme. If it is b"", any scheme is accepted.
        self._target_scheme = scheme
        self.phase = IDLE
        # If this is set, it creates the protocol for a client that speaks HTTP/2 without TLS.
        self.h2c: Callable[[], asyncio.Protocol] | None = None
        self.opened_at = runtime.now  # for an HTTP/2 stream, that of its connection
        self.write_paused = False

        # The buffer holds an incomplete head, or the data that followed the current request. Its
        # first `_scanned` bytes have already been searched for the end of the head.
        self._buffer = b""
        self._scanned = 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        self.transport.set_write_buffer_limits(high=self.write_buffer_bytes)
        self.socket = ClientSocket(self.transport, self)
        self._first_deadline = self.runtime.head_deadline
        self.deadline = self._first_deadline
        self.address = parse_address(self._source or peer_address(transport)) or NOBODY

        self.runtime.add(self)
        if self.runtime.draining:
            self.socket.go_away()

    @property
    def waits_since(self) -> float | None:
        """See ClientConnection."""
        if self.phase == LINGERING and not self.socket.undelivered_bytes():
            return self.runtime.now
        if self.phase not in (IDLE, PARTIAL) or self.transport.get_write_buffer_size():
            return None

        # The start of the wait isn't stored, so derive it from the deadline. The keep-alive timeout
        # applies between requests, and the head timeout otherwise.
        waits_for_next = self.phase == IDLE and self.deadline != self._first_deadline
        return self.deadline - (self.runtime.keepalive_s if waits_for_next else self.runtime.head_s)

    # What subclasses do

    def _begin(self) -> None:
        """Called when a head is incomplete or invalid, so that `_accept` doesn't get it."""

    @abstractmethod
    def _accept(self, data: bytes, head: RequestHead) -> None:
        """Handle the request at the start of `data`. May raise HttpError."""

    @abstractmethod
    def _refuse(self, error: HttpError, data: bytes) -> None:
        """Answer an invalid request, and then close the connection."""

    # Requests

    def data_received(self, data: bytes) -> None:
        try:
            if self.phase:
                self._receive_slow_path(data)
            else:
                self._parse(data)
        except Exception:
            with self.contained():
                raise

    def parsed_received(self, data: bytes, head: RequestHead) -> None:
        """Like `data_received`, if HTTP/2 has already parsed the head at the start of `data`."""
        self.data_received(data)

    def _receive_slow_path(self, data: bytes) -> None:
        """Handle data in any phase but IDLE."""
        phase = self.phase
        if phase == PARTIAL:
            data = self._buffer + data
            self._buffer = b""
            self.phase = IDLE
            self._parse(data, self._scanned)
        elif phase == LINGERING:
            self.socket.discard(data)
            self.deadline = self._linger_deadline()
        elif phase != CLOSED:
            self._buffer_rest(self._buffer + data)

    def _buffer_rest(self, rest: bytes) -> None:
        """Buffer the data that follows the current request, and stop reading."""
        self._buffer = rest
        self.socket.pause(PIPELINED)

    def _parse(self, data: bytes, scanned: int = 0) -> None:
        """Handle the head at the start of `data`, or buffer it while it is incomplete."""
        head = None
        try:
            head = self.runtime.parser.parse(data, scanned, self._target_scheme)
            if head is None:
                self._handle_unparsed(data, scanned, None)
            else:
                self._accept(data, head)
        except HttpError as error:
            if head is None:
                self._handle_unparsed(data, scanned, error)
            else:
                self._refuse(error, data)

    def _handle_unparsed(self, data: bytes, scanned: int, error: HttpError | None) -> None:
        """Handle data that doesn't begin with a complete, valid head."""
        runtime = self.runtime
        if len(data) > LONG_READ_BYTES:
            self.socket.end_turn()

        # Ignore empty lines before a request. They don't extend the deadline.
        if empty := EMPTY_LINES(data):
            if empty.end() < len(data):
                self._parse(data[empty.end() :])
            return

        self._begin()
        if error is not None:
            # The connection preface of HTTP/2 looks like an invalid HTTP/1 request.
            if self.h2c is not None and data.startswith(b"PRI * HTTP/2.0\r\n"):
                self._switch(self.h2c(), data)
                return

            if error.reason in TOO_LARGE:
                runtime.limit_log.reached(
                    BuiltinLimit.REQUEST_HEAD, client=str(self.address), reason=error.reason
                )
            self._refuse(error, data)
            return

        # The head is incomplete. Start its timeout only once, when its second byte arrives, because
        # a single byte may be half of an empty line.
        if scanned <= 1 < len(data):
            self.deadline = runtime.head_deadline
        self._buffer = data
        self._scanned = len(data)
        self.phase = PARTIAL

    def _switch(self, protocol: asyncio.Protocol, data: bytes) -> None:
        """Hand the connection over to another protocol, with `data`."""
        self.socket.resume(self.socket.paused)
        self.connection_lost(None)
        protocol.connection_made(self.transport)
        protocol.data_received(data)

    def refuse(self, error: HttpError, head: bytes) -> None:
        """Answer a request without reading it, and then close the connection."""
        self._begin()
        self._refuse(error, head)

    def _wait_for_next(self) -> None:
        """After a response that isn't the last one, start or wait for the next request."""
        if self.write_paused:
            self.phase = FLUSHING
            self.deadline = self.runtime.idle_deadline
        elif self._buffer:
            self.phase = FLUSHING
            # Defer the next request, because other connections need their turn, and because many
            # pipelined requests would recurse deeply.
            self.runtime.loop.call_soon(self._next_request)
        else:
            self.phase = IDLE
            self.deadline = self.runtime.keepalive_deadline

    def _next_request(self) -> None:
        """Start the next pipelined request."""
        if self.phase != FLUSHING or self.write_paused:
            return

        data = self._buffer
        self._buffer = b""
        self.phase = IDLE
        with self.contained():
            self._parse(data)

        # Keep reading paused while further requests are buffered, unless a head needs more data.
        if self._buffer and self.phase != PARTIAL:
            return
        self.socket.resume(PIPELINED)

    # Slow and disconnected clients

    def pause_writing(self) -> None:
        """Hold back the next request, because the client reads slowly."""
        self.write_paused = True
        if self.phase == IDLE:
            self._wait_for_next()

    def resume_writing(self) -> None:
        self.write_paused = False
        if self.phase == FLUSHING:
            self._wait_for_next()

    def connection_lost(self, exc: Exception | None) -> None:
        del exc
        self.phase = CLOSED
        self.runtime.remove(self)

    # Unexpected exceptions

    def contained(self) -> Contained:
        """Return a context in which an exception is logged, and ends the current request.

        Hot paths enter it only after an exception, with a `raise`, because `try` costs nothing.
        """
        return Recovering("a request", self._crashed)

    def _crashed(self) -> None:
        """Answer with an error if no response has begun, and close the connection in any case."""
        with Recovering("the end of a request", self.transport.abort):
            if self.phase in (IDLE, PARTIAL):
                self.refuse(internal_error(), b"")
            else:
                self.abort()

    # The end

    def expire(self) -> None:
        """Handle an expired deadline. Within a head it is an error; between requests it isn't."""
        if self.phase == PARTIAL:
            status, detail = ERRORS["request_timeout"]
            self._refuse(bad_request("request_timeout", detail, status), self._buffer)
        elif self.phase == IDLE:
            self._end(linger=False)
        else:
            self.abort()

    def _end(self, *, linger: bool, expects_body: bool = False) -> None:
        """Close the connection after everything that was written.

        Args:
            linger: The client may still be sending.
            expects_body: It is sending the body of a valid request. Many clients read the response
                only after that.
        """
        runtime = self.runtime
        self.phase = LINGERING
        self._buffer = b""
        self._linger_ends = math.inf if expects_body else runtime.now + LINGER_TOTAL_S

        if linger and not self.socket.is_stream:
            self.deadline = runtime.idle_deadline if expects_body else runtime.clock() + LINGER_S
            self.socket.linger(expects_body=expects_body)
        else:
            self.deadline = runtime.idle_deadline
            self.transport.close()

    def _linger_deadline(self) -> float:
        """Return the new deadline after the client has sent more data."""
        if self._linger_ends == math.inf:
            return self.runtime.idle_deadline
        return min(self.runtime.now + LINGER_S, self._linger_ends)

    def abort(self) -> None:
        self.phase = CLOSED
        self.transport.abort()
