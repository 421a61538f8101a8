"""One input of the fuzzer is one connection: a peer's frames, cut anywhere, between calls of Http2Codec's methods.

Beside what the sanitizers find, these are faults: any exception, a field that could split a message of HTTP/1.1, a body
that is sent with other bytes than it was given, and a window of the connection that shrinks for good.
"""

import re
from collections import Counter

from gslb.http.http2 import codec
from gslb.http.http2.codec import DataReceived, Http2Codec, StreamClosed
from gslb.http.http2.window import STREAM_WINDOW_BYTES_MAX
from tests.lab.fuzz.codec import frames
from tests.lab.fuzz.codec.frames import Choices, frame

BYTES_MAX = 2_000_000  # from the peer; more takes time, and reaches no other code
REPEATS = (1, 3, 20, 130, 260, 1_100, 11_000)  # around the bounds against floods
# of the connection; a small one is soon used up
WINDOWS = (100_000, 100_000, codec.CONNECTION_WINDOW_BYTES)
PROTOCOL_ERROR = 1
SPLITS = re.compile(rb"[\0\r\n]")
BODY = bytes(range(251)) * 600


def _codec(window_bytes: int, *, is_server: bool) -> Http2Codec:
    real = codec.CONNECTION_WINDOW_BYTES
    codec.CONNECTION_WINDOW_BYTES = window_bytes
    try:
        return Http2Codec(is_server=is_server)
    finally:
        codec.CONNECTION_WINDOW_BYTES = real


class Conversation:
    """One generated exchange of frames with the codec."""

    def __init__(self, choose: Choices, *, is_server: bool) -> None:
        self._choose = choose
        self._is_server = is_server
        self._window_bytes = choose.one_of(WINDOWS)
        self._codec = _codec(self._window_bytes, is_server=is_server)
        self._streams = [1]  # of the peer's requests or of ours, and what a server has promised
        self._next_stream = 1 if is_server else 2
        self._coming = frames.PREFACE * is_server + frame(frames.SETTINGS, 0, 0)
        self._last = b""
        self._received_bytes = 0
        self._malformed = set[int]()
        self._unacknowledged = Counter[int]()
        self._given = Counter[int]()
        self._sent = Counter[int]()
        self.events = Counter[str]()

    def run(self) -> None:
        steps = (
            self._receive,
            self._receive,
            self._receive_part,
            self._open,
            self._open,
            self._peer_sends_head,
            self._peer_sends_data,
            self._peer_sends_data,
            self._peer_controls,
            self._peer_repeats,
            self._take,
            self._take,
            self._send_head,
            self._send_data,
            self._send_data,
            self._send_other,
            self._acknowledge,
            self._send_message,
            self._send_message,
        )
        self._open()
        while self._choose and self._received_bytes + len(self._coming) < BYTES_MAX:
            self._choose.one_of(steps)()
        self._receive()
        self._take()
        if self._window_bytes == WINDOWS[0] and not self._codec.is_over:
            self._check_window()

    def _stream(self) -> int:
        """One of the newest streams, or any."""
        choose = self._choose
        return 1 + choose.below(256) if choose.rarely() else choose.one_of(self._streams[:-9:-1])

    # The peer

    def _comes(self, data: bytes) -> None:
        self._last = data
        self._coming += data

    def _open(self) -> None:
        """A new stream. Rarely there are more than are allowed, or a server promises one."""
        choose = self._choose
        first = self._next_stream
        count = 1
        if self._is_server:
            self._comes(data := frames.headers(choose, first, frames.REQUESTS))
            if choose.rarely() and len(data) == 9 + int.from_bytes(data[:3]) < 200:
                count = choose.one_of(REPEATS[:-1])
                resets = choose.below(2)
            for stream in range(first + 2, first + 2 * count, 2):
                reset = frame(frames.RST_STREAM, 0, stream, bytes(4)) * resets
                self._coming += frame(data[3], data[4], stream, data[9:]) + reset
        elif choose.rarely():
            self._comes(frames.headers(choose, self._stream(), frames.REQUESTS, promised=first))
        else:
            self._send_head()
            self._take()
            self._comes(frames.headers(choose, self._streams[-1], frames.RESPONSES))
            return
        self._next_stream += 2 * count
        self._streams += range(first, self._next_stream, 2)

    def _peer_sends_head(self) -> None:
        heads = self._choose.one_of(
            (frames.TRAILERS, frames.TRAILERS, frames.RESPONSES, frames.INTERIM)
        )
        self._comes(frames.headers(self._choose, self._stream(), heads))

    def _peer_sends_data(self) -> None:
        self._comes(frames.data(self._choose, self._stream()))

    def _peer_controls(self) -> None:
        self._comes(frames.control(self._choose, self._stream()))

    def _peer_repeats(self) -> None:
        self._coming += self._last * min(
            self._choose.one_of(REPEATS), BYTES_MAX // (1 + len(self._last))
        )

    # We read

    def _receive_part(self) -> None:
        """All but the last bytes, or only the first ones."""
        size = self._choose.below(256)
        self._receive(self._choose.one_of((-size, size)))

    def _receive(self, end: int | None = None) -> None:
        data = self._coming[:end]
        self._coming = self._coming[len(data) :]
        self._received_bytes += len(data)
        self._note(self._codec.receive(data))

    def _note(self, events) -> None:
        for event in events:
            self.events[type(event).__name__] += 1
            if type(event) is DataReceived:
                self._unacknowledged[event.stream_id] += len(event.data)
            elif type(event) is StreamClosed and event.error_code == PROTOCOL_ERROR:
                self._malformed.add(event.stream_id)
            for name, value in getattr(event, "headers", ()):
                assert name and not SPLITS.search(name + value), (
                    f"a field that splits a message: {name!r}: {value!r}"
                )

    def _acknowledge(self) -> None:
        stream = self._stream()
        size = min(self._unacknowledged[stream], self._choose.one_of(frames.NUMBERS))
        self._unacknowledged[stream] -= size
        self._codec.acknowledge(size, stream)

    # We write

    def _send_message(self) -> None:
        """The usual order, which chance alone rarely finds."""
        self._receive()
        self._send_head()
        self._send_data()
        self._take()

    def _send_head(self) -> None:
        choose = self._choose
        if self._is_server:
            self._codec.send_head(
                self._stream(), choose.fields(frames.RESPONSES), end=choose.below(4) == 3
            )
        elif stream := self._codec.send_request(
            choose.fields(frames.REQUESTS), end=bool(choose.below(2))
        ):
            self._streams.append(stream)

    def _send_data(self) -> None:
        stream = self._stream()
        size = self._choose.one_of(frames.SIZES)
        at = self._given[stream] % 251
        before = self._codec.queued_bytes(stream)
        self._codec.send_data(stream, BODY[at : at + size], end=self._choose.below(4) == 3)
        self._given[stream] += self._codec.queued_bytes(stream) - before

    def _send_other(self) -> None:
        choose = self._choose
        ours = self._codec
        match choose.below(10):
            case 0:
                ours.send_interim(self._stream(), choose.fields(frames.INTERIM))
            case 1 | 2:
                ours.send_trailers(self._stream(), choose.fields(frames.TRAILERS))
            case 3:
                assert 1 <= ours.streams_max <= codec.SERVER_STREAMS_MAX
                ours.is_flushed(self._stream())
            case 4:
                ours.grow_window(self._stream(), STREAM_WINDOW_BYTES_MAX)
            case 8:
                ours.announce_end()
            case 9:
                ours.end()
            case _:
                ours.reset(self._stream(), choose.below(14))

    def _take(self) -> bool:
        """Returns whether the window of the connection was opened."""
        was_idle = self._codec.is_idle
        data = self._codec.take()
        events = self._codec.events()
        assert not (was_idle and (data or events or self._codec.is_over)), (
            "an idle codec had something to do"
        )
        self._note(events)
        at = 0
        is_opened = False
        if data.startswith(frames.PREFACE):
            at = len(frames.PREFACE)
        while at < len(data):
            size = int.from_bytes(data[at : at + 3])
            stream = int.from_bytes(data[at + 5 : at + 9])
            if data[at + 3] == frames.DATA:
                start = self._sent[stream] % 251
                assert data[at + 9 : at + 9 + size] == BODY[start : start + size], (
                    f"stream {stream} has wrong bytes"
                )
                self._sent[stream] += size
                assert self._sent[stream] <= self._given[stream], (
                    f"stream {stream} has more bytes than it was given"
                )
            elif data[at + 3] == frames.RST_STREAM and data[at + 12] == PROTOCOL_ERROR:
                # the peer's may come first
                self._malformed.add(stream)
            is_opened |= (data[at + 3], stream) == (frames.WINDOW_UPDATE, 0)
            at += 9 + size
        assert at == len(data), "the last frame is incomplete"
        assert (
            self._codec.is_over
            or 0 <= self._codec.queued_bytes() <= self._given.total() - self._sent.total()
        )
        return is_opened

    def _check_window(self) -> None:
        """All is acknowledged. nghttp2 opens the window when half of it is used: then it must be whole again."""
        connection = self._codec._connection
        if connection.local_window_size == self._window_bytes:
            return
        for stream, size in self._unacknowledged.items():
            self._codec.acknowledge(size, stream)
        self._codec.reset(1, 0)
        self._take()
        # ngh2 0.3.0 loses the last frame of a body that is shorter than its content-length.
        expected_bytes = self._window_bytes - len(self._malformed) * frames.FRAME_BYTES_MAX
        for _ in range(4):
            if self._codec.is_over:
                return
            assert connection.local_window_size >= expected_bytes - self._window_bytes // 2, (
                "the window has shrunk for good"
            )
            self._codec.receive(frame(frames.DATA, 0, 1, bytes(frames.FRAME_BYTES_MAX)))
            if self._take() and not self._codec.is_over:
                assert connection.local_window_size >= expected_bytes, (
                    "the window has shrunk for good"
                )
                return
