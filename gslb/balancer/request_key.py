"""The part of a request that a hash, a sticky session or a rate limit uses as its key.

The configuration writes it as `client_ip`, `host`, `path`, `header:NAME`, `cookie:NAME` or
`query:NAME`.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from gslb.http.request import Request
from gslb.model.types import TOKEN

KINDS = ("client_ip", "host", "path", "header:NAME", "cookie:NAME", "query:NAME")


@dataclass(frozen=True, slots=True)
class RequestKey:
    """One kind of key. `name` is that of the header, cookie or query parameter."""

    kind: str
    name: bytes = b""

    def of(self, request: Request) -> bytes | None:
        """Return the key of a request, or None if it is missing or empty."""
        match self.kind:
            case "client_ip":
                return request.address
            case "host":
                return request.sent_host.encode("ascii", "replace")
            case "path":
                return request.path
            case "header":
                return request.header(self.name) or None
            case "cookie":
                return request.cookie(self.name) or None
        return request.query(self.name) or None


def parse_key(text: str, known_kinds: Iterable[str] = KINDS) -> RequestKey:
    """Parse a key of the configuration.

    Args:
        text: The key, such as `cookie:session`.
        known_kinds: The kinds that the error message lists.

    Raises:
        ValueError: The key is invalid. The message is meant for the user.
    """
    kind, colon, name = text.partition(":")
    form = kind + (":NAME" if colon else "")
    if form not in KINDS:
        raise ValueError(f"{text!r} is not a key; known: {', '.join(known_kinds)}")
    if colon and TOKEN(name) is None:
        raise ValueError(f"{name!r} in {text!r} is not a name: write letters, digits and hyphens")
    return RequestKey(kind, name.lower().encode() if kind == "header" else name.encode())
