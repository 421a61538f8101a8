"""A client of HTTP/2 by the library h2, which shares no code with nghttp2."""

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Self

from h2.config import H2Configuration
from h2.connection import ConnectionInputs, ConnectionState, H2Connection
from h2.events import (
    ConnectionTerminated,
    DataReceived,
    InformationalResponseReceived,
    ResponseReceived,
    StreamEnded,
    StreamReset,
    TrailersReceived,
)

from tests.support.clocks.async_wait import until


def frame(kind: int, stream: int = 0, payload: bytes = b"", flags: int = 0) -> bytes:
    """A frame, which need not be valid."""
    return len(payload).to_bytes(3) + bytes((kind, flags)) + stream.to_bytes(4) + payload


@dataclass
class Reply:
    """What came on one stream."""

    status: int = 0
    fields: dict[str, str] = field(default_factory=dict)
    body: bytes = b""
    interim: list[int] = field(default_factory=list)
    trailers: dict[str, str] = field(default_factory=dict)
    ended: bool = False
    ended_with_head: bool = False
    reset: int | None = None


class Http2Client:
    """`async with Http2Client(port) as client: reply = await client.get("/")`"""

    def __init__(self, port: int, *, reads: bool = True, source: str = "127.0.0.1") -> None:
        """`reads`: whether it lets the server send more than the first window."""
        self._source = source
        self._port = port
        self._reads = reads
        config = H2Configuration(validate_outbound_headers=False, normalize_outbound_headers=False)
        self.h2 = H2Connection(config)
        # h2 doesn't know that the streams go on after a GOAWAY
        still = {
            (ConnectionState.CLIENT_OPEN, ConnectionInputs.RECV_GOAWAY): (
                None,
                ConnectionState.CLIENT_OPEN,
            )
        }
        self.h2.state_machine._transitions = self.h2.state_machine._transitions | still
        self.replies: dict[int, Reply] = defaultdict(Reply)
        self.goaway = self.closed = False

    async def __aenter__(self) -> Self:
        self._reader, self._writer = await self._connect()
        self.h2.initiate_connection()
        self.flush()
        self._task = asyncio.create_task(self._read())
        return self

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        return await asyncio.open_connection("127.0.0.1", self._port, local_addr=(self._source, 0))

    async def __aexit__(self, *_: object) -> None:
        self._task.cancel()
        self._writer.close()

    def flush(self) -> None:
        self._writer.write(self.h2.data_to_send())

    def write(self, frames: bytes) -> None:
        """Sends frames that the library would not make."""
        self._writer.write(frames)

    async def _read(self) -> None:
        try:
            while data := await self._reader.read(65_536):
                for event in self.h2.receive_data(data):
                    self._take(event)
                self.flush()
        except ConnectionError:
            pass
        finally:
            self.closed = True

    def _take(self, event: object) -> None:
        if isinstance(event, ConnectionTerminated):
            self.goaway = True
            return
        reply = self.replies[getattr(event, "stream_id", 0)]
        if isinstance(event, InformationalResponseReceived):
            reply.interim.append(int(dict(event.headers)[b":status"]))
        elif isinstance(event, ResponseReceived):
            headers = [(name.decode(), value.decode("latin-1")) for name, value in event.headers]
            reply.status = int(headers[0][1])
            reply.fields = dict(headers[1:])
            reply.ended_with_head = event.stream_ended is not None
        elif isinstance(event, DataReceived):
            reply.body += event.data
            if self._reads:
                self.h2.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
        elif isinstance(event, TrailersReceived):
            reply.trailers = {name.decode(): value.decode() for name, value in event.headers}
        elif isinstance(event, StreamEnded):
            reply.ended = True
        elif isinstance(event, StreamReset):
            reply.reset = event.error_code

    def request(
        self,
        path: str = "/",
        *,
        method: str = "GET",
        headers: Sequence[tuple[str, str]] = (),
        end: bool = True,
        host: str = "eu.example.test",
        scheme: str = "https",
    ) -> int:
        """Sends the head of a request; returns its stream."""
        stream = self.h2.get_next_available_stream_id()
        first = [
            (":method", method),
            (":scheme", scheme),
            (":authority", host),
            (":path", path),
        ]
        self.h2.send_headers(stream, [*first, *headers], end_stream=end)
        self.flush()
        return stream

    async def send(self, stream: int, body: bytes, *, end: bool = True) -> None:
        """Sends a body, as fast as the server allows it."""
        rest = memoryview(body)
        while rest:
            size = min(
                self.h2.local_flow_control_window(stream),
                self.h2.max_outbound_frame_size,
                len(rest),
            )
            if size:
                self.h2.send_data(stream, bytes(rest[:size]))
                rest = rest[size:]
                self.flush()
            else:
                await until(lambda: self.h2.local_flow_control_window(stream) > 0)
        if end:
            self.h2.end_stream(stream)
            self.flush()

    async def reply(self, stream: int) -> Reply:
        """The whole reply on a stream."""
        await until(
            lambda: (
                self.replies[stream].ended or self.replies[stream].reset is not None or self.closed
            )
        )
        return self.replies[stream]

    async def get(self, path: str = "/", **more) -> Reply:
        return await self.reply(self.request(path, **more))
