"""The parts of a request that rules can match: host, path, query, fields, client.

Nothing is parsed in advance: each method searches the bytes of the head when it is called. Routes,
hash keys, sessions and limits use it.
"""

import re
from functools import lru_cache

NAMES_MAX = 1024  # cached expressions; the names come from the configuration

# This matches a Cookie line from the line feed before it. The group is its value.
COOKIE_LINE = re.compile(rb"\n(?i:cookie):([^\r]*+)")


@lru_cache(NAMES_MAX)
def _field(name: bytes) -> re.Pattern[bytes]:
    """Return a pattern for a field's lines in a valid head. Values may have trailing blanks."""
    # Each line ends with CRLF, and `[^\r]` is three times as fast as a class of two characters.
    return re.compile(rb"\n(?i:%b):[ \t]*+([^\r]*+)" % re.escape(name))


@lru_cache(NAMES_MAX)
def _cookie(name: bytes) -> re.Pattern[bytes]:
    """Return a pattern for a cookie after a semicolon. The group is its value, without blanks."""
    return re.compile(rb";[ \t]*+" + re.escape(name) + rb"[ \t]*+=[ \t]*+([^;]*[^; \t]|)")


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
        host: What rules match: `sent_host`, or the service's name if that is a customer's domain.
        sent_host: The authority in lower case, with its port if it has one.
        target: The target in origin-form, or `*`.
        head: The whole head, including the request line and the empty line at its end.
        address: The client's address as canonical text; behind trusted proxies, the one that they
            report.
        listener: The name of the listener that got it, if that has one.
    """

    __slots__ = ("address", "head", "host", "listener", "method", "sent_host", "target")

    def __init__(
        self,
        method: bytes,
        host: str,
        target: bytes,
        head: bytes,
        address: bytes,
        listener: str = "",
        sent_host: str = "",
    ) -> None:
        self.method = method
        self.host = host
        self.sent_host = sent_host or host
        self.target = target
        self.head = head
        self.address = address
        self.listener = listener

    @property
    def path(self) -> bytes:
        """The target without its query."""
        return self.target.partition(b"?")[0]

    def verified_address(self) -> bytes:
        """Return the address for access rules. It is empty or 0.0.0.0 if the client is unknown."""
        return self.address

    def verified_user(self) -> bytes:
        """Return the name of the user whose password has been accepted, or b""."""
        return b""

    def query(self, name: bytes) -> bytes | None:
        """Return the first value of a query parameter, not decoded, or None."""
        query = b"&" + self.target.partition(b"?")[2]
        _, found, rest = query.partition(b"&%b=" % name)
        return rest.partition(b"&")[0] if found else None

    def headers(self, name: bytes) -> list[bytes]:
        """Return the value of each line of a field."""
        return [value.rstrip(b" \t") for value in _field(name).findall(self.head)]

    def header(self, name: bytes) -> bytes | None:
        """Return the value of a field, with several lines joined (RFC 9110 §5.3), or None."""
        values: list[bytes] = _field(name).findall(self.head)
        if len(values) == 1:
            return values[0].rstrip(b" \t")
        return b", ".join([value.rstrip(b" \t") for value in values]) if values else None

    def cookies(self, name: bytes) -> list[bytes]:
        """Return the value of each cookie with this name (RFC 6265 §4.2).

        There may be several, because a browser also sends the cookie of a parent domain.
        """
        return _cookie(name).findall(b";" + b";".join(COOKIE_LINE.findall(self.head)))

    def cookie(self, name: bytes) -> bytes | None:
        """Return the value of the first cookie with this name, or None."""
        return next(iter(self.cookies(name)), None)
