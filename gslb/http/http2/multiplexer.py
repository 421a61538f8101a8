"""An HTTP/2 connection: passes received frames to its streams, and writes once in each turn."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Sequence
from operator import attrgetter
from time import monotonic
from typing import cast

from gslb.common.tasks import Contained, NodeLocal
from gslb.http.http2.codec import (
    DataReceived,
    Event,
    Http2Codec,
    SettingsAcknowledged,
    StreamClosed,
    TrailersReceived,
)
from gslb.http.http2.messages import Fields
from gslb.http.http2.stream import StreamTransport
from gslb.http.http2.window import Windows
from gslb.http.scheduler import get_scheduler
from gslb.http.socket_reader import CloseTimeout, SocketReader

# In one turn, a connection decodes for this long, and delivers for this long. A limit in bytes
# would not do: 30 bytes can open a stream, and HPACK can expand them to a head of 128 KiB.
STEP_S = 0.002
# Decoded between two readings of the clock. 3,600 empty frames take 6 ms.
PART_BYTES_MAX = 32_768
PART_HEADS_MAX = 8
# A client that has more streams than ever before needs new connections to servers. These cost time
# in later turns.
TURN_NEW_TRANSPORTS_MAX = 15
# Client connections in one turn. With a thousand, it would take so long that health probes fail.
TURN_CONNECTIONS_MAX = 64
UNDECODED = 1  # a reason to pause reading: see SocketReader
WRITE_BUFFER_BYTES = 65_536

_RARE_EVENTS = frozenset({TrailersReceived, SettingsAcknowledged})
_scheduled = NodeLocal[list["Multiplexer"]](list)  # see `flush_soon`
_has_input = attrgetter("_has_input")
_has_ready_streams = attrgetter("ready")
_has_output = attrgetter("_output")


class Multiplexer(asyncio.Protocol, ABC):
    """The base class of HTTP/2 connections to clients and to servers.

    It connects one socket to many `StreamTransport` objects. Received data isn't processed at once.
    At the end of each turn of the event loop, the connection decodes its input, delivers it to the
    streams, encodes what they have written, and writes that to the socket in one piece. Only a stream
    whose queue is full has it written earlier: see `flush`.

    Attributes:
        transports: All its transports, also those without a current stream.
        streams: The transports by the id of their current stream.
        ready: The transports that have data for their protocol, in order.
        watched: The transports that wait until their data is sent.
        responses: Complete responses. The codec gets them together, which is 4 % faster.
    """

    # Whether all data before the connection's end is decoded, however long that takes.
    reads_to_end = False

    def __init__(self, codec: Http2Codec) -> None:
        self.codec = codec
        self.loop = asyncio.get_running_loop()
        self.transports: set[StreamTransport] = set()
        self.streams: dict[int, StreamTransport] = {}
        self.ready: dict[StreamTransport, None] = {}
        self.watched: set[StreamTransport] = set()
        self.responses: list[tuple[int, Fields, bytes]] = []
        self.windows = Windows()
        self.is_closed = False
        self._due = _scheduled.get()
        self._input = b""
        self._output = b""
        self._has_input = False
        self._has_flushed = False  # so the codec may have events; see `flush`
        self._is_scheduled = False
        self._write_paused = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        self.transport.set_write_buffer_limits(high=WRITE_BUFFER_BYTES)
        self._reader = SocketReader(self.transport)
        self.transport.set_protocol(self)
        self._settings_sent_at = self.loop.time()
        self.flush_soon()

    @abstractmethod
    def _take_other(self, event: Event) -> None:
        """Handle an event that only a client or only a server gets."""

    @abstractmethod
    def remove(self, transport: StreamTransport) -> None:
        """Remove a transport that has closed."""

    # Receiving

    def data_received(self, data: bytes) -> None:
        if not self.is_closed:
            self._input += data
            self._has_input = True
            self.flush_soon()
            if len(self._input) >= PART_BYTES_MAX:
                self._reader.pause(UNDECODED)

    def _take(self, events: Sequence[Event]) -> None:
        """Pass the codec's events on to the streams to which they belong, the frequent ones first."""
        for event in events:
            if type(event) is StreamClosed:
                if (stream := self.streams.pop(event.stream_id, None)) is not None:
                    stream.stream_closed(event.error_code)
            elif type(event) is DataReceived:
                if (stream := self.streams.get(event.stream_id)) is not None:
                    stream.receive(event.data, end=event.end_stream)
                else:
                    self.codec.acknowledge(len(event.data), event.stream_id)
            elif type(event) not in _RARE_EVENTS:
                self._take_other(event)
            elif type(event) is TrailersReceived:
                if (stream := self.streams.get(event.stream_id)) is not None:
                    stream.receive_trailers(event.headers)
            else:  # our settings are acknowledged; we send them only once
                self.windows.round_trip_s = self.loop.time() - self._settings_sent_at

    def connection_lost(self, exc: Exception | None) -> None:
        self.is_closed = True
        self._lose_transports(exc)

    def _lose_transports(self, exc: Exception | None) -> None:
        """Tell the transports that the connection has ended."""
        for transport in tuple(self.transports):
            transport.connection_lost(exc)

    # The steps of a turn

    def flush_soon(self) -> None:
        """Decode, deliver and write at the end of this turn of the loop."""
        if not self._is_scheduled:
            self._is_scheduled = True
            if not self._due:
                self.loop.call_soon(Multiplexer._flush, self._due)
            self._due.append(self)

    def flush(self) -> None:
        """Write what the peer takes now. The streams get the resulting events at the end of the turn."""
        if not (self._write_paused or self.is_closed or self.transport.is_closing()):
            self._has_flushed = True
            self._submit()
            self._output += self.codec.take()
            self._write()

    @staticmethod
    def _flush(scheduled: list[Multiplexer]) -> None:
        """Run each step for all connections before the next one, so its code stays in CPU caches.

        With 64 connections of one stream each, this saves a quarter of the CPU time.
        """
        count = len(scheduled)
        due = scheduled[:TURN_CONNECTIONS_MAX]
        if later := scheduled[TURN_CONNECTIONS_MAX:]:
            # The others get the next turns, but not servers: they may close before their turn.
            due += [connection for connection in later if connection.reads_to_end]
            later = [connection for connection in later if not connection.reads_to_end]
        _each(Multiplexer._decode, filter(_has_input, due))
        if ready := list(filter(_has_ready_streams, due)):
            _each(Multiplexer._deliver, ready)
            # This is already the end of the turn, so the batch would wait for the next one.
            get_scheduler().write_batch.flush_all()
            due += scheduled[count:]  # and so would what was just written to other connections
            count = len(scheduled)

        scheduled[:count] = later
        if scheduled:
            scheduled[0].loop.call_soon(Multiplexer._flush, scheduled)
        _each(Multiplexer._encode, due)
        _each(Multiplexer._write, filter(_has_output, due))

    def _decode(self) -> None:
        """Decode buffered input, until it is used up or this turn's limits are reached."""
        codec = self.codec
        ends_at = monotonic() + STEP_S
        transports_max = len(self.transports) + TURN_NEW_TRANSPORTS_MAX
        undecoded = self._input
        self._input = b""
        offset = 0
        while not self.is_closed:
            data = b""
            if not codec.has_more:
                data = undecoded[offset : offset + PART_BYTES_MAX]
                offset += PART_BYTES_MAX
            self._take(codec.receive(data, PART_HEADS_MAX))
            if offset >= len(undecoded) and not codec.has_more:
                break
            if len(self.transports) >= transports_max:
                self._input = undecoded[offset:]
                self._wait_for_connects()
                return
            if monotonic() > ends_at and not (self.reads_to_end and self.transport.is_closing()):
                self._input = undecoded[offset:]
                self._reader.pause(UNDECODED)
                return
        self._has_input = False
        if self._reader.paused:
            self._reader.resume(UNDECODED)

    def _wait_for_connects(self) -> None:
        """Decode no more until the connects that are now waiting have started.

        Otherwise a few connections could open streams faster than the worker connects to servers,
        and the connects for all other clients would wait behind thousands of theirs.
        """
        self._has_input = False
        self._reader.pause(UNDECODED)
        get_scheduler().connects.submit(self._resume_decoding)

    def _resume_decoding(self) -> None:
        if not self.is_closed:
            self._has_input = True
            self.flush_soon()

    def _deliver(self) -> None:
        """Let the ready streams pass their data to their protocols, for up to STEP_S."""
        ready = self.ready
        # The hot path: a single stream needs no clock.
        if len(ready) == 1:
            stream, _ = ready.popitem()
            stream.deliver()
            if not ready:
                return

        ends_at = monotonic() + STEP_S
        while ready:
            stream = next(iter(ready))
            del ready[stream]
            stream.deliver()
            if ready and monotonic() > ends_at:
                return

    def _encode(self) -> None:
        """Collect the frames to send, and resume the streams whose queue has drained."""
        self._is_scheduled = False  # what the protocols have written until now is sent in this turn
        if self.ready or self._has_input:
            self.flush_soon()
        codec = self.codec
        if self.responses:
            self._submit()
        elif codec.is_idle and not (self.watched or self._has_flushed):
            return
        if self._write_paused or self.is_closed or self.transport.is_closing():
            return

        self._has_flushed = False
        self._output = codec.take()
        self._take(codec.events())
        if self.watched:
            for stream in tuple(self.watched):
                if stream.stream:
                    stream.check_queue()
        if codec.is_over:
            self.close()

    def _submit(self) -> None:
        """Pass the collected complete responses to the codec."""
        for response in self.responses:
            self.codec.send_response(*response)
        self.responses.clear()

    def _write(self) -> None:
        data = self._output
        self._output = b""
        if not self.transport.is_closing():
            self.transport.write(data)

    def pause_writing(self) -> None:
        self._write_paused = True

    def resume_writing(self) -> None:
        self._write_paused = False
        self.flush_soon()

    def close(self) -> None:
        """End the connection, with a GOAWAY that names the last stream that was taken."""
        if self.is_closed:
            return
        if not self.transport.is_closing():
            self._submit()
            self.codec.end()
            self._output += self.codec.take()
            self._write()
            if self.transport.get_write_buffer_size():
                CloseTimeout(self.transport)  # without TLS, the transport has none
            self.transport.close()
        self.connection_lost(None)


def _each(step: Callable[[Multiplexer], None], connections: Iterable[Multiplexer]) -> None:
    """Run a step for all connections. An error ends only its own, as in a callback of the loop."""
    for connection in connections:
        try:
            step(connection)
        except Exception:
            with Contained("a connection of HTTP/2"):
                raise
            connection.transport.abort()
