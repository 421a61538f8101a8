"""Functions that build the messages of this folder's tables."""

H = b"Host: a.example\r\n"
CHUNKED = b"Transfer-Encoding: chunked\r\n"

# name -> request, status, reason code, section of the RFC
Cases = dict[str, tuple[bytes, int, str, str]]


def get(
    fields: bytes = b"", target: bytes = b"/", version: bytes = b"HTTP/1.1", host: bytes = H
) -> bytes:
    """A GET request."""
    return b"GET " + target + b" " + version + b"\r\n" + host + fields + b"\r\n"


def post(fields: bytes, body: bytes = b"", host: bytes = H) -> bytes:
    """A POST request."""
    return b"POST / HTTP/1.1\r\n" + host + fields + b"\r\n" + body


def line(request_line: bytes) -> bytes:
    """A request with this request line."""
    return request_line + b"\r\n" + H + b"\r\n"
