"""A server of HTTP/2 by the library h2, which shares no code with nghttp2. `serving` makes the handler of a Backend."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field

from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import DataReceived, RequestReceived, StreamEnded, StreamReset, TrailersReceived
from h2.exceptions import ProtocolError
from h2.settings import SettingCodes, Settings

from tests.support.clocks.async_wait import until
from tests.support.proxy.proxy_harness import Handler

Fields = Sequence[tuple[str, str]]


@dataclass
class Call:
    """One request, and the means to answer it."""

    h2: H2Connection
    writer: asyncio.StreamWriter
    stream: int
    fields: dict[str, str]
    body: bytearray = field(default_factory=bytearray)
    trailers: dict[str, str] = field(default_factory=dict)
    ended: bool = False
    reset: int | None = None
    sent: int = 0
    reads: bool = True

    def flush(self) -> None:
        if not self.writer.is_closing():
            self.writer.write(self.h2.data_to_send())

    def head(self, status: int = 200, fields: Fields = (), *, end: bool = False) -> None:
        self.h2.send_headers(self.stream, [(":status", str(status)), *fields], end_stream=end)
        self.flush()

    async def send(self, body: bytes, *, end: bool = True, trailers: Fields = ()) -> None:
        """Sends as fast as the windows allow."""
        for at in range(0, len(body), 16_384):
            part = body[at : at + 16_384]
            await until(
                lambda part=part: self.h2.local_flow_control_window(self.stream) >= len(part)
            )
            self.h2.send_data(self.stream, part)
            self.sent += len(part)
            self.flush()
        if trailers:
            self.h2.send_headers(self.stream, trailers, end_stream=True)
        elif end:
            self.h2.end_stream(self.stream)
        self.flush()

    def refuse(self, error: int) -> None:
        self.h2.reset_stream(self.stream, error)
        self.flush()


async def answer_ok(call: Call) -> None:
    await until(lambda: call.ended)
    call.head(fields=[("content-length", "2")])
    await call.send(b"ok")


def serving(
    answer: Callable[[Call], Awaitable[None]] = answer_ok,
    calls: list[Call] | None = None,
    *,
    streams_max: int = 100,
    reads: bool = True,
) -> Handler:
    """`calls` gets each request. `reads`: whether it lets the proxy send more than the first window."""

    async def run(call: Call) -> None:
        with contextlib.suppress(ProtocolError):  # the proxy has reset the stream
            await answer(call)

    async def handle(_, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        h2 = H2Connection(H2Configuration(client_side=False, header_encoding="latin-1"))
        h2.local_settings = Settings(
            client=False, initial_values={SettingCodes.MAX_CONCURRENT_STREAMS: streams_max}
        )
        h2.decoder.max_header_list_size = 100_000
        h2.initiate_connection()
        writer.write(h2.data_to_send())
        call_by_stream: dict[int, Call] = {}
        tasks = []
        try:
            while data := await reader.read(65_536):
                for event in h2.receive_data(data):
                    if isinstance(event, RequestReceived):
                        call = call_by_stream[event.stream_id] = Call(
                            h2, writer, event.stream_id, dict(event.headers)
                        )
                        call.reads = reads
                        if calls is not None:
                            calls.append(call)
                        tasks.append(asyncio.create_task(run(call)))
                    elif getattr(event, "stream_id", 0) in call_by_stream:
                        _take(call_by_stream[event.stream_id], event)
                if not writer.is_closing():
                    writer.write(h2.data_to_send())
        except ProtocolError:
            pass  # h2 takes nothing after a GOAWAY
        finally:
            for task in tasks:
                task.cancel()

    return handle


def _take(call: Call, event: object) -> None:
    if isinstance(event, DataReceived):
        call.body += event.data
        if call.reads:
            call.h2.acknowledge_received_data(event.flow_controlled_length, call.stream)
    elif isinstance(event, TrailersReceived):
        call.trailers = dict(event.headers)
    elif isinstance(event, StreamEnded):
        call.ended = True
    elif isinstance(event, StreamReset):
        call.reset = event.error_code
