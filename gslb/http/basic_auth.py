"""Reads the Authorization field of HTTP Basic authentication (RFC 7617)."""

import binascii


def basic_credentials(authorization: bytes) -> tuple[bytes, bytes]:
    """Return the name and the password. Both are empty unless they are well-formed."""
    scheme, _, token = authorization.partition(b" ")
    if scheme.lower() != b"basic":
        return b"", b""
    token = token.strip(b" ").rstrip(b"=")  # nginx needs no padding either
    try:
        text = binascii.a2b_base64(token + b"=" * (-len(token) % 4), strict_mode=True)
    except binascii.Error:
        return b"", b""
    name, colon, password = text.partition(b":")
    return (name, password) if colon and b"\0" not in text else (b"", b"")
