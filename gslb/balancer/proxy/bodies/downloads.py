"""Reads a response at the pace of its server, and writes it at the pace of its client.

A response is written directly until its client falls behind. Only then does it get a `Download`.
When the server has sent everything, its connection and its slot are free, but the request stays in
the phase STREAMING until the client has the rest. So timeouts, drains and the access log treat it
like any other response that is on its way.
"""

from collections.abc import Sequence
from typing import NamedTuple

from gslb.balancer.proxy.bodies.spool import Spool, SpoolStorage
from gslb.balancer.proxy.client_side import ClientSide
from gslb.balancer.proxy.servers.upstream_request import UpstreamRequest
from gslb.http.forwarding import is_stream_response
from gslb.http.socket_reader import SLOW_SINK
from gslb.model import Buffering, Server


class CompleteResponse(NamedTuple):
    """What the access log needs to know of a response that its server has finished."""

    status_line: bytes
    server: Server


def may_buffer(request: UpstreamRequest, buffering: Buffering, head: bytes) -> bool:
    """Whether the response with this head may be read faster than its client takes it."""
    if request.upstream is None or buffering is Buffering.OFF:
        return False
    # The other site buffers it. Bytes between sites cost money, and the client may never read them.
    if request.upstream.connections.rule.between_sites:
        return False
    return not request.body_left and not is_stream_response(head)


class Download:
    """The part of a response that its client has yet to take. It ends with `release`.

    Attributes:
        complete: Is set when the server has sent everything.
    """

    __slots__ = ("_connection", "_request", "_spool", "complete")

    def __init__(self, connection: ClientSide, storage: SpoolStorage) -> None:
        self._connection = connection
        self._request = connection.request
        self._spool = Spool(storage, self._request, connection.client_address(), self.send)
        self.complete: CompleteResponse | None = None

    @property
    def file_bytes(self) -> int:
        return self._spool.file_bytes

    @property
    def memory_bytes(self) -> int:
        return self._spool.memory_bytes

    @property
    def is_at_limit(self) -> bool:
        return self._spool.is_at_limit

    @property
    def is_at_share(self) -> bool:
        return self._spool.is_at_share

    @property
    def is_sent(self) -> bool:
        """Whether the client's connection has got all that has arrived so far."""
        return not self._spool.unread_bytes

    def add(self, pieces: Sequence[bytes | memoryview]) -> None:
        """Take the next part of the body, as it is framed for the client."""
        if self.is_sent and not self._connection.write_paused:
            self._request.writer.write_body(pieces)
            self._request.body_moved()
        else:
            self._spool.append(pieces)
            self.send()

    def send(self) -> None:
        """Write what the client can take, and read from the server while there is room."""
        connection = self._connection
        request = self._request
        spool = self._spool
        while not (connection.write_paused or connection.transport.is_closing()):
            if not (data := spool.read()):
                break
            request.writer.write_body((data,))
            request.body_moved()
        spool.discard_read()
        spool.spill()

        if self.complete is not None and self.is_sent:
            self.release()
            request.download_sent(*self.complete)
        elif request.upstream is not None and spool.is_full:
            request.upstream.pause(SLOW_SINK)
        elif request.upstream is not None:
            request.upstream.resume(SLOW_SINK)

    def server_finished(self, status_line: bytes, server: Server) -> None:
        self.complete = CompleteResponse(status_line, server)

    def release(self) -> None:
        """Return the memory and the file. May be called again."""
        self._spool.close()
        self._request.writer.set_backlog(None)
