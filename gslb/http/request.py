"""The parts of a request that rules can match: host, path, query, fields, client.

Nothing is parsed in advance: each method searches the bytes of the head when it is called. Routes,
hash keys, sessions and limits use it; a request without such rules needs no Request.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import lru_cache

NAMES_MAX = 1024  # cached expressions; the names come from the configuration
COOKIE_BYTES = len(b"Cookie:")


@lru_cache(NAMES_MAX)
def _field(name: bytes) -> re.Pattern[bytes]:
    """Return a pattern for a field's lines in a valid head. Values may have trailing blanks."""
    return re.compile(rb"\n" + re.escape(name) + rb":[ \t]*+([^\r\n]*+)", re.IGNORECASE)


def cookie_lines(message: bytes, name: bytes, head_end: int) -> Iterator[tuple[int, int]]:
    """Yield the start and the end, without CRLF, of each Cookie line that contains `name`.

    The head must be valid. A case-insensitive pattern would take ten times as long, because it
    looks at each byte of the head.
    """
    index = message.find(name, 0, head_end)
    while index >= 0:
        start = message.rfind(b"\n", 0, index) + 1
        end = message.find(b"\r", index)
        if message[start : start + COOKIE_BYTES].lower() == b"cookie:":
            yield start, end
        index = message.find(name, end, head_end)


def _values_of(name: bytes, pairs: bytes, separator: bytes) -> Iterator[bytes]:
    """Yield the value of each `name=value` in a list with this separator."""
    wanted = name + b"="
    index = pairs.find(wanted)
    while index >= 0:
        before = index - 1
        while before >= 0 and pairs[before] in b" \t":
            before -= 1
        start = index + len(wanted)
        if before < 0 or pairs[before : before + 1] == separator:
            end = pairs.find(separator, start)
            yield pairs[start : end if end >= 0 else len(pairs)]
        index = pairs.find(wanted, start)


def host_name(authority: str) -> str:
    """Strip the port, which may be empty (RFC 3986 §3.2.3), and the final dot of an authority.

    For example, `[::1]:80` becomes `[::1]`.
    """
    name, colon, port = authority.rpartition(":")
    if colon and (port.isdigit() or not port) and not name.endswith(":"):
        return name.rstrip(".")
    return authority.rstrip(".")


class Request:
    """A valid request, as rules see it.

    Attributes:
        method: The method, in upper case.
        host: The authority in lower case, with its port if it has one.
        target: The target in origin-form, or `*`.
        head: The whole head, including the request line and the empty line at its end.
        address: The client's address as canonical text; behind trusted proxies, the one that they
            report.
        listener: The name of the listener that got it, if that has one.
    """

    __slots__ = ("address", "head", "host", "listener", "method", "target")

    def __init__(
        self,
        method: bytes,
        host: str,
        target: bytes,
        head: bytes,
        address: bytes,
        listener: str = "",
    ) -> None:
        self.method = method
        self.host = host
        self.target = target
        self.head = head
        self.address = address
        self.listener = listener

    @property
    def path(self) -> bytes:
        """The target without its query."""
        return self.target.partition(b"?")[0]

    def query(self, name: bytes) -> bytes | None:
        """Return the first value of a query parameter, not decoded, or None."""
        return next(_values_of(name, self.target.partition(b"?")[2], b"&"), None)

    def header(self, name: bytes) -> bytes | None:
        """Return the value of a field, with several lines joined (RFC 9110 §5.3), or None."""
        values = _field(name).findall(self.head)
        return b", ".join([value.rstrip(b" \t") for value in values]) if values else None

    def cookies(self, name: bytes) -> Iterator[bytes]:
        """Yield the value of each cookie with this name (RFC 6265 §4.2).

        There may be several, because a browser also sends the cookie of a parent domain.
        """
        for start, end in cookie_lines(self.head, name, len(self.head)):
            for value in _values_of(name, self.head[start + COOKIE_BYTES : end], b";"):
                yield value.strip(b" \t")

    def cookie(self, name: bytes) -> bytes | None:
        """Return the value of the first cookie with this name, or None."""
        return next(self.cookies(name), None)
