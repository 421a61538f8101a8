"""For whom and of what responses are compressed; the streams, by independent decoders."""

import gzip
import random
import zlib
from compression import zstd

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.http.compression import Compression, coded_head
from gslb.http.request import Request
from gslb.http.request_head import CHUNKED
from gslb.http.response_head import UNTIL_CLOSE, parse_response
from gslb.model import CompressionRule

RULE = CompressionRule(types=frozenset({"text/*", "application/json"}))


def accepted(field):
    line = b"" if field is None else b"Accept-Encoding: " + field + b"\r\n"
    request = Request(
        b"GET", "a", b"/", b"GET / HTTP/1.1\r\nHost: a\r\n" + line + b"\r\n", b"192.0.2.1"
    )
    return Compression(CompressionRule()).accepted(request)


@pytest.mark.parametrize(
    ("field", "coding"),
    [
        (None, ""),
        (b"", ""),
        (b"identity", ""),
        (b"br", ""),
        (b"gzip", "gzip"),
        (b"GZIP", "gzip"),
        (b"gzip, deflate, br, zstd", "zstd"),
        (b"gzip;q=1.0, zstd;q=0.5", "gzip"),
        (b"zstd;q=0, gzip", "gzip"),
        (b"*", "zstd"),
        (b"*;q=0.1, gzip", "gzip"),
        (b"gzip;q=0", ""),
        (b"gzip; q=0.000", ""),
        (b"*, zstd;q=0", "gzip"),
        (b"gzip;q=2", ""),
        (b"gzip;q=x", ""),
        (b"x-gzip", ""),
        (b"gzip ; q=0.3 , zstd ;q=0.2", "gzip"),
        (b",,gzip,,", "gzip"),
        (b"gzip;q=0, gzip", ""),
        (b"gzip;Q=1.5, zstd", "zstd"),
        (b"gzipped, zstd x", ""),
    ],
)
def test_accept_encoding_negotiation_follows_rfc_9110(field, coding):
    assert accepted(field) == coding


def test_a_long_field_is_read_so_far_only():
    assert accepted(b"br, " * 100 + b"gzip") == ""


def applies(head, length=5000, rule=RULE):
    whole = b"HTTP/1.1 200 OK\r\nContent-Length: 5000\r\n" + head + b"\r\n"
    return Compression(rule).applies(whole, parse_response(whole), length)


@pytest.mark.parametrize(
    ("head", "length", "expected"),
    [
        (b"Content-Type: text/html; charset=utf-8\r\n", 5000, True),
        (b"content-type:application/json\r\n", CHUNKED, True),
        (b"Content-Type: TEXT/CSS\r\n", UNTIL_CLOSE, True),
        (b"Content-Type: text/html\r\n", 1023, False),
        (b"Content-Type: image/png\r\n", 5000, False),
        (b"Content-Type: application/jsonx\r\n", 5000, False),
        (b"", 5000, False),
        (b"X: 1\r\nContent-Type: text/html\r\nContent-Encoding: br\r\n", 5000, False),
        (b"Content-Type: text/html\r\nCache-Control: max-age=1, no-transform\r\n", 5000, False),
        (b"Content-Type: text/html\r\nContent-Digest: sha-256=:x:\r\n", 5000, False),
        (b"Content-Type: text/html\r\nContent-Range: bytes 0-1/2\r\n", 5000, False),
    ],
)
def test_what_is_compressed(head, length, expected):
    assert applies(head, length) is expected


@pytest.mark.parametrize(
    ("status", "expected"), [(200, True), (404, True), (206, False), (304, False), (302, False)]
)
def test_only_whole_representations(status, expected):
    head = b"HTTP/1.1 %d X\r\nContent-Length: 5000\r\nContent-Type: text/html\r\n\r\n" % status
    assert Compression(RULE).applies(head, parse_response(head), 5000) is expected


def test_compressed_response_has_content_encoding_vary_and_weak_etag():
    head = b'HTTP/1.1 200 OK\r\nETag: "x"\r\nAccept-Ranges: bytes\r\nVary: Cookie\r\n\r\n'
    coded = coded_head(head, "gzip")
    assert coded == (
        b'HTTP/1.1 200 OK\r\nETag: W/"x"\r\nVary: Cookie\r\nVary: Accept-Encoding\r\nContent-Encoding: gzip\r\n\r\n'
    )
    assert coded_head(head, "") == head[:-2] + b"Vary: Accept-Encoding\r\n\r\n"
    varied = b'HTTP/1.1 200 OK\r\nVary: Cookie, Accept-Encoding\r\nETag: W/"x"\r\n\r\n'
    assert coded_head(varied, "") == varied
    assert coded_head(varied, "gzip").count(b"W/") == 1


def decoder(name):
    """Of an independent kind: bytes in, all that can be known of the text out."""
    if name == "gzip":
        return zlib.decompressobj(wbits=31).decompress
    return zstd.ZstdDecompressor().decompress


@pytest.mark.parametrize("name", ["gzip", "zstd"])
@given(
    parts=st.lists(st.lists(st.binary(max_size=300), max_size=3), max_size=6),
    level=st.integers(1, 9),
    has_length=st.booleans(),
)
def test_compressor_flushes_after_every_feed(name, parts, level, has_length):
    length = sum(len(piece) for pieces in parts for piece in pieces) if has_length else 0
    coder = Compression(CompressionRule(level=level)).coder(name, length or UNTIL_CLOSE)
    decode = decoder(name)
    whole = b""
    for pieces in parts:
        coded = coder.feed([memoryview(piece) for piece in pieces])
        text = decode(coded) if coded else b""
        assert text == b"".join(pieces)
        whole += coded
    whole += coder.finish()
    text = b"".join(piece for pieces in parts for piece in pieces)
    assert (gzip.decompress(whole) if name == "gzip" else decoder(name)(whole)) == text


def test_a_compressed_body_shrinks():
    for name in ("gzip", "zstd"):
        coder = Compression(RULE).coder(name)
        assert len(coder.feed([b"hello world " * 1000]) + coder.finish()) < 200


def test_responses_that_overlap_or_are_abandoned_do_not_affect_each_other():
    compression = Compression(RULE)
    text = random.Random(1).randbytes(3000)

    def whole():
        coder = compression.coder("zstd", len(text))
        return coder.feed([text]) + coder.finish()

    first = whole()
    stream = compression.coder("zstd")
    begun = stream.feed([text])
    assert whole() == first
    compression.coder("zstd", 5000).feed([text])  # its client leaves
    assert whole() == first
    assert decoder("zstd")(begun + stream.feed([b"end"]) + stream.finish()) == text + b"end"
    assert whole() == first
    assert decoder("zstd")(first) == text


@pytest.mark.parametrize("length", [20 << 20, CHUNKED])
def test_zstd_stays_within_the_window_that_browsers_accept(length):
    frame = Compression(CompressionRule(level=9)).coder("zstd", length).feed([b"text"])
    exponent, mantissa = divmod(frame[5], 8)  # the Window_Descriptor (RFC 8878 §3.1.1.1.2)
    assert (1 << (10 + exponent), mantissa) == (1 << 20, 0)
