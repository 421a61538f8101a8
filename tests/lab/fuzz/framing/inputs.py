"""Generates requests and responses. Most are valid or nearly so, because the proxy forwards no others."""

from random import Random

METHODS = (b"GET", b"HEAD", b"POST", b"PUT", b"DELETE", b"OPTIONS")
TARGETS = (b"/", b"/a?b=%20", b"http://a.example/a")
STATUSES = (200, 200, 200, 200, 204, 205, 206, 304, 401, 404, 426, 503)
FIELDS = (
    b"X-Other: a",
    b"X-Empty:",
    b"X-Removed: a",
    b"Connection: keep-alive",
    b"Connection: x-other",
    b"Keep-Alive: timeout=5",
    b"Expect: 100-continue",
    b"TE: trailers",
    b"Trailer: X-Other",
)
ODD_FIELDS = (
    b"Connection: close",
    b"Connection: content-length",
    b"Connection: transfer-encoding",
    b"Connection: upgrade\r\nUpgrade: websocket",
    b"Proxy-Connection: close",
    b"Content-Length: 0",
    b"Content-Length: 5",
    b"Content-Length: 5, 5",
    b"Content_Length: 5",
    b"Transfer-Encoding:",
    b"Transfer-Encoding: 5",
    b"Transfer-Encoding: chunked",
    b"Transfer-Encoding: identity",
    b"Transfer-Encoding: gzip, chunked",
    b"Transfer-Encoding: chunked, identity",
    b"X-Other: a\nContent-Length: 5",
    b"X-Other: a\r\n Transfer-Encoding: chunked",
)
EXTENSIONS = (b";a", b";a=b", b' ; a="b\\""', b';a="\n"', b" ")
# A parser that loses its place in a body finds something that it can read.
PAYLOADS = (
    b"hello",
    b"\r\n",
    b"0\r\n\r\n",
    b"GET /smuggled HTTP/1.1\r\nHost: a.example\r\n\r\n",
    b"HTTP/1.1 299 Smuggled\r\nContent-Length: 0\r\n\r\n",
)
NOISE = (b"", b"\r\n", b"0x", *(bytes([byte]) for byte in b'\0\t\n\v\f\r "+,-015:;_f\x7f\x85\xa0'))


def request(rng: Random) -> bytes:
    line = b"%b %b %b" % (rng.choice(METHODS), rng.choice(TARGETS), _version(rng))
    return _message(rng, line, [b"Host: a.example", b"Accept-Encoding: gzip"], unframed=b"")


def response(rng: Random) -> bytes:
    """A final response, which interim ones may precede."""
    interim = b""
    while rng.random() < 0.1:
        lines = [b"HTTP/1.1 %d Wait" % rng.choice((100, 103, 199)), *_fields(rng), b""]
        interim += _join(rng, lines)
    line = b"%b %d Reason" % (_version(rng), rng.choice(STATUSES))
    fields = [b"Date: Thu, 01 Jan 1970 00:00:00 GMT", b"Content-Type: text/html"]
    return interim + _message(rng, line, fields, unframed=_payload(rng))


def split(rng: Random, data: bytes) -> list[bytes]:
    """Cut `data` anywhere: not at all, a few times, or into very small pieces."""
    offsets = range(1, len(data))
    count = min(len(offsets), rng.choice((0, 0, 1, 2, 5, 20, 100)))
    cuts = sorted(rng.sample(offsets, count))
    return [data[start:end] for start, end in zip([0, *cuts], [*cuts, None], strict=True)]


def _rarely(rng: Random, choices: tuple[bytes, ...], usual: bytes = b"") -> bytes:
    return rng.choice(choices) if rng.random() < 0.08 else usual


def _version(rng: Random) -> bytes:
    return _rarely(rng, (b"HTTP/1.0", b"HTTP/1.2"), b"HTTP/1.1")


def _fields(rng: Random) -> list[bytes]:
    count = rng.choice((0, 0, 1, 3))
    return [rng.choice(ODD_FIELDS if rng.random() < 0.15 else FIELDS) for _ in range(count)]


def _payload(rng: Random) -> bytes:
    return rng.choice(PAYLOADS) * rng.choices((1, 8, 400), (20, 5, 1))[0]


def _framing_field(rng: Random, name: bytes, value: bytes) -> bytes:
    spaces = (b"", b"  ", b"\t", b" \t ")
    line = name + b":" + _rarely(rng, spaces, b" ") + value + _rarely(rng, spaces)
    return _rarely(rng, (line.lower(), line.upper()), line)


def _message(rng: Random, line: bytes, fields: list[bytes], unframed: bytes) -> bytes:
    """`unframed` is the body if the message gets neither a length nor chunks."""
    fields = fields + _fields(rng)
    body = unframed
    match rng.randrange(5):
        case 0 | 1:
            body = _rarely(rng, (b"",), _payload(rng))
            length = _zeros(rng) + b"%d" % len(body)
            fields.append(_framing_field(rng, b"Content-Length", length))
        case 2 | 3:
            body = _chunks(rng)
            fields.append(_framing_field(rng, b"Transfer-Encoding", b"chunked"))
    rng.shuffle(fields)
    return _join(rng, [line, *fields, b""]) + body + _rarely(rng, PAYLOADS[1:])


def _zeros(rng: Random) -> bytes:
    return _rarely(rng, (b"0", b"0" * 13))


def _chunks(rng: Random) -> bytes:
    lines = []
    for _ in range(rng.randrange(4)):
        payload = _payload(rng)
        size = rng.choice((b"%x", b"%X")) % len(payload)
        lines += (_zeros(rng) + size + _rarely(rng, EXTENSIONS), payload)
    if rng.random() < 0.01:  # more than the proxy parses in one turn
        lines += rng.choice(([b"1", b"x"] * 600, [b"100;a", b"x" * 256] * 100))
    last = _zeros(rng) + b"0" + _rarely(rng, EXTENSIONS)
    return _join(rng, [*lines, last, *_fields(rng), b""])


def _join(rng: Random, lines: list[bytes]) -> bytes:
    """End each line, and damage a few, mostly where parsers tend to disagree."""
    lines = [line + b"\r\n" for line in lines]
    while rng.random() < 0.12:
        index = rng.randrange(len(lines))
        line = lines[index]
        colon = line.find(b":")
        at = rng.choice((0, colon, colon + 1, -2, -1, rng.randint(0, len(line))))
        noise = rng.choice((b"", rng.choice(NOISE), rng.choice(NOISE), rng.randbytes(1)))
        lines[index] = line[:at] + noise + line[at:][rng.randrange(2) :]
    return b"".join(lines)
