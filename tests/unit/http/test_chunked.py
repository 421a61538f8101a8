"""The chunked coding.

Any split of the bytes gives the same result as the standard library's reader.
"""

import contextlib
import http.client
import io

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gslb.errors import HttpError
from gslb.http.chunked import (
    SIZE_LINE_BYTES_MAX,
    SMALL_EXTENDED_MAX,
    STEPS_MAX,
    TRAILER_BYTES_MAX,
    TRAILER_FIELDS_MAX,
    ChunkDecoder,
    ChunkedBody,
    ObservedChunks,
)
from tests.support.inputs.random_input import RANDOMS, noise


def decoded(framed: bytes) -> bytes:
    """The payload, as http.client reads it."""

    class Socket:
        def makefile(self, *_args: object) -> io.BytesIO:
            return io.BytesIO(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n" + framed)

    response = http.client.HTTPResponse(Socket())  # type: ignore[arg-type]  # only makefile is used
    response.begin()
    return response.read()


def run(
    data: bytes, cuts: list[int], payload_only: bool = False, blame: str = "client"
) -> tuple[bytes, int, bool]:
    """Feeds `data` cut at `cuts`; returns what was forwarded, how much was used, whether it is done."""
    body = ChunkedBody(blame, payload_only)
    out = b""
    used = 0
    start = 0
    for cut in [*sorted({cut for cut in cuts if 0 < cut < len(data)}), len(data)]:
        if body.done:
            break
        pieces, consumed = body.feed(data[start:cut])
        out += b"".join(pieces)
        used += consumed
        assert body.done or consumed == cut - start
        start = cut
    return out, used, body.done


EXTENSIONS = [b"", b";a", b";a=b", b' ; a = "b;\\"c"']


@st.composite
def bodies(draw: st.DrawFn) -> tuple[bytes, bytes]:
    """A chunked body with extensions and trailers, and its payload."""
    framed = b""
    payload = b""
    for chunk in draw(st.lists(st.binary(min_size=1, max_size=40), max_size=5)):
        size = draw(st.sampled_from([b"%x", b"%X", b"00%x"])) % len(chunk)
        framed += size + draw(st.sampled_from(EXTENSIONS)) + b"\r\n"
        framed += chunk + b"\r\n"
        payload += chunk
    trailers = draw(
        st.sampled_from([b"", b"X-Sum: 1\r\n", b"X-Sum: 1\r\nContent-Length: 5\r\nHost: b\r\n"])
    )
    return framed + draw(
        st.sampled_from([b"0", b"000", b"0;x"])
    ) + b"\r\n" + trailers + b"\r\n", payload


@settings(max_examples=100)
@given(
    body=bodies(),
    rest=st.sampled_from([b"", b"GET / HTTP/1.1\r\n"]),
    cuts=st.lists(st.integers(1, 300), max_size=12),
)
def test_any_split_passes_the_same_payload(body, rest, cuts):
    framed, payload = body
    out, used, done = run(framed + rest, cuts)
    assert (used, done) == (len(framed), True)
    assert decoded(out) == payload
    assert b";" not in out.replace(payload, b"") or b";" in payload  # extensions are left out
    # which Hypothesis takes from this file
    assert b"Content-Length" not in out or b"Content-Length" in payload
    assert (b"X-Sum: 1\r\n" in framed) == out.endswith(b"X-Sum: 1\r\n\r\n")
    bare, used, done = run(framed + rest, cuts, payload_only=True)
    assert (bare, used, done) == (payload, len(framed), True)


@given(body=bodies())
def test_byte_by_byte(body):
    framed, payload = body
    out, used, done = run(framed, list(range(len(framed))))
    assert (decoded(out), used, done) == (payload, len(framed), True)


def test_what_came_is_forwarded_without_a_copy():
    data = b"5\r\nhello\r\n6\r\n world\r\n"
    pieces, _ = ChunkedBody("client").feed(data)
    assert len(pieces) == 1
    assert pieces[0].obj is data


def test_a_chunk_end_is_not_held_back():
    """A reader of events must see the whole chunk before the next one is there."""
    body = ChunkedBody("server")
    assert b"".join(body.feed(b"5\r\nhello\r\n")[0]) == b"5\r\nhello\r\n"


@pytest.mark.parametrize("size", [*range(1, 20), 127, 128, 254, 255, 256, 257, 4096])
@pytest.mark.parametrize("line", [b"%x\r\n", b"%X\r\n", b"00%x\r\n"])
def test_chunks_of_all_sizes(size, line):
    chunk = line % size + b"\r" * size + b"\r\n"
    assert run(chunk * 3 + b"0\r\n\r\n", []) == (chunk * 3 + b"0\r\n\r\n", 3 * len(chunk) + 5, True)
    for malformed in (chunk[:-3] + chunk[-2:], chunk[:-2] + b"\r\r\n"):
        with pytest.raises(HttpError):
            run(chunk + malformed + chunk, [])


@pytest.mark.parametrize("payload_only", [False, True])
@pytest.mark.parametrize(
    "chunk", [b"1\r\nX\r\n", b"1;a\r\nX\r\n", b"100\r\n" + b"X" * 256 + b"\r\n"]
)
def test_one_call_does_little_work_for_many_chunks(chunk, payload_only):
    """The caller comes again with the rest, after other connections had their turn."""
    body = ChunkedBody("server", payload_only)
    data = chunk * 5_000 + b"0\r\n\r\n"
    out = b""
    calls = 0
    while data:
        pieces, consumed = body.feed(data)
        assert consumed > 0
        assert len(pieces) <= 2 * STEPS_MAX + 1
        out = out + b"".join(pieces)
        data = data[consumed:]
        calls = calls + 1
    assert body.done
    size = chunk.count(b"X")
    assert (out if payload_only else decoded(out)) == b"X" * size * 5_000
    assert calls == 1 if chunk[1:2] == b"\r" and not payload_only else calls >= 5_000 // STEPS_MAX


@pytest.mark.parametrize("blame", ["client", "server"])
def test_a_client_has_no_use_for_many_small_chunks_with_extensions(blame):
    body = ChunkedBody(blame)
    body.feed(b"1;a\r\nX\r\n" * SMALL_EXTENDED_MAX + b"100;a\r\n" + bytes(256) + b"\r\n")
    with pytest.raises(HttpError) if blame == "client" else contextlib.nullcontext():
        body.feed(b"1;a\r\nX\r\n")


BAD = [
    b"\r\n",
    b"g\r\n",
    b"0x5\r\n",
    b"+5\r\n",
    b" 5\r\n",
    b"5\rx",
    b"1234567890abcdef\r\n",
    b"5;a=\x00\r\n",
    b"5;a\rb\r\n",
    b"5\r\nhelloX",
    b"5\r\nhello\rX",
    b"-0\r\n",
    b"5,\r\n",
    b"5 5\r\n",
    b"5\tx;a\r\n",
    b"5;a=" + b"b" * SIZE_LINE_BYTES_MAX + b"\r\n",
    b"5;a=" + b"b" * (SIZE_LINE_BYTES_MAX + 1),
    b"0\r\na: " + b"b" * TRAILER_BYTES_MAX + b"\r\n\r\n",
    b"0\r\na: " + b"b" * (TRAILER_BYTES_MAX + 1),
]
# What only servers may send, since other balancers deliver it. It goes out clean.
ODD = [
    b"5 \r\nhello\r\n0\r\n\r\n",
    b"5\nhello\r\n0\r\n\r\n",
    b"5;\r\nhello\r\n0\r\n\r\n",
    b"5;=\r\nhello\r\n0\r\n\r\n",
    b'5;a="\nhello\n0;"\n\n',
    b"5\r\nhello\n0\r\n\r\n",
    b"5\r\nhello\r\n0\n\r\n",
    b"5\r\nhello\r\n0\r\n\n",
    b"5\r\nhello\r\n0\r\nnonsense\r\n\r\n",
    b"5\r\nhello\r\n0\r\n a: b\r\n\r\n",
    b"5\r\nhello\r\n0\r\na : b\r\n\r\n",
    b"5\r\nhello\r\n0\r\na: b\nc: d\r\n\r\n",
    b"5\r\nhello\r\n0\r\na: \rb\r\n\r\n",
    b"5\r\nhello\r\n0\r\n" + b"a:\r\n" * (TRAILER_FIELDS_MAX + 1) + b"\r\n",
]


@pytest.mark.parametrize(
    ("data", "blame"), [(data, "server") for data in BAD] + [(data, "client") for data in BAD + ODD]
)
@pytest.mark.parametrize("before", [b"", b"3\r\nabc\r\n"])
def test_malformed_chunk_is_400_from_client_and_502_from_server(data, before, blame):
    whole = before + data
    for cuts in ([], [at for at in range(len(whole)) if not 40 < at < len(whole) - 40]):
        body = ChunkedBody(blame)
        with pytest.raises(HttpError) as caught:  # noqa: PT012 - which of the pieces raises is not the point
            for start, end in zip([0, *cuts], [*cuts, len(whole)], strict=True):
                if start < end:
                    body.feed(whole[start:end])
        assert (caught.value.status, caught.value.reason) == (
            {"client": 400, "server": 502}[blame],
            "bad_chunk",
        )
        assert caught.value.blame == blame


@pytest.mark.parametrize("data", ODD)
@pytest.mark.parametrize("before", [b"", b"3\r\nabc\r\n"])
def test_tolerated_nonstandard_server_chunks_are_normalized(data, before):
    framed = before + data
    positions = [at for at in range(len(framed)) if not 40 < at < len(framed) - 40]
    for cuts in ([], *([cut] for cut in positions), positions):
        out, used, done = run(framed + b"rest", cuts, blame="server")
        assert (out, used, done) == (before + b"5\r\nhello\r\n0\r\n\r\n", len(framed), True)
        assert run(framed, cuts, payload_only=True, blame="server")[0] == before[3:6] + b"hello"


@pytest.mark.parametrize("blame", ["client", "server"])
@pytest.mark.parametrize(
    "trailers",
    [b"a: " + b"b" * (65_536 - 7) + b"\r\n", b"a: b\r\n" * TRAILER_FIELDS_MAX],
    ids=["64 KiB", "many fields"],
)
def test_large_trailers_pass(trailers, blame):
    framed = b"0\r\n" + trailers + b"\r\n"
    for cuts in ([], list(range(0, len(framed), 1_000)), [len(framed) - 2, len(framed) - 1]):
        assert run(framed + b"rest", cuts, blame=blame) == (framed, len(framed), True)


@pytest.mark.parametrize(
    ("name", "passes"),
    [
        *(
            (name, True)
            for name in (
                b"Retry-After",
                b"grpc-status",
                b"X-Request-Id",
                b"Date",
                b"Expires",
                b"Location",
                b"Warning",
                b"Age",
                b"Cache-Control",
                b"Proxy-Status",
                b"Server-Timing",
                b"Content-Digest",
            )
        ),
        *(
            (name, False)
            for name in (
                b"Content-Length",
                b"transfer_encoding",
                b"Connection",
                b"Host",
                b"X-Forwarded-For",
                b"X-Gslb-Hop",
                b"Authorization",
                b"Proxy-Authorization",
                b"Cookie",
                b"Set-Cookie",
            )
        ),
    ],
)
def test_only_trailers_that_frame_route_or_authenticate_are_removed(name, passes):
    framed = b"0\r\n%b: 1\r\n\r\n" % name
    assert run(framed, [])[0] == (framed if passes else b"0\r\n\r\n")


@given(RANDOMS)
def test_nothing_but_http_error_comes_out(rng):
    for _ in range(40):
        with contextlib.suppress(HttpError):
            run(b"5\r\nhello\r\n" + noise(rng, 60), rng.sample(range(60), rng.randint(0, 4)))


PAYLOADS = st.sampled_from([b"x", b"\r\n", b"1\r\nx\r\n"]).flatmap(
    lambda unit: st.integers(1, 300).map(lambda count: unit * count)
)
SIZE_LINES = st.sampled_from([b"%x\r\n", b"00%X\r\n", b"%x;a=b\r\n"])


@given(
    st.lists(st.tuples(SIZE_LINES, PAYLOADS), max_size=12),
    st.integers(1, 2000),
    st.sampled_from([b"", b"A: 5\r\n"]),
)
@settings(max_examples=60)
def test_decoding_can_stop_after_any_part(chunks, read_bytes, trailers):
    framed = b"".join(line % len(payload) + payload + b"\r\n" for line, payload in chunks)
    framed += b"0\r\n%b\r\n" % trailers
    expected = b"".join(payload for _, payload in chunks)
    parts = []
    body = ObservedChunks(ChunkedBody("client"), parts.append)
    offset = 0
    while not body.done:
        offset += body.feed(framed[offset : offset + read_bytes])[1]

    decoder = ChunkDecoder()
    payload = b""
    while parts:
        assert decoder.needs_chunks
        payload += b"".join(decoder.feed(parts.pop(0)))
        if len(parts) < 50:
            before, after = decoder.framing()
            reframed = b"".join((before, payload, after, *parts))
            assert decoded(reframed) == expected
            assert reframed.endswith(b"0\r\n%b\r\n" % trailers)
    assert (payload, decoder.size_bytes) == (expected, len(expected))
    assert decoder.needs_chunks == bool(trailers)


def test_an_empty_body_has_no_payload_that_a_compressor_would_flush():
    assert ChunkedBody("server", payload_only=True).feed(b"0\r\n\r\n") == ([], 5)


EQUAL_CHUNKS = (b"100\r\n" + b"100\r\n".ljust(256, b"x") + b"\r\n") * 4  # with a decoy in each


@pytest.mark.parametrize("offset", [*range(2 * 263 - 2, 2 * 263 + 5), 3 * 263 - 2, 4 * 263 - 1])
def test_each_byte_between_equal_chunks_is_checked(offset):
    data = EQUAL_CHUNKS[:offset] + b"?" + EQUAL_CHUNKS[offset + 1 :] + b"0\r\n\r\n"
    with pytest.raises(HttpError):
        ChunkedBody("client").feed(data)


def test_equal_chunks_are_decoded_wherever_a_read_ends():
    data = EQUAL_CHUNKS + b"101\r\n" + b"y" * 257 + b"\r\n0\r\n\r\n"
    expected = b"100\r\n".ljust(256, b"x") * 4 + b"y" * 257
    for cut in range(len(data)):
        body, decoder = ChunkedBody("client"), ChunkDecoder()
        parts = [b"".join(body.feed(part)[0]) for part in (data[:cut], data[cut:])]
        payload = b"".join(piece for part in parts for piece in decoder.feed(part))
        assert (payload, decoder.size_bytes, body.done) == (expected, len(expected), True)
        assert not decoder.needs_chunks
