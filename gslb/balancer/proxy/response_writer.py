"""Writes HTTP/1.1 responses to a client: those of servers, reframed if needed, and gslb's own.

Nothing else writes responses.
"""

import asyncio
from collections.abc import Sequence
from typing import Protocol

from gslb.balancer.proxy.runtime import Runtime
from gslb.http.chunked import ChunkedEncoder
from gslb.http.compression import Coder
from gslb.http.forwarding import response_head
from gslb.http.own_responses import PADDING, self_report_response
from gslb.http.request_head import CHUNKED, RequestHead
from gslb.http.response_head import UNTIL_CLOSE, ResponseHead


class BufferedBody(Protocol):
    """What the body of a request or a response occupies."""

    @property
    def memory_bytes(self) -> int: ...
    @property
    def file_bytes(self) -> int: ...


class Backlog(BufferedBody, Protocol):
    """Takes the body of a response whose client has fallen behind. See `Download`."""

    @property
    def is_at_limit(self) -> bool: ...
    @property
    def is_at_share(self) -> bool: ...
    def add(self, pieces: Sequence[bytes | memoryview]) -> None: ...
    def send(self) -> None: ...


class ResponseWriter:
    """Writes the responses of one client connection.

    `frame` adapts the head of a server, and chooses a framing that the client understands. If the
    whole body has come with the head, `whole` writes both. Otherwise `begin` takes the head, and
    `body` forwards each part of the body. Methods such as `own_head` and `redirect` build
    gslb's own responses, which `respond` writes.
    """

    __slots__ = (
        "_encoder",
        "_head",
        "_write",
        "_write_soon",
        "_write_to_stream",
        "backlog",
        "closing",
        "minor",
        "runtime",
        "sent_bytes",
        "transport",
    )

    def __init__(self, runtime: Runtime, transport: asyncio.Transport) -> None:
        self.runtime = runtime
        self.use_transport(transport)
        self.minor = 1  # the client's version: HTTP/1.minor
        # Whether the current response gets "Connection: close", and is the last one.
        self.closing = runtime.draining or not runtime.is_ready
        self.sent_bytes = 0  # the size of the last response, for the access log
        self._encoder: ChunkedEncoder | None = None  # if the current body gets new chunks
        self._head = b""  # see `begin`
        self.backlog: Backlog | None = None

    def use_transport(self, transport: asyncio.Transport) -> None:
        self.transport = transport
        self._write = transport.write  # saves an attribute look-up for each response
        self._write_soon = getattr(transport, "write_soon", transport.write)  # only TLS has it
        # An HTTP/2 stream takes the head and the body separately.
        self._write_to_stream = getattr(transport, "write_response", None)

    def request_parsed(self, head: RequestHead) -> None:
        """Follow the client's version of HTTP, and its wish to close the connection."""
        self.minor = head.minor
        self.closing = self.closing or head.close

    def close_after_response(self) -> None:
        """Make the current response, or else the next one, the last one."""
        self.closing = True

    # Responses of servers

    def whole(self, head: bytes, body: bytes) -> None:
        """Write a head, and the whole body that its Content-Length announces."""
        self.sent_bytes = size = len(head) + len(body)
        self.runtime.sent += size
        if self._write_to_stream is None:
            self._write_soon(head + body)
        else:
            self._write_to_stream(head, body)

    def begin(self, head: bytes) -> None:
        """Keep a head for the next call of `body`, which saves a system call and often a packet."""
        self._head = head
        self.sent_bytes = 0

    def flush(self) -> None:
        """Write the head that `begin` has kept, because no part of the body can go with it."""
        if self._head:
            self.write_body(())

    def interim(self, head: ResponseHead) -> None:
        """Forward a 1xx response; never to an HTTP/1.0 client (RFC 9110 §15.2)."""
        if self.minor:
            self._write(response_head(head, None, False, b""))

    def frame(
        self, head: ResponseHead, length: int, coder: Coder | None, *, to_head: bool
    ) -> bytes:
        """Choose the framing of a final response, and return the head for this client.

        Args:
            head: The head from the server.
            length: The length of the body that follows, CHUNKED or UNTIL_CLOSE.
            coder: Compresses the body.
            to_head: The request was a HEAD.
        """
        framed: int | None = length
        if length == 0:
            framed = None if head.length != UNTIL_CLOSE or to_head else 0
        if coder is not None or (length == UNTIL_CLOSE and self.minor):
            self._encoder = ChunkedEncoder(coder)
            framed = CHUNKED
        elif length < 0 and not self.minor:
            framed = UNTIL_CLOSE
            self.closing = True
        return response_head(head, framed, self.closing, self.runtime.date)

    @property
    def frames_body(self) -> bool:
        """Whether the current body is wanted without the server's chunk framing."""
        return self._encoder is not None or not self.minor

    def body(self, pieces: Sequence[bytes | memoryview], *, is_last: bool) -> None:
        """Forward a part of the body without copying it."""
        if self._encoder is not None:
            pieces = self._encoder.encode(pieces) if pieces else ()
            if is_last:
                pieces = (*pieces, self._encoder.finish())
                self._encoder = None
        if self.backlog is None:
            self.write_body(pieces)
        elif pieces:
            self.backlog.add(pieces)

    def set_backlog(self, backlog: Backlog | None) -> None:
        """Give the rest of the current body to `backlog`, which calls `write_body` when it can."""
        self.backlog = backlog
        self.flush()

    def write_body(self, pieces: Sequence[bytes | memoryview]) -> None:
        """Write a part of the body that is already framed."""
        if self._head:
            pieces = (self._head, *pieces)
            self._head = b""
        size = sum(map(len, pieces))
        self.runtime.sent += size
        self.sent_bytes += size
        self.transport.writelines(pieces)

    @property
    def compresses(self) -> bool:
        return self._encoder is not None and self._encoder.compresses

    # Gslb's own responses

    def respond(self, response: bytes) -> None:
        """Write a complete response, or its head."""
        self.runtime.sent += len(response)
        self.sent_bytes = len(response)
        self._write(response)

    def send_continue(self) -> None:
        """Answer `Expect: 100-continue` in place of the server."""
        self._write(b"HTTP/1.1 100 Continue\r\n\r\n")

    def own_head(self, start: bytes, request_id: bytes) -> bytes:
        """Add the date, the request's id and the `ending` to the first lines of a head."""
        date = self.runtime.date
        return b"%bDate: %b\r\nX-Request-Id: %b\r\n%b" % (start, date, request_id, self.ending)

    def redirect(self, start: bytes) -> bytes:
        """Build a redirect to another region. `start` is its status line and first fields."""
        return b"%bDate: %b\r\nContent-Length: 0\r\nCache-Control: no-store\r\n%b" % (
            start,
            self.runtime.date,
            self.ending,
        )

    def self_report(self, status: int, *, to_head: bool, padded: bool, is_probe: bool) -> None:
        """Write the region's self-report.

        Args:
            status: The status of the response.
            to_head: The request was a HEAD.
            padded: Make it as long as a web page. Some networks lose long responses although short
                ones pass.
            is_probe: The request has the cluster's probe token. Others aren't told the names of
                services and pools.
        """
        runtime = self.runtime
        report = (is_probe and runtime.full_self_report) or runtime.self_report
        if padded:
            report += PADDING
        self.respond(
            self_report_response(
                report, runtime.date, close=self.closing, to_head=to_head, status=status
            )
        )

    @property
    def ending(self) -> bytes:
        """The last lines of a head of our own."""
        return b"Connection: close\r\n\r\n" if self.closing else b"\r\n"
