"""Validates chunked bodies (RFC 9112 §7.1) while they are forwarded.

`ChunkedBody` takes the received bytes, and returns the slices to forward, without chunk extensions
and forbidden trailers. It rejects everything that a more lenient parser could split differently.
From servers, it accepts lines that end with a bare LF, and any extension after a chunk's size, as
other load balancers do. Its output is always valid.
"""

import re
from collections.abc import Callable, Sequence
from enum import Enum, auto
from functools import cache

from gslb.errors import HttpError
from gslb.http.compression import Coder
from gslb.http.request_head import CLIENT_CERT, FIELD, TOKEN, spellings

# This limits the line with a chunk's size, including its extensions.
SIZE_LINE_BYTES_MAX = 1_024
# Trailers may be large, because gRPC sends the details of an error in them.
TRAILER_BYTES_MAX = 65_536
TRAILER_FIELDS_MAX = 1_024
SIZE_DIGITS_MAX = 15

# One call of `feed` takes at most this many steps, or about 1 ms. A step handles one large chunk or
# many small ones.
STEPS_MAX = 512
# Each piece of output costs this many steps, because it is written separately.
PIECE_STEPS = 3

SMALL_BYTES_MAX = 255
# A client may send only this many small chunks with extensions, because each costs 50 times as much
# as one without.
SMALL_EXTENDED_MAX = 64

_LF = ord("\n")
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
    """Return a pattern for one hexadecimal digit, in either case."""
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
_FRAMING = spellings(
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
_ROUTING = spellings(b"host", b"forwarded", b"x-real-ip", b"x-gslb-hop")
_AUTHENTICATION = spellings(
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
_FORBIDDEN_LINE = re.compile(
    rb"\r\n(?:%b|x[-_.]forwarded[-_.][^:\r]*+):[^\r]*+"
    % b"|".join((*_FRAMING, *_ROUTING, *_AUTHENTICATION, CLIENT_CERT)),
    re.IGNORECASE,
)
_LAST_CHUNK = b"0\r\n\r\n"  # without trailers


class _State(Enum):
    """The next part of the body: SIZE -> PAYLOAD -> LINE_END -> SIZE …, or TRAILERS after 0."""

    SIZE = auto()
    PAYLOAD = auto()
    LINE_END = auto()
    TRAILERS = auto()


# It takes much longer to look up the member of an Enum.
_SIZE, _PAYLOAD, _LINE_END, _IN_TRAILERS = _State


def _skip_chunks(data: bytes, offset: int, steps: int) -> tuple[int, int]:
    """Skip the complete chunks without extensions that begin at `offset`, except the last one.

    Returns:
        The offset after them, and the number of steps that are left.
    """
    last_size = 0
    while steps and (line := _PLAIN_SIZE_LINE(data, offset)) and (size := int(line[1], 16)):
        chunk_end = line.end() + size
        if not data.startswith(b"\r\n", chunk_end):
            break

        # A small chunk is often followed by more, so skip the whole run with one match.
        steps -= 1
        if size <= SMALL_BYTES_MAX and (small := _SMALL_CHUNKS(data, offset)):
            offset = small.end()
            continue

        # Most programs fill one buffer again and again. The next line then needs only a comparison.
        if size == last_size:
            between = b"\r\n" + line[0]
            stride = len(between) + size
            while (
                steps
                and data.startswith(between, chunk_end)
                and data.startswith(b"\r\n", chunk_end + stride)
            ):
                chunk_end += stride
                steps -= 1
        last_size = size
        offset = chunk_end + 2
    return offset, steps


class ChunkedBody:
    """An incremental parser for one chunked body.

    Pass the received data to `feed`, and forward the pieces that it returns, until `done` is set.

    Args:
        blame: Who has sent the body, "client" or "server". If it is invalid, the status is 400 or
            502.
        payload_only: Forward neither the framing nor the trailers, as for an HTTP/1.0 client.

    Attributes:
        done: Whether the last byte has been parsed.
        is_clean: Whether the server has followed the specification so far.
    """

    __slots__ = (
        "_blame",
        "_chunk_remaining",
        "_extended_chunks",
        "_payload_only",
        "_pending",
        "_state",
        "done",
        "is_clean",
    )

    def __init__(self, blame: str, payload_only: bool = False) -> None:
        self._blame = blame
        self._payload_only = payload_only
        self._state = _SIZE

        # This counts the small chunks with extensions.
        self._extended_chunks = 0
        # This many bytes of the current chunk's payload are still to come.
        self._chunk_remaining = 0
        # The start of a line or of the trailers is kept here until the rest arrives.
        self._pending = b""

        self.done = False
        self.is_clean = True

    def feed(self, data: bytes) -> tuple[list[bytes | memoryview], int]:
        """Parse received bytes.

        Bytes after the body are not consumed. If bytes are left although the body isn't done, they
        contain many chunks, and other connections should get a turn before the next call.

        Returns:
            The pieces to forward, and how many bytes of `data` were consumed.

        Raises:
            HttpError: The body is invalid.
        """
        # Prepend what the previous call couldn't parse yet.
        pending_bytes = len(self._pending)
        if pending_bytes:
            data = self._pending + data
            self._pending = b""

        view = memoryview(data)
        pieces: list[bytes | memoryview] = []
        offset = 0
        end = len(data)

        # The bytes from `forward_from` to `offset` are forwarded unchanged, as a single piece.
        # Setting it to `end` forwards nothing, which is how the framing is dropped.
        forward_from = 0 if not self._payload_only or self._state is _PAYLOAD else end

        steps = STEPS_MAX
        while steps > 0 and offset < end and not (self.done or self._pending):
            steps -= 1
            if self._state is _SIZE:
                # Chunks that need no changes are skipped in bulk.
                if not self._payload_only:
                    offset, steps = _skip_chunks(data, offset, steps)
                if data.startswith(b"0\r\n", offset):
                    if forward_from < offset:
                        pieces.append(view[forward_from:offset])
                    offset = forward_from = self._end_with_trailers(data, offset + 3, 0, pieces)
                    break
                if offset < end:
                    piece_count = len(pieces)
                    offset, forward_from = self._begin_chunk(data, offset, forward_from, pieces)
                    steps -= PIECE_STEPS * (len(pieces) - piece_count)
            elif self._state is _PAYLOAD:
                step = min(self._chunk_remaining, end - offset)
                offset += step
                self._chunk_remaining -= step
                if self._chunk_remaining == 0:
                    self._state = _LINE_END
                    if self._payload_only:
                        pieces.append(view[forward_from:offset])
                        forward_from = end
            elif self._state is _IN_TRAILERS:
                offset = forward_from = self._end_with_trailers(data, offset, pending_bytes, pieces)
            elif data.startswith(b"\r\n", offset):
                offset += 2
                self._state = _SIZE
            else:
                offset, forward_from = self._end_chunk(data, offset, forward_from, pieces)

        if forward_from < offset and self._state is not _IN_TRAILERS:
            pieces.append(view[forward_from:offset])

        # Bytes that were kept for the next call count as consumed in this call, and not again.
        return pieces, (end if self._pending else offset) - pending_bytes

    def _begin_chunk(
        self, data: bytes, offset: int, forward_from: int, pieces: list[bytes | memoryview]
    ) -> tuple[int, int]:
        """Parse a size line, and also its chunk if that is complete.

        Returns:
            The new `offset`, and the new start of the bytes that are forwarded unchanged.
        """
        # Tolerate a sloppy size line from a server, but note that the body isn't clean.
        match = _SIZE_LINE(data, offset)
        if match is None and self._blame == "server":
            match = _LAX_SIZE_LINE(data, offset)
            self.is_clean = self.is_clean and match is None
        if match is None or match.end() - offset > SIZE_LINE_BYTES_MAX:
            self._buffer_size_line(data[offset:])
            return offset, forward_from

        size = int(match[1], 16)
        payload_start = match.end()
        if self._payload_only:
            forward_from = payload_start
        elif match[2] or not size:
            # Cut the extensions out of the line. Drop the line of the last chunk entirely, because
            # `_end_with_trailers` writes it together with the trailers.
            self._count_extended(size)
            pieces.append(memoryview(data)[forward_from : match.start(2) if size else offset])
            if size:
                pieces.append(b"\r\n")
            forward_from = payload_start

        # Unless the whole chunk is here with its CRLF, let `feed` continue in the next state.
        chunk_end = payload_start + size
        if not size or not data.startswith(b"\r\n", chunk_end):
            self._chunk_remaining = size
            self._state = _PAYLOAD if size else _IN_TRAILERS
            return payload_start, forward_from

        if self._payload_only:
            pieces.append(memoryview(data)[payload_start:chunk_end])
            forward_from = len(data)
        return chunk_end + 2, forward_from

    def _count_extended(self, size: int) -> None:
        """Count a small chunk with extensions, and reject a client that sends too many."""
        if 0 < size <= SMALL_BYTES_MAX:
            self._extended_chunks += 1
        if self._extended_chunks > SMALL_EXTENDED_MAX and self._blame == "client":
            raise self._error("there are too many small chunks with extensions")

    def _end_chunk(
        self, data: bytes, offset: int, forward_from: int, pieces: list[bytes | memoryview]
    ) -> tuple[int, int]:
        """Accept a server's bare LF after a chunk, or hold a CR until more data arrives.

        Returns the new `offset` and `forward_from`.
        """
        if data[offset : offset + 2] == b"\r":
            self._pending = b"\r"
            return offset, forward_from
        if self._blame == "client" or data[offset : offset + 1] != b"\n":
            raise self._error("a chunk does not end with CRLF")

        # Replace the bare LF with a CRLF in the output.
        self._state = _SIZE
        self.is_clean = False
        if self._payload_only:
            return offset + 1, forward_from
        pieces += (memoryview(data)[forward_from:offset], b"\r\n")
        return offset + 1, offset + 1

    def _buffer_size_line(self, rest: bytes) -> None:
        """Hold the start of a size line until the line is complete."""
        # Fail right away if no further data could turn this into a valid line.
        if (
            b"\n" in rest
            or b"\r" in rest[:-1]
            or len(rest) > SIZE_LINE_BYTES_MAX
            or _SIZE_START(rest) is None
        ):
            raise self._error("a chunk's size line is malformed or too long")
        self._pending = rest

    def _end_with_trailers(
        self, data: bytes, offset: int, scanned: int, pieces: list[bytes | memoryview]
    ) -> int:
        """Forward the last chunk with the allowed trailers, once they are complete.

        An earlier call has searched the first `scanned` bytes of `data` for their end. Returns the
        new position.
        """
        self._state = _IN_TRAILERS
        terminator = _NO_TRAILERS(data, offset) or _TRAILERS_END(data, max(offset, scanned - 2))
        end = terminator.end() if terminator is not None else len(data)
        trailers = data[offset:end]
        if len(trailers) > TRAILER_BYTES_MAX:
            raise self._error("the trailers are too large")
        if terminator is None:
            self._pending = trailers
            return end

        if trailers == b"\r\n":
            last_chunk = _LAST_CHUNK
        elif _TRAILERS(trailers):
            last_chunk = _FORBIDDEN_LINE.sub(b"", b"0\r\n" + trailers)
        elif self._blame == "client":
            raise self._error("a trailer field is malformed")
        else:
            # Drop a server's malformed trailers. Clients can do without them (RFC 9110 §6.5.1).
            last_chunk = _LAST_CHUNK
            self.is_clean = False

        self.done = True
        if not self._payload_only:
            pieces.append(last_chunk)
        return end

    def _error(self, message: str) -> HttpError:
        status = 400 if self._blame == "client" else 502
        return HttpError(message, blame=self._blame, status=status, reason="bad_chunk")


class ObservedChunks:
    """A ChunkedBody that shows each part to `observe` before it is forwarded.

    `observe` may raise HttpError.
    """

    __slots__ = ("_body", "_observe")

    def __init__(
        self, body: ChunkedBody | EditedTrailers, observe: Callable[[bytes], None]
    ) -> None:
        self._body = body
        self._observe = observe

    @property
    def done(self) -> bool:
        return self._body.done

    def feed(self, data: bytes) -> tuple[list[bytes | memoryview], int]:
        """See `ChunkedBody.feed`."""
        pieces, used = self._body.feed(data)
        self._observe(b"".join(pieces))
        return pieces, used


class EditedTrailers:
    """A ChunkedBody whose last chunk, with the trailers, passes through `edit`."""

    __slots__ = ("_body", "_edit")

    def __init__(
        self, body: ChunkedBody | ObservedChunks | EditedTrailers, edit: Callable[[bytes], bytes]
    ) -> None:
        self._body = body
        self._edit = edit

    @property
    def done(self) -> bool:
        return self._body.done

    def feed(self, data: bytes) -> tuple[list[bytes | memoryview], int]:
        """See `ChunkedBody.feed`."""
        pieces, used = self._body.feed(data)
        if self._body.done:
            pieces[-1] = self._edit(bytes(pieces[-1]))
        return pieces, used


@cache
def _one_small_chunk() -> re.Pattern[bytes]:
    """Compile this large pattern on first use, because few requests need it."""
    return re.compile(_small_chunks(), re.DOTALL)


class ChunkDecoder:
    """Removes the framing from what `ChunkedBody` forwards.

    That is valid, so nothing is checked again. `ChunkedBody` can remove the framing, too, but takes
    ten times as long for tiny chunks.

    Attributes:
        size_bytes: The size of all chunks that have begun so far.
        rest: What follows these chunks: the start of a size line, or the last chunk and its trailers.
    """

    __slots__ = ("_chunk_remaining", "rest", "size_bytes")

    def __init__(self) -> None:
        self.size_bytes = 0
        # This many bytes of the current chunk are still to come, including its CRLF.
        self._chunk_remaining = 0
        self.rest = b""

    def feed(self, data: bytes) -> list[bytes | memoryview]:
        """Return the payload of the next part, which may end anywhere."""
        data = self.rest + data
        view = memoryview(data)
        offset = self._chunk_remaining
        payload: list[bytes | memoryview] = [view[: offset - 2]] if offset > 2 else []
        last_size = 0
        while (line := _PLAIN_SIZE_LINE(data, offset)) and (size := int(line[1], 16)):
            # After the first chunk, split a run of small ones with one call: see _SMALL_CHUNKS.
            if payload and size <= SMALL_BYTES_MAX and (run := _SMALL_CHUNKS(data, offset)):
                chunks = _one_small_chunk().findall(data, offset, run.end())
                payload.append(b"".join([chunk[chunk.index(_LF) + 1 : -2] for chunk in chunks]))
                self.size_bytes += len(payload[-1])
                offset = run.end()
            elif size == last_size > SMALL_BYTES_MAX:
                # Chunks with the same size line lie at equal distances: see `_skip_chunks`.
                size_line = line[0]
                stride = len(size_line) + size + 2
                while data.startswith(size_line, offset):
                    offset += stride
                starts = range(line.end(), offset, stride)
                payload += [view[start : start + size] for start in starts]
                self.size_bytes += size * len(starts)
            else:
                start = line.end()
                payload.append(view[start : start + size])
                self.size_bytes += size
                offset = start + size + 2
                last_size = size

        self._chunk_remaining = offset - len(data) if offset > len(data) else 0
        self.rest = data[offset:]
        return payload

    @property
    def needs_chunks(self) -> bool:
        """Whether the body is incomplete, or has trailers, which only chunks can carry."""
        return self.rest != _LAST_CHUNK

    def framing(self) -> tuple[bytes, bytes]:
        """Return what precedes and what follows the payload so far, to make one chunk of it.

        If a chunk is incomplete, that one includes its rest. So the remaining parts of the body can
        follow unchanged.
        """
        if not self.size_bytes:
            return b"", self.rest
        after = b"" if self._chunk_remaining else b"\r\n" + self.rest
        return b"%x\r\n" % self.size_bytes, after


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
