"""Compresses responses with gzip or zstd (content codings, RFC 9110 §8.4).

A route with `compression` has a Compression. It compresses a response if the client accepts a
coding, the rule lists the content type, the body is not known to be small, and nothing forbids it:
another coding, no-transform, a range, or a digest of the body. Data is flushed as it arrives, so
event streams are not delayed.
"""

import re
import zlib
from collections.abc import Sequence
from compression import zstd
from dataclasses import dataclass
from typing import Any, Protocol

from gslb.http.request import Request
from gslb.http.request_head import CHUNKED
from gslb.http.response_head import UNTIL_CLOSE, ResponseHead
from gslb.model import CompressionRule

_forbids_compression = re.compile(
    rb"\n(?:content-encoding|content-range|content-md5|(?:content-|repr-)?digest):"
    rb"|\ncache-control:[^\r\n]*no-transform",
    re.IGNORECASE,
).search
_find_content_type = re.compile(
    rb"\ncontent-type:[ \t]*([a-z0-9.+-]+/[a-z0-9.+-]+)", re.IGNORECASE
).search
_STRONG_TAG = re.compile(rb'(\netag:[ \t]*)"', re.IGNORECASE)
_STRONG_TAG_VALUE = re.compile(rb'\netag:[ \t]*("[^"\r]*")', re.IGNORECASE).search
_UNCODED_ONLY = re.compile(rb"\n(?:accept-ranges|content-length):[^\n]*", re.IGNORECASE)
_varies_by_encoding = re.compile(rb"\nvary:[^\r\n]*(?:\*|accept-encoding)", re.IGNORECASE).search
# An entry of Accept-Encoding that is about one of CODINGS, after its comma: its name and weight.
_find_codings = re.compile(
    rb",[ \t]*+(zstd|gzip|\*)(?:[ \t]*+;[ \t]*+q=([01](?:\.[0-9]{0,3})?))?[ \t]*+(?![^,])"
).findall
CODINGS_LISTED_MAX = 64  # further entries of Accept-Encoding are ignored
# The statuses whose bodies are complete representations.
_COMPRESSIBLE_STATUSES = frozenset({200, 201, 400, 401, 403, 404, 422, 500, 503})
CODINGS = ("zstd", "gzip")
ZSTD_WINDOW_LOG = 20  # 1 MiB of memory for each stream; RFC 9659 allows 8

# The zstd context of the last finished response, by level. Allocating and clearing a new one takes
# many times as long as compressing a small body. Each frame is independent of the previous one.
_spare_contexts: dict[int, zstd.ZstdCompressor] = {}


class _Compressor(Protocol):
    """What the streams of zlib and zstd have in common."""

    def compress(self, data: bytes | memoryview, /) -> bytes: ...
    def flush(self, mode: Any = ..., /) -> bytes: ...


class Coder:
    """Compresses the body of one response as it arrives.

    Call `feed` for each part of the body, and `finish` at its end.

    Args:
        name: The content coding, "gzip" or "zstd".
        level: The compression level.
        length: The exact length of the body in bytes, CHUNKED or UNTIL_CLOSE. With a length, zstd
            needs only as much memory as that body can use.
    """

    __slots__ = ("_flush_mode", "_left", "_level", "_stream")

    def __init__(self, name: str, level: int, length: int = CHUNKED) -> None:
        self._level = level
        self._left = length
        self._stream: _Compressor | None
        if name == "gzip":
            self._stream = zlib.compressobj(level, wbits=31)
            self._flush_mode = zlib.Z_SYNC_FLUSH
            return
        context = _spare_contexts.pop(level, None) or zstd.ZstdCompressor(
            options={
                zstd.CompressionParameter.compression_level: level,
                zstd.CompressionParameter.window_log: ZSTD_WINDOW_LOG,
            }
        )
        context.set_pledged_input_size(length if length >= 0 else None)
        self._stream = context
        self._flush_mode = context.FLUSH_BLOCK

    def feed(self, pieces: Sequence[bytes | memoryview]) -> bytes:
        """Compress these pieces and flush. Returns b"" if there are none."""
        stream = self._stream
        if stream is None or not pieces:
            return b""
        compressed = b"".join(map(stream.compress, pieces))
        self._left -= sum(map(len, pieces))  # it never reaches 0 if the length is unknown
        return compressed + (stream.flush(self._flush_mode) if self._left else self.finish())

    def finish(self) -> bytes:
        """End the compressed stream, unless `feed` has, and return its last bytes."""
        if self._stream is None:
            return b""
        rest = self._stream.flush()
        if isinstance(self._stream, zstd.ZstdCompressor):
            _spare_contexts[self._level] = self._stream
        self._stream = None
        return rest


@dataclass(frozen=True, slots=True)
class Compression:
    """Decides whether and how the responses of one route are compressed."""

    rule: CompressionRule

    def accepted(self, request: Request) -> str:
        """Return the coding that the client prefers (RFC 9110 §12.5.3), or "" for none.

        In a tie, the first of CODINGS wins.
        """
        field = request.header(b"accept-encoding")
        if not field:
            return ""
        entries = b",".join([b"", *field.split(b",", CODINGS_LISTED_MAX)[:CODINGS_LISTED_MAX]])
        weights = dict(reversed(_find_codings(entries.lower())))  # the first entry counts
        best = ""
        best_weight = 0.0
        for name in CODINGS:
            listed = weights.get(name.encode(), weights.get(b"*", b"0"))
            weight = min(float(listed), 1.0) if listed else 1.0
            if weight > best_weight:
                best = name
                best_weight = weight
        return best

    def applies(self, head: bytes, parsed: ResponseHead, length: int) -> bool:
        """Whether to compress a response. `length` is in bytes, CHUNKED or UNTIL_CLOSE."""
        if parsed.status not in _COMPRESSIBLE_STATUSES or (
            length < self.rule.min_bytes and length not in (CHUNKED, UNTIL_CLOSE)
        ):
            return False
        content_type = _find_content_type(head)
        return (
            content_type is not None
            and self._is_compressible(content_type[1].lower().decode("ascii"))
            and not _forbids_compression(head)
        )

    def _is_compressible(self, content_type: str) -> bool:
        return (
            content_type in self.rule.types
            or f"{content_type.partition('/')[0]}/*" in self.rule.types
        )

    def coder(self, name: str, length: int = CHUNKED) -> Coder:
        return Coder(name, self.rule.level, length)


def coded_head(head: bytes, coding: str) -> bytes:
    """Adjust the head of a compressible response. `coding` is "" if it isn't compressed.

    It gets Vary in both cases, because caches must keep the two variants apart.
    """
    if not _varies_by_encoding(head):
        head = head[:-2] + b"Vary: Accept-Encoding\r\n\r\n"
    if not coding:
        return head
    head = _UNCODED_ONLY.sub(b"", _STRONG_TAG.sub(rb'\1W/"', head))
    return head[:-2] + b"Content-Encoding: " + coding.encode() + b"\r\n\r\n"


def not_modified_head(head: bytes, coding: str, client_tags: bytes) -> bytes:
    """Give a 304 the Vary and the ETag that the 200 would have (RFC 9110 §15.4.5).

    A 304 has no content type, so it doesn't show whether the response would be compressed. But if a
    client accepts a coding and still has the strong ETag, the type is one that isn't compressed.

    Args:
        head: The server's head.
        coding: The coding that the client accepts, or "".
        client_tags: The If-None-Match of the request.
    """
    tag = _STRONG_TAG_VALUE(head)
    if coding and tag and tag[1] in client_tags and b"W/" + tag[1] not in client_tags:
        return head
    head = coded_head(head, "")
    return _STRONG_TAG.sub(rb'\1W/"', head) if coding else head
