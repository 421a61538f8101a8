"""Turns the fuzzer's bytes into frames of HTTP/2. Most are nearly valid: random ones would end a connection at once."""

from collections.abc import Sequence

Fields = list[tuple[bytes, bytes]]

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
(
    DATA,
    HEADERS,
    PRIORITY,
    RST_STREAM,
    SETTINGS,
    PUSH_PROMISE,
    PING,
    GOAWAY,
    WINDOW_UPDATE,
    CONTINUATION,
) = range(10)
ALTSVC = 0xA
ORIGIN = 0xC
PRIORITY_UPDATE = 0x10
END_STREAM = 0x1
END_HEADERS = 0x4
PADDED = 0x8
HAS_PRIORITY = 0x20
FRAME_BYTES_MAX = 16_384
SIZES = (0, 1, 2, 5, 100, 4_096, 16_383, 16_384, 16_385, 40_000, 70_000)
NUMBERS = (
    0,
    1,
    2,
    8,
    100,
    4_096,
    16_384,
    65_535,
    1 << 20,
    (1 << 24) - 1,
    (1 << 31) - 1,
    (1 << 32) - 1,
)

_TARGET = [(b":scheme", b"https"), (b":authority", b"example.com"), (b":path", b"/")]
REQUESTS = (
    *([(b":method", method), *_TARGET] for method in (b"GET", b"POST", b"HEAD", b"OPTIONS")),
    [(b":method", b"CONNECT"), (b":protocol", b"websocket"), *_TARGET],
    [(b":method", b"CONNECT"), (b":authority", b"example.com:443")],
)
RESPONSES = tuple([(b":status", status)] for status in (b"200", b"204", b"304", b"500"))
INTERIM = tuple([(b":status", status)] for status in (b"100", b"103", b"101"))
TRAILERS = ([(b"grpc-status", b"0")], [])
USUAL = (
    (b"accept", b"*/*"),
    (b"cookie", b"x" * 3_000),
    (b"priority", b"u=1, i"),
    (b"content-length", b"100"),
)
NAMES = (
    b"content-length",
    b"te",
    b"host",
    b"priority",
    b"cookie",
    b"connection",
    b"transfer-encoding",
    b"upgrade",
    b"x",
    b"X",
    b"",
    b":path",
    b":method",
    b":status",
    b":scheme",
    b":authority",
    b":protocol",
)
VALUES = (
    b"0",
    b"1",
    b"5",
    b"100",
    b"trailers",
    b"u=1, i",
    b"*",
    b"",
    b" x",
    b"x" * 3_000,
    b"x" * 70_000,
)


class Choices:
    """Reads decisions from the fuzzer's bytes. After their end, it always takes the first choice."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._at = 0

    def __bool__(self) -> bool:
        return self._at < len(self._data)

    def below(self, end: int) -> int:
        """A number below `end`, which is at most 256."""
        self._at += 1
        return self._data[self._at - 1] % end if self._at <= len(self._data) else 0

    def rarely(self) -> bool:
        return self.below(16) == 15

    def one_of[T](self, choices: Sequence[T]) -> T:
        return choices[self.below(len(choices))]

    def raw(self, end: int = 64) -> bytes:
        """Fewer than `end` of the bytes as they are."""
        size = self.below(end)
        self._at += size
        return self._data[self._at - size : self._at]

    def word(self) -> bytes:
        return self.one_of(NUMBERS).to_bytes(4)

    def fields(self, heads: Sequence[Fields]) -> Fields:
        """One of `heads`, with more fields."""
        fields = list(self.one_of(heads))
        if fields and self.rarely():
            del fields[self.below(len(fields))]
        fields += (self.one_of(USUAL) for _ in range(self.below(3)))
        for _ in range(self.below(4) if self.rarely() else 0):
            name = self.raw() if self.rarely() else self.one_of(NAMES)
            fields.append((name, self.raw() if self.rarely() else self.one_of(VALUES)))
        return fields


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + bytes((kind, flags)) + stream.to_bytes(4) + payload


def _literal(text: bytes) -> bytes:
    """RFC 7541 §5.2, without Huffman's code."""
    if len(text) < 127:
        return bytes((len(text),)) + text
    size = bytearray(b"\x7f")
    rest = len(text) - 127
    while rest > 127:
        size.append(rest & 127 | 128)
        rest >>= 7
    return bytes((*size, rest)) + text


def _block(choose: Choices, heads: Sequence[Fields]) -> bytes:
    """Literal fields. Raw bytes beside them reach the rest of HPACK: indices, table sizes, Huffman's code."""
    indexing = choose.one_of((b"\x00", b"\x40", b"\x10"))
    block = b"".join(
        indexing + _literal(name) + _literal(value) for name, value in choose.fields(heads)
    )
    return (
        (choose.raw(8) if choose.rarely() else b"")
        + block
        + (choose.raw() if choose.rarely() else b"")
    )


def _padded(choose: Choices, payload: bytes) -> tuple[int, bytes]:
    if not choose.rarely():
        return 0, payload
    size = choose.below(256)
    return PADDED, bytes((size,)) + payload + bytes(0 if choose.rarely() else size)


def headers(choose: Choices, stream: int, heads: Sequence[Fields], promised: int = 0) -> bytes:
    """HEADERS, or the PUSH_PROMISE of a stream, with its CONTINUATIONs."""
    flags = int(choose.below(4) == 3) ^ (heads is TRAILERS)
    block = _block(choose, heads)
    size = 1 + choose.below(64) if choose.rarely() else FRAME_BYTES_MAX - 300
    first, *more = [block[at : at + size] for at in range(0, min(len(block), 12 * size) or 1, size)]
    if promised:
        first = promised.to_bytes(4) + first
    elif choose.rarely():
        flags = flags | HAS_PRIORITY
        first = choose.word() + b"\x10" + first
    padded, first = _padded(choose, first)
    parts = [
        (PUSH_PROMISE if promised else HEADERS, flags | padded, first),
        *((CONTINUATION, 0, fragment) for fragment in more),
    ]
    return b"".join(
        frame(kind, flags | END_HEADERS * (at == len(more)), stream, part)
        for at, (kind, flags, part) in enumerate(parts)
    )


def data(choose: Choices, stream: int) -> bytes:
    padded, payload = _padded(
        choose, bytes(choose.one_of(SIZES if choose.rarely() else SIZES[:-3]))
    )
    return frame(DATA, (choose.below(4) == 3) | padded, stream, payload)


def control(choose: Choices, stream: int) -> bytes:
    """Any frame that is no part of a message."""
    match choose.below(11):
        case 0:
            return frame(RST_STREAM, 0, stream, choose.word())
        case 1:
            return frame(WINDOW_UPDATE, 0, stream * choose.below(2), choose.word())
        case 2:
            settings = (
                choose.below(11).to_bytes(2) + choose.word() for _ in range(choose.below(4))
            )
            return frame(SETTINGS, 0, 0, b"".join(settings))
        case 3:
            return frame(SETTINGS, 1, 0)
        case 4:
            return frame(PING, choose.below(2), 0, bytes(8))
        case 5:
            last = choose.one_of((stream.to_bytes(4), choose.word()))
            return frame(GOAWAY, 0, 0, last + choose.word() + choose.raw())
        case 6:
            return frame(PRIORITY, 0, stream, choose.word() + b"\x10")
        case 7:
            return frame(PRIORITY_UPDATE, 0, 0, stream.to_bytes(4) + (choose.raw() or b"u=1, i"))
        case 8 | 9:
            kind = choose.one_of((ALTSVC, ORIGIN))
            origin = choose.raw(16)
            return frame(
                kind, 0, stream * choose.below(2), len(origin).to_bytes(2) + origin + choose.raw(16)
            )
    return frame(choose.below(20), choose.below(256), stream * choose.below(2), choose.raw())
