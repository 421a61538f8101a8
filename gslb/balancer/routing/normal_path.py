"""Normalizes paths (RFC 3986 §6.2.2), so that no other spelling bypasses a route.

Servers read `/%61dmin`, `//admin`, `/./admin` and `/x/..%2fadmin` as `/admin`. As for the locations
of nginx, escapes are decoded once, repeated slashes are merged, and dot segments are resolved. A
few characters stay escaped, so that the normal form is itself a valid path. Servers get the path as
it was received, unless the route rewrites it.
"""

import re

# `*` is a wildcard in the path of a route. The others would change the meaning of a target.
_ESCAPED = frozenset(b"#%*?")
_CHARACTERS = {
    f"{code:02X}": chr(code) if 0x20 < code < 0x7F and code not in _ESCAPED else f"%{code:02X}"
    for code in range(256)
}
_ESCAPE = re.compile("%([0-9A-Fa-f]{2})")


def decoded_path(path: str) -> str:
    """Decode the escapes that the normal form doesn't keep. Doing so twice changes nothing."""
    return _ESCAPE.sub(lambda escape: _CHARACTERS[escape[1].upper()], path)


def normal_path(path: str) -> str:
    """Return the normal form of a valid path, which is the same for all its spellings."""
    if "%" in path:
        path = decoded_path(path)
    if "//" not in path and "/." not in path:
        return path
    segments: list[str] = []
    *folders, last = path.split("/")
    for segment in folders:
        if segment == "..":
            del segments[-1:]
        elif segment not in ("", "."):
            segments.append(segment)
    if last == "..":
        del segments[-1:]
    return "/".join(("", *segments, "" if last in (".", "..") else last))
