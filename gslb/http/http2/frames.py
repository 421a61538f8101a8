"""Finds the frames of a client that violate RFC 9113, and that nghttp2 would ignore.

It reads only the frame headers, which takes about 1 µs for each.

It also holds a DATA frame back until it is complete, from clients and from servers. If we reset a
stream in the middle of one, ngh2 0.3.0 drops the part that it has, and the connection's window
lacks these bytes forever.
"""

import struct
from typing import NamedTuple

# Error codes (RFC 9113 §7).
NO_ERROR = 0
PROTOCOL_ERROR = 1
INTERNAL_ERROR = 2
FLOW_CONTROL_ERROR = 3
STREAM_CLOSED = 5
REFUSED_STREAM = 7
CANCEL = 8
ENHANCE_YOUR_CALM = 11
HTTP_1_1_REQUIRED = 13

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
# How many streams are remembered as open. A client doesn't end those that we have reset.
OPEN_MAX = 2_048
NUMBER_MAX = 2**31 - 1  # the largest stream id, and the largest window

# Frame types (RFC 9113 §6).
_DATA = 0
_HEADERS = 1
_PRIORITY = 2
_RST_STREAM = 3
_WINDOW_UPDATE = 8

_END_STREAM = 1
_FRAME_BYTES_MAX = 16_384  # nghttp2 refuses a larger one by its header
_HEADER = struct.Struct("!IBI")  # 3 bytes of length with 1 of type; flags; stream
_HEADER_BYTES = _HEADER.size
# The frames, by length and type, whose payload is read, too.
_WITH_PAYLOAD = frozenset({5 << 8 | _PRIORITY, 4 << 8 | _WINDOW_UPDATE})


class BadFrame(NamedTuple):
    """A frame that violates the protocol.

    Attributes:
        start: Its offset in the data.
        end: The offset after it.
        stream: The stream to reset; 0 if the error ends the connection.
        error: The error code.
        increment: Set for a WINDOW_UPDATE, which is an error only if the window becomes too large.
    """

    start: int
    end: int
    stream: int
    error: int
    increment: int = 0


def reset_frame(stream: int, error: int) -> bytes:
    """Return a RST_STREAM frame."""
    return _HEADER.pack(4 << 8 | _RST_STREAM, 0, stream) + error.to_bytes(4)


class ServerFrames:
    """Splits what a server sends at frame boundaries, without validating it."""

    __slots__ = ("_rest", "_skip")

    def __init__(self) -> None:
        self._rest = b""
        self._skip = 0

    def read(self, data: bytes, heads_max: int) -> tuple[bytes, list[BadFrame], bool]:
        """Like `ClientFrames.read`, but never finds a bad frame."""
        data = self._rest + data
        offset = self._skip
        size = len(data)
        while offset + _HEADER_BYTES <= size:
            length_and_type = _HEADER.unpack_from(data, offset)[0]
            end = offset + _HEADER_BYTES + (length_and_type >> 8)
            if (
                end > size
                and length_and_type & 255 == _DATA
                and length_and_type >> 8 <= _FRAME_BYTES_MAX
            ):
                break
            if length_and_type & 255 == _HEADERS and (heads_max := heads_max - 1) < 0:
                break
            offset = end
        self._rest = data[offset:]
        self._skip = max(0, offset - size)
        return data[:offset], [], heads_max < 0


class ClientFrames:
    """Validates the frames that a client sends on one connection."""

    __slots__ = ("_forgotten", "_last", "_open", "_rest", "_skip")

    def __init__(self) -> None:
        self._rest = b""  # the start of a frame
        self._skip = len(PREFACE)  # bytes until the next frame
        self._open: dict[int, None] = {}  # streams on which the client may send, oldest first
        self._last = 0  # the newest stream
        self._forgotten = 0  # any stream up to this one may be open

    def read(self, data: bytes, heads_max: int) -> tuple[bytes, list[BadFrame], bool]:
        """Scan frames, and keep what it doesn't return for the next call.

        It stops after `heads_max` HEADERS frames, or before an incomplete frame.

        Returns:
            The scanned bytes, the bad frames in them, and whether more HEADERS frames follow.
        """
        data = self._rest + data
        size = len(data)

        # The hot path: the data is exactly one new request without a body.
        if not self._skip and size >= _HEADER_BYTES:
            length_and_type, flags, stream = _HEADER.unpack_from(data)
            if (
                length_and_type == (size - _HEADER_BYTES) << 8 | _HEADERS
                and flags & _END_STREAM
                and self._last < stream <= NUMBER_MAX
            ):
                self._last = stream
                self._rest = b""
                return data, [], False

        return self._scan(data, heads_max)

    def _scan(self, data: bytes, heads_max: int) -> tuple[bytes, list[BadFrame], bool]:
        offset = self._skip
        bad_frames = []
        size = len(data)
        while offset + _HEADER_BYTES <= size:
            length_and_type, flags, stream = _HEADER.unpack_from(data, offset)
            kind = length_and_type & 255
            end = offset + _HEADER_BYTES + (length_and_type >> 8)
            stream = stream & NUMBER_MAX
            if kind == _HEADERS and (heads_max := heads_max - 1) < 0:
                break
            if kind == _HEADERS and stream > self._last:
                self._last = stream
                if not flags & _END_STREAM:
                    self._remember(stream)
            elif kind <= _HEADERS:
                if end > size and kind == _DATA and length_and_type >> 8 <= _FRAME_BYTES_MAX:
                    break
                # §5.1, §5.1.1
                if stream not in self._open and self._forgotten < stream <= self._last:
                    # It may also be closed; we don't know which.
                    is_idle = kind == _HEADERS and stream != self._last
                    error = PROTOCOL_ERROR if is_idle else STREAM_CLOSED
                    bad_frames.append(BadFrame(offset, end, stream if kind == _DATA else 0, error))
                elif flags & _END_STREAM:
                    self._open.pop(stream, None)
            elif kind == _RST_STREAM:
                self._open.pop(stream, None)
            elif length_and_type in _WITH_PAYLOAD:
                if end > size:
                    break
                payload = offset + _HEADER_BYTES
                number = int.from_bytes(data[payload : payload + 4]) & NUMBER_MAX
                if kind == _PRIORITY and stream in (0, number):  # §6.3; RFC 7540 §5.3.1
                    bad_frames.append(BadFrame(offset, end, 0, PROTOCOL_ERROR))
                elif kind == _WINDOW_UPDATE and stream and number:  # §6.9.1
                    bad_frames.append(BadFrame(offset, end, stream, FLOW_CONTROL_ERROR, number))
            offset = end
        self._rest = data[offset:]
        self._skip = max(0, offset - size)
        return data[:offset], bad_frames, heads_max < 0

    def _remember(self, stream: int) -> None:
        self._open[stream] = None
        if len(self._open) > OPEN_MAX:
            self._forgotten = next(iter(self._open))
            del self._open[self._forgotten]
