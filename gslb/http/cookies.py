"""Session cookies in HTTP heads: strips and sets ours, and reads those of servers."""

import contextlib
import re
from datetime import UTC, datetime
from functools import lru_cache
from typing import Literal

from gslb.http.request import COOKIE_LINE
from gslb.model import Sticky

NAMES_MAX = 256
_SEMICOLON = ord(";")
_NAME_BYTES = len("\nCookie:")
_begins_cookie_line = re.compile(rb"\n(?i:cookie): [^;\s]").match
_SET_COOKIE = re.compile(rb"\n(?i:set-cookie):([^\r\n]*+)")
_EXPIRED = re.compile(rb"max-age=(?:0|-[0-9]++)|expires=thu,01-?jan-?1970.*+")  # without spaces
_CACHING_FIELD = re.compile(
    rb"\n(?i:((?:cdn-)?cache-control|surrogate-control|expires)):([^\r\n]*+)"
)
_CACHE_CONTROL_LINE = re.compile(
    rb"\n(?i:[a-z-]*?cache-control|surrogate-control|x-accel-expires):[^\n]*+"
)
_DIRECTIVE = re.compile(rb'(?:[^,"\s]|"[^"]*+"?)+')
_FOR_SHARED_CACHES = b"public", b"private", b"s-maxage"


@lru_cache(NAMES_MAX)
def _set(name: bytes) -> re.Pattern[bytes]:
    """Return a pattern that captures the value with which a response sets this cookie."""
    return re.compile(rb"\n(?i:set-cookie):[ \t]*" + re.escape(name) + rb"=([^;\r\n]*)")


@lru_cache(NAMES_MAX)
def _pair(name: bytes) -> re.Pattern[bytes]:
    """Return a pattern for this cookie of a request, with the semicolon before it."""
    return re.compile(rb";[ \t]*+" + re.escape(name) + rb"[ \t]*+(?:=[^;]*+|(?![^;]))")


def without_cookie(message: bytes, name: bytes) -> bytes:
    """Remove the cookie `name` from a request, and its Cookie line if that becomes empty."""
    pieces: list[bytes] = []
    copied_to = 0
    for line in COOKIE_LINE.finditer(message, 0, message.find(b"\r\n\r\n")):
        others, removed = _pair(name).subn(b"", b";" + line[1])
        if removed:
            pieces.append(message[copied_to : line.start() - 1])
            if others.strip(b"; \t"):
                pieces.append(b"\r\nCookie:" + others[1:])
            copied_to = line.end()
    pieces.append(message[copied_to:])
    return b"".join(pieces)


@lru_cache(NAMES_MAX)
def _mention(name: bytes) -> re.Pattern[bytes]:
    """Return a pattern for all that may be this cookie. The group is a value as browsers send it."""
    # It begins with the name, because the engine skips quickly to a literal prefix.
    return re.compile(
        rb"%b(?<=[;: \t]%b)(?:=([\w-]++)(?=\r|; [^;\s])|(?![^=;\s]))"
        % (re.escape(name), re.escape(name))
    )


def take_cookie(message: bytes, name: bytes) -> tuple[bytes, bytes] | None:
    """Return the value of our cookie and the result of `without_cookie`, but parse no other cookie.

    Returns None unless the request has this cookie exactly once, and in the form of RFC 6265 §4.2.
    """
    search = _mention(name).search
    head_end = message.find(b"\r\n\r\n") + 1
    found = search(message, 0, head_end)
    if found is None:
        return None
    start, end = found.span()
    line = message.rfind(b"\n", 0, start)
    if not (found[1] and _begins_cookie_line(message, line)) or search(message, end, head_end):
        return None

    pairs = line + _NAME_BYTES
    if message[start - 2 : start] == b"; ":
        parts = message[:line], message[pairs : start - 2] + message[end:]
    elif start != pairs + 1:
        return None
    elif message[end] == _SEMICOLON:
        parts = message[:line], message[end + 1 :]
    else:
        return found[1], message[: line - 1] + message[end:]
    return found[1], b"\nCookie:".join(parts)


def set_cookie(sticky: Sticky, value: bytes, *, secure: bool) -> bytes:
    """Return the field line that sets our cookie (RFC 6265bis)."""
    parts = sticky.name.encode(), value, sticky.ttl_s, sticky.same_site.encode()
    line = b"Set-Cookie: %b=%b; Path=/; Max-Age=%d; HttpOnly; SameSite=%b" % parts
    if sticky.domain:
        line += b"; Domain=" + sticky.domain.encode()
    return line + (b"; Secure\r\n" if secure else b"\r\n")


def with_cookie(head: bytes, cookie: bytes, now: int) -> bytes:
    """Add the line `cookie` to a response head, unless a shared cache could leak it.

    A cache must not give the cookie to other clients (RFC 9111 §3). So a response that a shared
    cache may reuse without revalidation stays unchanged, and a later one gets the cookie. All other
    responses are marked private. A CDN may have its own field (RFC 9213), which takes precedence
    there.
    """
    fields: dict[bytes, list[bytes]] = {b"cache-control": []}
    for name, value in _CACHING_FIELD.findall(head):
        fields.setdefault(name.lower(), []).extend(value.lower().replace(b" ", b"").split(b","))
    expires = b",".join(fields.pop(b"expires", []))
    if any(_is_fresh(fields[name], b"", now) for name in fields.keys() - {b"cache-control"}):
        return head
    control = fields[b"cache-control"]
    if b"private" not in control and b"no-store" not in control:
        if _is_fresh(control, expires, now):
            return head
        cookie = b"Cache-Control: private\r\n" + cookie
    return head[:-2] + cookie + b"\r\n"


def with_private_cookies(head: bytes, cookies: bytes) -> bytes:
    """Add the lines `cookies` to a response head, and keep shared caches from storing the response.

    The browser's cache keeps its directives. The cookies come first, so that the response's own ones
    can replace them, as at a logout.
    """
    directives = [
        directive
        for name, value in _CACHING_FIELD.findall(head)
        if name.lower() == b"cache-control"
        for directive in _DIRECTIVE.findall(value)
    ]
    kept = [one for one in directives if not one.lower().startswith(_FOR_SHARED_CACHES)]
    control = b", ".join(kept if b"no-store" in kept else (b"private", *kept))
    status_line, _, fields = _CACHE_CONTROL_LINE.sub(b"", head).partition(b"\n")
    return b"%b\n%bCache-Control: %b\r\n%b" % (status_line, cookies, control, fields)


def _is_fresh(control: list[bytes], expires: bytes, now: int) -> bool:
    """Whether a shared cache may reuse the response for some time (RFC 9111 §4.2).

    `control` has the directives and `expires` the date, in lower case and without spaces.
    """
    if not (control or expires) or b"no-cache" in control:
        return False
    lifetimes = dict(
        directive.split(b"=", 1)
        for directive in control
        if directive.startswith((b"s-maxage=", b"max-age="))
    )
    if lifetimes:
        lifetime = lifetimes.get(b"s-maxage") or lifetimes.get(b"max-age", b"")
        return lifetime.strip(b'"0') != b""
    if expires:
        with contextlib.suppress(ValueError):  # such as "0", which means expired
            until = datetime.strptime(expires.decode("latin-1"), "%a,%d%b%Y%H:%M:%Sgmt").replace(
                tzinfo=UTC
            )
            return until.timestamp() > now
    return b"public" in control


def cookie_set_by(head: bytes, name: bytes) -> bytes | None:
    """Return the value that a response sets for a cookie; None if it sets none or deletes it."""
    match = _set(name).search(head)
    if match is None:
        return None
    return match[1].strip(b" \t") or None


def cookie_changes(head: bytes) -> set[Literal["set", "deleted"]]:
    """Return what a response head does to the client's cookies."""
    return {"deleted" if _deletes(field) else "set" for field in _SET_COOKIE.findall(head)}


def _deletes(field: bytes) -> bool:
    pair, *attributes = field.lower().replace(b" ", b"").split(b";")
    has_expired = any(_EXPIRED.fullmatch(one) for one in attributes)
    return has_expired or pair.partition(b"=")[2] in (b"", b'""')
