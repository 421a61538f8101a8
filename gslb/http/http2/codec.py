"""Encodes and decodes HTTP/2 frames with nghttp2.

Its binding `ngh2` is young, so only this module imports it, and another one could replace it here.
`tests/integration/contract/test_http2_codec.py` specifies what gslb needs of it.

nghttp2 validates what the peer sends by RFC 9113, and closes the connection of a peer that floods
it with resets, settings, pings or continuations.
"""

# ruff: noqa: SIM105 - `suppress` costs as much as a call of the codec

from collections.abc import Sequence
from contextlib import suppress

from ngh2 import (
    Configuration,
    Connection,
    DataReceived,
    Event,
    GoAwayReceived,
    InformationalResponseReceived,
    NGH2Error,
    RequestReceived,
    ResponseReceived,
    Role,
    Setting,
    SettingsAcknowledged,
    SettingsReceived,
    StreamClosed,
    TrailersReceived,
)

from gslb.http.http2.frames import (
    ENHANCE_YOUR_CALM,
    NO_ERROR,
    NUMBER_MAX,
    BadFrame,
    ClientFrames,
    ServerFrames,
    reset_frame,
)
from gslb.http.http2.messages import Fields
from gslb.http.http2.window import CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES

# Concurrent requests on a client's connection. gRPC clients queue further calls.
CLIENT_STREAMS_MAX = 1_024
SERVER_STREAMS_MAX = 128  # the same to a server; further requests use another connection
# Errors that `ClientFrames` may find on one connection. So a client can't evade the limit on resets
# by making us reset its streams.
STREAM_ERRORS_MAX = 100

# A head or trailers beyond these limits end the whole connection. The limits of our parsers are
# lower, and end one stream. The size includes 32 bytes for each field, and browsers send each
# cookie as a separate field.
HEADER_LIST_BYTES_MAX = 131_072
HEADER_FIELDS_MAX = 1_152
# Limits against floods, each as a burst and a rate per second. A client may cancel all of its
# requests several times over.
RESETS_ALLOWED = (4 * CLIENT_STREAMS_MAX, 500)
# Frames that do little or nothing: browsers send priorities for each image, and a peer may answer
# after our reset.
GLITCHES_ALLOWED = (10_000, 330)

_CONFIGURATION = Configuration(
    auto_window_update=False,
    max_inbound_header_list_size=HEADER_LIST_BYTES_MAX,
    max_inbound_header_count=HEADER_FIELDS_MAX,
    stream_reset_rate_limit=RESETS_ALLOWED,
    glitch_rate_limit=GLITCHES_ALLOWED,
    # Pings and settings that wait for our answer. Some clients send a ping with each reset.
    max_outbound_ack=CLIENT_STREAMS_MAX,
    max_send_header_block_length=262_144,  # more than any head that the proxy forwards
)
_SETTINGS = {
    Setting.INITIAL_WINDOW_SIZE: STREAM_WINDOW_BYTES,
    Setting.MAX_HEADER_LIST_SIZE: HEADER_LIST_BYTES_MAX,
}
_TO_CLIENTS = _SETTINGS | {
    Setting.MAX_CONCURRENT_STREAMS: CLIENT_STREAMS_MAX,
    Setting.ENABLE_CONNECT_PROTOCOL: 1,  # RFC 8441, for WebSockets
    Setting.NO_RFC7540_PRIORITIES: 1,
}
_TO_SERVERS = _SETTINGS | {Setting.ENABLE_PUSH: 0}

__all__ = [
    "DataReceived",
    "Event",
    "GoAwayReceived",
    "Http2Codec",
    "InformationalResponseReceived",
    "RequestReceived",
    "ResponseReceived",
    "SettingsAcknowledged",
    "SettingsReceived",
    "StreamClosed",
    "TrailersReceived",
]


class Http2Codec:
    """Converts between the bytes and the events of one HTTP/2 connection, without I/O.

    Pass received bytes to `receive`, which returns the resulting events. The `send_…` methods queue
    frames, and `take` returns the bytes to write. Since `take` can cause events too, call `events`
    after it.

    Writing to a stream or a connection that the peer has ended does nothing. Each byte of a body
    has to be acknowledged, even if its stream is closed.
    """

    __slots__ = (
        "_connection",
        "_errors",
        "_frames",
        "_resets",
        "events",
        "has_more",
        "queued_bytes",
    )

    def __init__(self, *, is_server: bool = True) -> None:
        connection = Connection(Role.SERVER if is_server else Role.CLIENT, _CONFIGURATION)
        self._connection = connection
        connection.initiate_connection(_TO_CLIENTS if is_server else _TO_SERVERS)
        connection.set_local_window_size(CONNECTION_WINDOW_BYTES)
        self.events = connection.events
        self.queued_bytes = connection.queued_body_size
        self._frames = ClientFrames() if is_server else ServerFrames()
        self.has_more = False
        self._errors = 0
        self._resets = b""  # RST_STREAM frames for streams that nghttp2 has forgotten

    # Bytes

    def receive(self, data: bytes, heads_max: int = NUMBER_MAX) -> Sequence[Event]:
        """Decode `data`, and return its events.

        After `heads_max` heads, it keeps the rest for the next call and sets `has_more`. If the
        peer has violated the protocol, `is_over` is true after the next `take`.
        """
        data, bad_frames, self.has_more = self._frames.read(data, heads_max)
        try:
            offset = 0
            for frame in bad_frames:
                self._connection.receive_data(data[offset : frame.start])
                offset = frame.end if self._reject(frame) else frame.start
            self._connection.receive_data(data[offset:])
        except NGH2Error:
            pass  # see `is_over`
        return self.events()

    def _reject(self, frame: BadFrame) -> bool:
        """Send the error for a frame, if it is one. Return whether to hide it from nghttp2."""
        stream = frame.stream
        if frame.increment and self.send_window_bytes(stream) + frame.increment <= NUMBER_MAX:
            return False
        self._errors += 1
        if not stream or self._errors > STREAM_ERRORS_MAX:
            self._connection.terminate_connection(ENHANCE_YOUR_CALM if stream else frame.error)
        elif frame.increment:  # nghttp2 would end the whole connection
            self.reset(stream, frame.error)
        else:
            self._resets += reset_frame(stream, frame.error)
        return bool(frame.increment)

    def take(self) -> bytes:
        """Return the bytes to send."""
        resets = self._resets
        self._resets = b""
        try:
            return self._connection.data_to_send() + resets
        except NGH2Error:
            return b""

    # State

    @property
    def is_over(self) -> bool:
        """Whether nothing is to be read or written any more."""
        try:
            return not self._connection.want_read and not self._connection.want_write
        except NGH2Error:
            return True

    @property
    def is_idle(self) -> bool:
        """Whether it only waits for the peer: `take` would do nothing."""
        try:
            return (
                self._connection.want_read and not self._connection.want_write and not self._resets
            )
        except NGH2Error:
            return False

    @property
    def streams_max(self) -> int:
        """How many concurrent requests a server gets: its setting, from 1 to SERVER_STREAMS_MAX."""
        try:
            announced = self._connection.remote_settings[Setting.MAX_CONCURRENT_STREAMS]
        except NGH2Error:
            return 1
        return max(1, min(announced, SERVER_STREAMS_MAX))

    def send_window_bytes(self, stream: int) -> int:
        """Return how much may be sent on a stream; 0 if it is closed."""
        try:
            return self._connection.stream_remote_window_size(stream)
        except NGH2Error:
            return 0

    def is_flushed(self, stream: int) -> bool:
        """Whether the last `take` returned all of this stream.

        Without a window, nghttp2 doesn't even send the end of a stream.
        """
        has_window = self.send_window_bytes(stream) > 0 and self._connection.remote_window_size > 0
        return has_window and not self.queued_bytes(stream)

    # Streams

    def send_request(self, fields: Fields, *, end: bool) -> int:
        """Open a stream to a server, and return its id; 0 if the connection takes no more."""
        try:
            return self._connection.send_request(fields, end_stream=end)
        except NGH2Error:
            return 0

    def send_response(self, stream: int, fields: Fields, body: bytes) -> None:
        """Send a whole response."""
        try:
            self._connection.send_response(stream, fields, end_stream=not body)
            if body:
                self._connection.send_data(stream, body, end_stream=True)
        except NGH2Error:
            pass

    def send_head(self, stream: int, fields: Fields, *, end: bool) -> None:
        try:
            self._connection.send_response(stream, fields, end_stream=end)
        except NGH2Error:
            pass

    def send_interim(self, stream: int, fields: Fields) -> None:
        with suppress(NGH2Error):
            self._connection.send_informational_response(stream, fields)

    def send_data(self, stream: int, data: bytes, *, end: bool) -> None:
        try:
            self._connection.send_data(stream, data, end_stream=end)
        except NGH2Error:
            pass

    def send_trailers(self, stream: int, fields: Fields) -> None:
        """End a stream, after its data."""
        try:
            self._connection.send_trailers(stream, fields)
        except NGH2Error:
            pass

    def acknowledge(self, size: int, stream: int) -> None:
        """Let the peer send `size` more bytes."""
        try:
            self._connection.acknowledge_received_data(size, stream)
        except NGH2Error:
            pass

    def grow_window(self, stream: int, size_bytes: int) -> None:
        """Give a stream a larger receive window."""
        with suppress(NGH2Error):
            self._connection.set_local_window_size(size_bytes, stream_id=stream)

    def reset(self, stream: int, error: int) -> None:
        with suppress(NGH2Error):
            self._connection.reset_stream(stream, error)

    # Closing

    def announce_end(self) -> None:
        """Ask the client to open no more streams. Those in flight are served (RFC 9113 §6.8)."""
        with suppress(NGH2Error):
            self._connection.send_shutdown_notice()

    def end(self) -> None:
        """Serve no new streams from now on."""
        with suppress(NGH2Error):
            self._connection.send_goaway(NO_ERROR)
