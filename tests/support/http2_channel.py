"""Requests over HTTP/2 without TLS as a browser makes them, by the library h2, which shares no code with nghttp2.

Many requests share one connection. After a GOAWAY its streams go on, and new ones take a new connection. A request is
sent again only if the server says that it hasn't processed it (RFC 9113 §8.7): any other end is the caller's failure.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field

from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.errors import ErrorCodes
from h2.events import DataReceived, ResponseReceived, StreamEnded, StreamReset
from hyperframe.frame import GoAwayFrame

TRIES = 3

Fields = Sequence[tuple[str, str]]


class NotProcessedError(ConnectionError):
    """The server has refused a stream, or has left it out in its GOAWAY."""


@dataclass
class Response:
    status: int = 0
    fields: Fields = ()
    body: bytes = b""
    whole: asyncio.Future[None] = field(default_factory=asyncio.Future)


class _H2(H2Connection):
    def _receive_goaway_frame(self, frame: GoAwayFrame):
        """h2 itself would end all streams."""
        return [], [frame]


class _Connection(asyncio.Protocol):
    def __init__(self, counts: Counter[str]) -> None:
        self._h2 = _H2(H2Configuration(header_encoding="latin-1", split_outbound_cookies=True))
        self._responses: dict[int, Response] = {}
        self._counts = counts
        self.takes_streams = True

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport
        self._counts["connections"] += 1
        self._h2.initiate_connection()
        self._flush()

    def connection_lost(self, exc: Exception | None) -> None:
        self.takes_streams = False
        for stream in tuple(self._responses):
            self._end(stream, ConnectionError("closed"))

    def _flush(self) -> None:
        if not self.transport.is_closing():
            self.transport.write(self._h2.data_to_send())
            if not self.takes_streams and not self._responses:
                self.transport.close()

    async def request(self, fields: Fields, body: bytes) -> Response:
        """`body` must fit into one frame."""
        if not self.takes_streams:
            raise NotProcessedError("no new streams")
        stream = self._h2.get_next_available_stream_id()
        self._h2.send_headers(stream, fields, end_stream=not body)
        if body:
            self._h2.send_data(stream, body, end_stream=True)
        response = self._responses[stream] = Response()
        self._counts["streams"] += 1
        self._counts["most streams at once"] = max(
            self._counts["most streams at once"], len(self._responses)
        )
        self._flush()
        try:
            await response.whole
        finally:
            if self._responses.pop(stream, None):  # the caller has given up
                self._h2.reset_stream(stream, ErrorCodes.CANCEL)
                self._flush()
        return response

    def data_received(self, data: bytes) -> None:
        for event in self._h2.receive_data(data):
            stream = getattr(event, "stream_id", 0)
            if isinstance(event, GoAwayFrame):
                self._counts["GOAWAYs"] += self.takes_streams
                self.takes_streams = False
                for later in [
                    stream_id for stream_id in self._responses if stream_id > event.last_stream_id
                ]:
                    self._end(later, NotProcessedError("GOAWAY"))
            elif isinstance(event, DataReceived):
                self._h2.acknowledge_received_data(event.flow_controlled_length, stream)
            if stream in self._responses:
                self._take(event, stream, self._responses[stream])
        self._flush()

    def _take(self, event: object, stream: int, response: Response) -> None:
        if isinstance(event, ResponseReceived):
            (_, status), *response.fields = event.headers
            response.status = int(status)
        elif isinstance(event, DataReceived):
            response.body += event.data
        elif isinstance(event, StreamEnded):
            self._end(stream, None)
        elif isinstance(event, StreamReset):
            kind = (
                NotProcessedError
                if event.error_code == ErrorCodes.REFUSED_STREAM
                else ConnectionError
            )
            self._end(stream, kind(f"RST_STREAM {int(event.error_code)}"))

    def _end(self, stream: int, error: Exception | None) -> None:
        completed = self._responses.pop(stream).whole
        if completed.cancelled():
            return
        if error is None:
            completed.set_result(None)
        else:
            completed.set_exception(error)


class Channel:
    """The way to one address. `counts` says what has happened on it; channels may share it."""

    def __init__(self, address: tuple[str, int], counts: Counter[str], source: str = "") -> None:
        self._address = address
        self._counts = counts
        self._source = (source, 0) if source else None
        self._connection: _Connection | None = None
        self._connecting = asyncio.Lock()

    @property
    def connection(self) -> _Connection | None:
        """The one that takes new streams, if there is one."""
        return self._connection if self._connection and self._connection.takes_streams else None

    async def connect(self) -> _Connection:
        async with self._connecting:
            if self.connection is None:
                _, self._connection = await asyncio.get_running_loop().create_connection(
                    lambda: _Connection(self._counts), *self._address, local_addr=self._source
                )
            return self._connection

    async def request(
        self, method: str, host: str, path: str, fields: Fields = (), body: bytes = b""
    ) -> Response:
        """Raises OSError if there is no whole response."""
        fields = [
            (":method", method),
            (":scheme", "http"),
            (":authority", host),
            (":path", path),
            *fields,
        ]
        for _ in range(TRIES):
            try:
                return await (await self.connect()).request(fields, body)
            except NotProcessedError:
                self._counts["sent again"] += 1
        raise NotProcessedError(f"refused {TRIES} times")

    def close(self) -> None:
        if self._connection is not None:
            self._connection.transport.abort()
