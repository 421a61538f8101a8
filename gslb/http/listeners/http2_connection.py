"""An HTTP/2 connection from a client.

Each request gets a RequestStream, with a protocol that speaks HTTP/1.1. At least one of them exists
while the connection is open, and its deadlines and limits are those of the connection.
"""

import asyncio
import math
import time
from collections.abc import Callable
from functools import partial
from itertools import islice

from gslb.http.http2.codec import Event, GoAwayReceived, Http2Codec, RequestReceived
from gslb.http.http2.frames import REFUSED_STREAM
from gslb.http.http2.multiplexer import Multiplexer
from gslb.http.http2.stream import StreamTransport
from gslb.http.listeners.client_connections import ClientConnections
from gslb.http.listeners.http2_stream import RequestStream
from gslb.http.listeners.http_server import HttpConnection
from gslb.http.request_head import bad_request
from gslb.http.scheduler import get_scheduler
from gslb.model import Address

# After the client was told to open no more streams, those that it opens within this time are still
# served.
END_S = 1.0

# Cancelling all 1,024 requests of a connection in one turn would delay other clients by 35 ms.
TURN_LOST_TRANSPORTS_MAX = 64


class Http2Connection(Multiplexer):
    """Dispatches the streams of a client's connection to HTTP/1.1 protocols, and reuses these.

    Args:
        serve: Creates the protocol for a stream.
        serves: Says whether a host may be served with the connection's certificate.
    """

    def __init__(
        self, serve: Callable[[], asyncio.Protocol], serves: Callable[[str], bool] = lambda _: True
    ) -> None:
        super().__init__(Http2Codec())
        self._serve = serve
        self._serves = serves
        self.free: list[RequestStream] = []  # the transports that have no stream now
        self._host = b""  # the last host that was served
        self._is_adding = False
        self._is_leaving = False
        self._opened_at = math.inf  # the first protocol has it, by the clock of its server
        self._counted_in: tuple[ClientConnections, Address] | None = None  # where its streams count
        self.waits_since: float | None = None  # when it was closed; see `close`

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self._keep_one()

    def _add(self) -> RequestStream | None:
        """Create a transport. Returns None if the worker or this client has too many."""
        self._is_adding = True
        protocol = self._serve()
        stream = RequestStream(self, protocol)
        if isinstance(protocol, HttpConnection):
            self._counted_in = protocol.runtime.clients, protocol.address
            protocol.opened_at = self._opened_at = min(self._opened_at, protocol.opened_at)
        self._is_adding = False
        return None if stream.is_closing() else stream

    def _keep_one(self) -> None:
        """Add an idle transport, whose deadlines apply to the connection, or else close."""
        stream = self._add()
        if stream is None:
            self.close()
        else:
            self.free.append(stream)

    def _take_other(self, event: Event) -> None:
        """Start a stream for a new request, or note that the client has sent GOAWAY."""
        if type(event) is not RequestReceived or self.is_closed:
            self._is_leaving = self._is_leaving or type(event) is GoAwayReceived
            return
        stream = self.free.pop() if self.free else self._add()
        if stream is None:
            self.codec.reset(event.stream_id, REFUSED_STREAM)
        else:
            self.streams[event.stream_id] = stream
            stream.begin(event.stream_id, event.headers, end=event.end_stream)

    def is_misdirected(self, host: bytes) -> bool:
        """Whether a request for this host belongs on another connection (RFC 9113 §9.1.1)."""
        if host == self._host:
            return False
        if self._serves(host.decode("latin-1")):
            self._host = host
        return host != self._host

    def remove(self, transport: StreamTransport) -> None:
        """Remove a transport. If the last one was idle for too long, close the connection."""
        self.transports.discard(transport)
        if was_idle := transport in self.free:
            self.free.remove(transport)
        if self.transports or self.is_closed or self._is_adding:
            return
        if was_idle:
            self.close()
        else:
            self._keep_one()

    def close(self) -> None:
        """Close the connection. A protocol error or a flood is logged and counted as a 400."""
        if self.codec.is_over and not (self._is_leaving or self.is_closed):
            self._is_leaving = True
            stream = self.free.pop() if self.free else self._add()
            if stream is not None:
                stream.refuse(bad_request("bad_http2", "the frames are invalid, or too many"))
        was_open = not self.is_closed
        super().close()
        if was_open and self._counted_in is not None:
            # The socket stays open until the client has read the rest. No stream counts for it any
            # more, so it is counted itself.
            clients, address = self._counted_in
            self.waits_since = time.monotonic()
            surplus = clients.add(self, address, self.waits_since, may_overflow=False)
            if surplus is not None:
                surplus.abort()

    def abort(self) -> None:
        """See ClientConnection."""
        self.transport.abort()

    def eof_received(self) -> None:
        """End unfinished responses without a close_notify. They need the client's WINDOW_UPDATEs."""
        if self.streams:
            self.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        if self._counted_in is not None:
            self._counted_in[0].remove(self)
        super().connection_lost(exc)

    def _lose_transports(self, exc: Exception | None) -> None:
        """End the requests of this closed connection, over several turns if there are many."""
        self.ready.clear()
        for transport in tuple(islice(self.transports, TURN_LOST_TRANSPORTS_MAX)):
            transport.connection_lost(exc)
        if self.transports:
            get_scheduler().transfers.submit(partial(self._lose_transports, exc))

    @property
    def carries_grpc(self) -> bool:
        """Whether a stream that is open, or one of the last ones, is a gRPC call."""
        return any(getattr(stream, "is_grpc", False) for stream in self.transports)

    def go_away(self) -> None:
        """Tell the client to open its next streams on another connection, as this node drains."""
        if not self._is_leaving:
            self._is_leaving = True
            self.codec.announce_end()
            self.flush_soon()
            self.loop.call_later(END_S, self._end)

    def _end(self) -> None:
        self.codec.end()
        self.flush_soon()
