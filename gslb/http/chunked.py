"""Validates chunked bodies (RFC 9112 §7.1) while they are forwarded.

`ChunkedBody` takes the received bytes, and returns the slices to forward, without chunk extensions
and forbidden trailers. It rejects everything that a more lenient parser could split differently.
From servers, it accepts lines that end with a bare LF, and any extension after a chunk's size, as
other load balancers do. Its output is always valid.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from enum import Enum, auto

from gslb.errors import HttpError
from gslb.http.compression import Coder
from gslb.http.request_head import FIELD, TOKEN, names

SIZE_LINE_BYTES_MAX = 1_024  # a chunk's size with its extensions
TRAILER_BYTES_MAX = 65_536  # gRPC sends the details of an error there
TRAILER_FIELDS_MAX = 1_024
SIZE_DIGITS_MAX = 15
STEPS_MAX = 512  # per call, each for one large chunk or many small ones: about 1 ms
PIECE_STEPS = 3  # the cost of each piece in steps, since it is written separately
SMALL_BYTES_MAX = 255
# Limits a client's small chunks with extensions. Each costs 50 times as much as one without.
SMALL_EXTENDED_MAX = 64
_QUOTED = rb'"(?:[\t \x21\x23-\x5b\x5d-\x7e\x80-\xff]|\\[\t \x21-\x7e\x80-\xff])*"'
_EXTENSIONS = (
    rb"(?:[ \t]*+;[ \t]*+" + TOKEN + rb"(?:[ \t]*+=[ \t]*+(?:" + TOKEN + rb"|" + _QUOTED + rb"))?)*"
)
_SIZE_LINE = re.compile(
    rb"([0-9A-Fa-f]{1," + str(SIZE_DIGITS_MAX).encode() + rb"})(" + _EXTENSIONS + rb")\r\n"
).match
_PLAIN_SIZE_LINE = re.compile(
    rb"([0-9A-Fa-f]{1," + str(SIZE_DIGITS_MAX).encode() + rb"})\r\n"
).match
_LAX_SIZE_LINE = re.compile(
    rb"([0-9A-Fa-f]{1," + str(SIZE_DIGITS_MAX).encode() + rb"})([ \t]*+(?:;[^\x00\r\n]*+)?\r?\n)"
).match
_SIZE_START = re.compile(
    rb"[0-9A-Fa-f]{1," + str(SIZE_DIGITS_MAX).encode() + rb"}(?![0-9A-Fa-f])"
).match


def _digit(value: int) -> bytes:
    digit = b"%x" % value
    return digit if value < 10 else b"[%b%b]" % (digit, digit.upper())


def _small_chunks() -> bytes:
    """Return a pattern for a whole chunk of 1 to SMALL_BYTES_MAX bytes without extensions.

    The alternatives are grouped by the first digit of the size.
    """
    groups = []
    for high in range(1, 16):
        sizes = [(b"", high), *((_digit(low), 16 * high + low) for low in range(16))]
        groups.append(
            _digit(high) + b"(?:" + b"|".join(b"%b\r\n.{%d}\r\n" % size for size in sizes) + b")"
        )
    return b"0{0,%d}(?:%b)" % (SIZE_DIGITS_MAX - 2, b"|".join(groups))


# A client can send 170,000 chunks in one MiB. Each costs 0.05 µs with this pattern, and 3 µs in the
# loop of `ChunkedBody.feed`.
_SMALL_CHUNKS = re.compile(b"(?:" + _small_chunks() + b"){1,2000}", re.DOTALL).match
_NO_TRAILERS = re.compile(rb"\r?\n").match
_TRAILERS_END = re.compile(rb"\n\r?\n").search
_TRAILERS = re.compile(
    rb"(?:" + FIELD + rb"){0," + str(TRAILER_FIELDS_MAX).encode() + rb"}\r\n"
).fullmatch
# These fields are forbidden in trailers (RFC 9110 §6.5.1): a recipient that merges the trailers
# into the head would trust them.
_FRAMING = names(
    b"transfer-encoding",
    b"content-length",
    b"content-encoding",
    b"content-range",
    b"content-type",
    b"trailer",
    b"te",
    b"connection",
    b"proxy-connection",
    b"keep-alive",
    b"upgrade",
    b"expect",
)
_ROUTING = names(b"host", b"forwarded", b"x-real-ip", b"x-gslb-hop") + rb"|x[-_]forwarded[-_].*"
_AUTHENTICATION = names(
    b"authorization",
    b"www-authenticate",
    b"authentication-info",
    b"cookie",
    b"set-cookie",
    b"set-cookie2",
    b"proxy-authorization",
    b"proxy-authenticate",
    b"proxy-authentication-info",
)
_IS_FORBIDDEN = re.compile(
    b"|".join((_FRAMING, _ROUTING, _AUTHENTICATION)), re.IGNORECASE
).fullmatch


class _Part(Enum):
    """The next part of the body: SIZE -> PAYLOAD -> LINE_END -> SIZE …, or TRAILERS after 0."""

    SIZE = auto()
    PAYLOAD = auto()
    LINE_END = auto()
    TRAILERS = auto()


def _skip_chunks(data: bytes, at: int, steps: int) -> tuple[int, int]:
    """Skip the whole chunks without extensions at `at`. Returns their end and the steps left."""
    while steps and (line := _PLAIN_SIZE_LINE(data, at)) is not None:
        size = int(line[1], 16)
        after = line.end() + size
        if not size or not data.startswith(b"\r\n", after):
            break
        steps -= 1
        small = _SMALL_CHUNKS(data, at) if size <= SMALL_BYTES_MAX else None
        at = after + 2 if small is None else small.end()
    return at, steps


class ChunkedBody:
    """An incremental parser for one chunked body.

    Args:
        blame: Who has sent the body, "client" or "server". If it is invalid, the status is 400 or
            502.
        payload_only: Forward neither the framing nor the trailers, as for an HTTP/1.0 client.

    Attributes:
        done: Whether the last byte has been parsed.
        is_clean: Whether the server has followed the specification so far.
        trailers: The lines of the allowed trailers, once the body is done.
    """

    __slots__ = (
        "_blame",
        "_extended",
        "_left",
        "_part",
        "_payload_only",
        "_pending",
        "done",
        "is_clean",
        "trailers",
    )

    def __init__(self, blame: str, payload_only: bool = False) -> None:
        self._blame = blame
        self._payload_only = payload_only
        self._part = _Part.SIZE
        self._extended = 0  # small chunks with extensions
        self._left = 0  # bytes of the current chunk's payload still to come
        self._pending = b""  # the start of a line or of the trailers, kept until it is whole
        self.done = False
        self.is_clean = True
        self.trailers = b""

    def feed(self, data: bytes) -> tuple[list[bytes | memoryview], int]:
        """Parse received bytes.

        Bytes after the body are not consumed. If bytes are left although the body isn't done, they
        contain many chunks, and other connections should get a turn before the next call.

        Returns:
            The pieces to forward, and how many bytes of `data` were consumed.

        Raises:
            HttpError: The body is invalid.
        """
        held = len(self._pending)
        if held:
            data = self._pending + data
            self._pending = b""
        view = memoryview(data)
        pieces: list[bytes | memoryview] = []
        at = 0
        end = len(data)
        # The start of the bytes that are forwarded unchanged.
        start = 0 if self._part is _Part.PAYLOAD or not self._payload_only else end
        steps = STEPS_MAX
        while steps > 0 and at < end and not (self.done or self._pending):
            steps -= 1
            if self._part is _Part.PAYLOAD:
                step = min(self._left, end - at)
                at += step
                self._left -= step
                if self._left == 0:
                    self._part = _Part.LINE_END
                    if self._payload_only:
                        pieces.append(view[start:at])
                        start = end
            elif self._part is _Part.LINE_END:
                if data.startswith(b"\r\n", at):
                    at += 2
                    self._part = _Part.SIZE
                else:
                    at, start = self._end_chunk(data, at, start, pieces)
            elif self._part is _Part.TRAILERS:
                at = self._end_with_trailers(data, at, held, pieces)
                start = at
            else:
                if not self._payload_only:
                    at, steps = _skip_chunks(data, at, steps)
                if at < end:
                    before = len(pieces)
                    at, start = self._begin_chunk(data, at, start, pieces)
                    steps -= PIECE_STEPS * (len(pieces) - before)
        if start < at and self._part is not _Part.TRAILERS:
            pieces.append(view[start:at])
        return pieces, (end if self._pending else at) - held

    def _begin_chunk(
        self, data: bytes, at: int, start: int, pieces: list[bytes | memoryview]
    ) -> tuple[int, int]:
        """Parse a size line, and its chunk if it is complete. Returns the new `at` and `start`."""
        match = _SIZE_LINE(data, at)
        if match is None and self._blame == "server":
            match = _LAX_SIZE_LINE(data, at)
            self.is_clean = self.is_clean and match is None
        if match is None or match.end() - at > SIZE_LINE_BYTES_MAX:
            self._hold_size(data[at:])
            return at, start
        size = int(match[1], 16)
        payload = match.end()
        if self._payload_only:
            start = payload
        elif match[2] or not size:
            self._count_extended(size)
            pieces.append(memoryview(data)[start : match.start(2) if size else at])
            if size:
                pieces.append(b"\r\n")
            start = payload
        after = payload + size
        if not size or not data.startswith(b"\r\n", after):
            self._left = size
            self._part = _Part.PAYLOAD if size else _Part.TRAILERS
            return payload, start
        if self._payload_only:
            pieces.append(memoryview(data)[payload:after])
            start = len(data)
        return after + 2, start

    def _count_extended(self, size: int) -> None:
        if 0 < size <= SMALL_BYTES_MAX:
            self._extended += 1
        if self._extended > SMALL_EXTENDED_MAX and self._blame == "client":
            raise self._error("there are too many small chunks with extensions")

    def _end_chunk(
        self, data: bytes, at: int, start: int, pieces: list[bytes | memoryview]
    ) -> tuple[int, int]:
        """Accept a server's bare LF after a chunk, or hold a CR until more data arrives.

        Returns the new `at` and `start`.
        """
        if data[at : at + 2] == b"\r":
            self._pending = b"\r"
            return at, start
        if self._blame == "client" or data[at : at + 1] != b"\n":
            raise self._error("a chunk does not end with CRLF")
        self._part = _Part.SIZE
        self.is_clean = False
        if self._payload_only:
            return at + 1, start
        pieces += (memoryview(data)[start:at], b"\r\n")
        return at + 1, at + 1

    def _hold_size(self, rest: bytes) -> None:
        """Hold the start of a size line until the line is complete."""
        if (
            b"\n" in rest
            or b"\r" in rest[:-1]
            or len(rest) > SIZE_LINE_BYTES_MAX
            or _SIZE_START(rest) is None
        ):
            raise self._error("a chunk's size line is malformed or too long")
        self._pending = rest

    def _end_with_trailers(
        self, data: bytes, at: int, scanned: int, pieces: list[bytes | memoryview]
    ) -> int:
        """Forward the last chunk with the allowed trailers, once they are complete.

        An earlier call has searched the first `scanned` bytes of `data` for their end. Returns the
        new position.
        """
        last = _NO_TRAILERS(data, at) or _TRAILERS_END(data, max(at, scanned - 2))
        end = last.end() if last is not None else len(data)
        trailers = data[at:end]
        if len(trailers) > TRAILER_BYTES_MAX:
            raise self._error("the trailers are too large")
        if last is None:
            self._pending = trailers
            return end
        if _TRAILERS(trailers) is None:
            if self._blame == "client":
                raise self._error("a trailer field is malformed")
            # Clients can do without them (RFC 9110 §6.5.1).
            trailers = b""
            self.is_clean = False
        self.done = True
        lines = (line for line in trailers.split(b"\r\n") if line)
        self.trailers = b"".join(
            line + b"\r\n" for line in lines if not _IS_FORBIDDEN(line.partition(b":")[0])
        )
        if not self._payload_only:
            pieces.append(b"0\r\n" + self.trailers + b"\r\n")
        return end

    def _error(self, message: str) -> HttpError:
        status = 400 if self._blame == "client" else 502
        return HttpError(message, blame=self._blame, status=status, reason="bad_chunk")


class ChunkedEncoder:
    """Frames the body of a response in chunks, and compresses it if there is a coder."""

    __slots__ = ("_coder",)

    def __init__(self, coder: Coder | None = None) -> None:
        self._coder = coder

    @property
    def compresses(self) -> bool:
        return self._coder is not None

    def encode(self, pieces: Sequence[bytes | memoryview]) -> Sequence[bytes | memoryview]:
        """Return the chunk for these pieces, or nothing while the coder buffers them."""
        if self._coder is not None:
            pieces = (self._coder.feed(pieces),)
        size = sum(map(len, pieces))
        return (b"%x\r\n" % size, *pieces, b"\r\n") if size else ()

    def finish(self) -> bytes:
        """Return the rest of the body, and the last chunk."""
        rest = self._coder.finish() if self._coder is not None else b""
        return b"%x\r\n%b\r\n0\r\n\r\n" % (len(rest), rest) if rest else b"0\r\n\r\n"
