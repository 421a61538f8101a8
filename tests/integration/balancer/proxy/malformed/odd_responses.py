"""Responses of real servers that break a rule, or come close to it, and reach clients through other balancers.

Each is sent on a connection that the server closes then. The client must get the status and the body.
"""

from tests.integration.balancer.proxy.malformed.builders import CHUNKED
from tests.integration.balancer.proxy.malformed.responses import DATE, reply

TWO = b"Content-Length: 2\r\n"
CHUNKS = b"2\r\nok\r\n0\r\n\r\n"


def ok(fields: bytes = b"", line: bytes = b"HTTP/1.1 200 OK") -> bytes:
    return reply(TWO + fields, b"ok", line)


def chunked(fields: bytes = b"", body: bytes = CHUNKS, line: bytes = b"HTTP/1.1 200 OK") -> bytes:
    return reply(fields + CHUNKED, body, line)


def empty(line: bytes, fields: bytes = b"", body: bytes = b"") -> bytes:
    return reply(fields, body, line)


# name -> response, status, body; those to a HEAD request begin with HEAD
ODD: dict[str, tuple[bytes, int, bytes]] = {
    # the status line
    "no reason": (ok(line=b"HTTP/1.1 200"), 200, b"ok"),
    "no reason, but its space": (ok(line=b"HTTP/1.1 200 "), 200, b"ok"),
    "reason in UTF-8": (ok(line="HTTP/1.1 404 Nicht da, schöner Gruß".encode()), 404, b"ok"),
    "reason with a tab": (ok(line=b"HTTP/1.1 200 O\tK"), 200, b"ok"),
    "reason of 3,000 bytes": (ok(line=b"HTTP/1.1 200 " + b"x" * 3_000), 200, b"ok"),
    "reason with DEL": (ok(line=b"HTTP/1.1 200 O\x7fK"), 200, b"ok"),
    "reason with an escape": (ok(line=b"HTTP/1.1 200 \x1b[32mOK"), 200, b"ok"),
    "code 299": (ok(line=b"HTTP/1.1 299 Custom"), 299, b"ok"),
    "code 600": (ok(line=b"HTTP/1.1 600 What"), 600, b"ok"),
    "code 999": (ok(line=b"HTTP/1.1 999 Request denied"), 999, b"ok"),
    "version 1.2": (ok(line=b"HTTP/1.2 200 OK"), 200, b"ok"),
    "version 2.0": (ok(line=b"HTTP/2.0 404 Not Found"), 404, b"ok"),
    "two spaces before the code": (ok(line=b"HTTP/1.1  200 OK"), 200, b"ok"),
    "two spaces after the code": (ok(line=b"HTTP/1.1 200  OK"), 200, b"ok"),
    "tab before the code": (ok(line=b"HTTP/1.1\t200 OK"), 200, b"ok"),
    # HTTP/1.0
    "1.0 with a length": (ok(line=b"HTTP/1.0 200 OK"), 200, b"ok"),
    "1.0 with keep-alive": (ok(b"Connection: keep-alive\r\n", b"HTTP/1.0 200 OK"), 200, b"ok"),
    "1.0 until the end": (empty(b"HTTP/1.0 200 OK", body=b"ok"), 200, b"ok"),
    "1.0 chunked": (chunked(line=b"HTTP/1.0 200 OK"), 200, b"ok"),
    "1.0 chunked with keep-alive": (chunked(b"Connection: keep-alive\r\n", line=b"HTTP/1.0 200 OK"), 200, b"ok"),
    # fields
    "names of all characters": (ok(b"X!#$%&'*+-.^_`|~0: a\r\n"), 200, b"ok"),
    "name with an underscore": (ok(b"X_Served_By: a\r\nContent_Length: 9\r\n"), 200, b"ok"),
    "empty values": (ok(b"X:\r\nY:   \r\nServer: \r\n"), 200, b"ok"),
    "no space after colons": (reply(b"Content-Length:2\r\nX:a\r\n", b"ok"), 200, b"ok"),
    "value in UTF-8": (ok("X-Place: Zürich\r\n".encode()), 200, b"ok"),
    "value in Latin-1": (ok(b'Content-Disposition: attachment; filename="\xe9t\xe9.pdf"\r\n'), 200, b"ok"),
    "value with an escape": (ok(b"X-Debug: \x1b[0m\r\n"), 200, b"ok"),
    "value with DEL": (ok(b"X: a\x7f\r\n"), 200, b"ok"),
    "cookie of 7 KB": (ok(b"Set-Cookie: a=" + b"x" * 7_000 + b"\r\n"), 200, b"ok"),
    "cookie of 15 KB": (ok(b"Set-Cookie: a=" + b"x" * 15_000 + b"\r\n"), 200, b"ok"),
    "50 cookies": (ok(b"".join(b"Set-Cookie: a%d=b\r\n" % number for number in range(50))), 200, b"ok"),
    "95 more fields": (ok(b"".join(b"X-%d: b\r\n" % number for number in range(95))), 200, b"ok"),
    "no fields": (b"HTTP/1.1 200 OK\r\n\r\nok", 200, b"ok"),
    "two dates": (ok(DATE), 200, b"ok"),
    "two types": (ok(b"Content-Type: text/html\r\nContent-Type: text/html; charset=utf-8\r\n"), 200, b"ok"),
    "folded": (ok(b"Content-Type: multipart/mixed;\r\n boundary=a;\r\n\tcharset=b\r\n"), 200, b"ok"),
    "folded with nothing": (ok(b"X: a\r\n \r\n"), 200, b"ok"),
    "folded length": (reply(b"Content-Length:\r\n 2\r\n", b"ok"), 200, b"ok"),
    "folded text like a length": (ok(b"X: a\r\n Content-Length: 9\r\n"), 200, b"ok"),
    # the length of the body
    "equal lengths": (ok(TWO), 200, b"ok"),
    "equal lengths in other case": (ok(TWO.lower()), 200, b"ok"),
    "lengths 2 and 02": (ok(b"Content-Length: 02\r\n"), 200, b"ok"),
    "length 2, 2": (reply(b"Content-Length: 2, 2\r\n", b"ok"), 200, b"ok"),
    "length 2,2": (reply(b"Content-Length: 2,2\r\n", b"ok"), 200, b"ok"),
    "length with spaces": (reply(b"Content-Length:   2  \r\n", b"ok"), 200, b"ok"),
    "length and coding": (chunked(TWO), 200, b"ok"),
    "coding and length": (reply(CHUNKED + TWO, CHUNKS), 200, b"ok"),
    "coding and a wrong length": (chunked(b"Content-Length: 10\r\n"), 200, b"ok"),
    "two codings": (chunked(CHUNKED), 200, b"ok"),
    "coding in other case": (reply(b"transfer-encoding:CHUNKED\r\n", CHUNKS), 200, b"ok"),
    "coding with a comma": (reply(b"Transfer-Encoding: chunked,\r\n", CHUNKS), 200, b"ok"),
    "coding identity": (reply(b"Transfer-Encoding: identity\r\n", b"ok"), 200, b"ok"),
    "coding identity with a length": (ok(b"Transfer-Encoding: identity\r\n"), 200, b"ok"),
    "coding empty": (ok(b"Transfer-Encoding:\r\n"), 200, b"ok"),
    "more than its length": (reply(TWO, b"okHTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nevil"), 200, b"ok"),
    "until the end": (reply(b"", b"ok"), 200, b"ok"),
    "nothing until the end": (reply(), 200, b""),
    # chunks
    "sizes with spaces": (chunked(body=b"2     \r\nok\r\n0     \r\n\r\n"), 200, b"ok"),
    "sizes with zeros": (chunked(body=b"00000002\r\nok\r\n00000000\r\n\r\n"), 200, b"ok"),
    "extensions": (chunked(body=b'2;a="b;c";d\r\nok\r\n0;e\r\n\r\n'), 200, b"ok"),
    "extensions that are none": (chunked(body=b"2;\r\nok\r\n0;a=b c\r\n\r\n"), 200, b"ok"),
    "trailers": (chunked(b"Trailer: X\r\n", b"2\r\nok\r\n0\r\nX: a\r\n\r\n"), 200, b"ok"),
    "trailers that frame": (chunked(body=b"2\r\nok\r\n0\r\nContent-Length: 9\r\n\r\n"), 200, b"ok"),
    "trailers that are none": (chunked(body=b"2\r\nok\r\n0\r\nX : a\r\nnonsense\r\n\r\n"), 200, b"ok"),
    "folded trailer": (chunked(body=b"2\r\nok\r\n0\r\nX: a\r\n b\r\n\r\n"), 200, b"ok"),
    "bytes after the last chunk": (chunked(body=CHUNKS + b"\r\n"), 200, b"ok"),
    # the connection
    "Close": (ok(b"Connection: Close\r\n"), 200, b"ok"),
    "close and keep-alive": (ok(b"Connection: close\r\nConnection: keep-alive\r\n"), 200, b"ok"),
    "connection empty": (ok(b"Connection:\r\n"), 200, b"ok"),
    "connection is no list": (ok(b"Connection: keep-alive; timeout=5\r\n"), 200, b"ok"),
    "connection names the length": (ok(b"Connection: close, Content-Length\r\n"), 200, b"ok"),
    "connection names the coding": (chunked(b"Connection: Transfer-Encoding\r\n"), 200, b"ok"),
    "an offer of HTTP/2": (ok(b"Connection: Upgrade, Keep-Alive\r\nUpgrade: h2,h2c\r\n"), 200, b"ok"),
    # a bare LF
    "LF": (ok(b"X: a\r\n").replace(b"\r\n", b"\n"), 200, b"ok"),
    "LF after the status": (ok().replace(b"OK\r\n", b"OK\n"), 200, b"ok"),
    "LF between fields": (ok(b"X: a\nY: b\r\n"), 200, b"ok"),
    "LF for the empty line": (ok().replace(b"\r\n\r\n", b"\r\n\n"), 200, b"ok"),
    "LF before the empty line": (ok().replace(b"\r\n\r\n", b"\n\r\n"), 200, b"ok"),
    "LF, and an empty line in the body": (
        reply(b"Content-Length: 6\r\n").replace(b"\r\n", b"\n") + b"a\r\n\r\nb", 200, b"a\r\n\r\nb",
    ),
    "LF until the end": (reply().replace(b"\r\n", b"\n") + b"ok", 200, b"ok"),
    "LF in chunks, too": (chunked(body=b"2\r\nok\r\n0\r\nX: a\r\n\r\n").replace(b"\r\n", b"\n"), 200, b"ok"),
    "LF after a size": (chunked(body=b"2\nok\r\n0\r\n\r\n"), 200, b"ok"),
    "LF after a chunk": (chunked(body=b"2\r\nok\n0\r\n\r\n"), 200, b"ok"),
    "LF after the last chunk": (chunked(body=b"2\r\nok\r\n0\r\n\n"), 200, b"ok"),
    # interim responses
    "100 first": (b"HTTP/1.1 100 Continue\r\n\r\n" + ok(), 200, b"ok"),
    "100 of HTTP/1.0 first": (b"HTTP/1.0 100 Continue\r\n\r\n" + ok(), 200, b"ok"),
    "100 with LF first": (b"HTTP/1.1 100 Continue\n\n" + ok(), 200, b"ok"),
    "103 twice first": (b"HTTP/1.1 103 Early Hints\r\nLink: </a.css>; rel=preload\r\n\r\n" * 2 + ok(), 200, b"ok"),
    "199 first": (b"HTTP/1.1 199 What\r\n\r\n" + ok(), 200, b"ok"),
    # no body
    "204 with a length": (empty(b"HTTP/1.1 204 No Content", b"Content-Length: 0\r\n"), 204, b""),
    "204 with a body": (empty(b"HTTP/1.1 204 No Content", TWO, b"ok"), 204, b""),
    "204 with a coding": (empty(b"HTTP/1.1 204 No Content", CHUNKED, b"0\r\n\r\n"), 204, b""),
    "205 with a body": (ok(line=b"HTTP/1.1 205 Reset Content"), 205, b"ok"),
    "304 with a length": (empty(b"HTTP/1.1 304 Not Modified", TWO), 304, b""),
    "304 with a body": (empty(b"HTTP/1.1 304 Not Modified", TWO, b"ok"), 304, b""),
    "HEAD with a length": (reply(TWO), 200, b""),
    "HEAD with a body": (ok(), 200, b""),
    "HEAD with a coding": (reply(CHUNKED), 200, b""),
    "HEAD with a last chunk": (reply(CHUNKED, b"0\r\n\r\n"), 200, b""),
    "HEAD with length and coding": (reply(CHUNKED + TWO), 200, b""),
    "HEAD without both": (reply(), 200, b""),
    "HEAD with LF": (reply(TWO).replace(b"\r\n", b"\n"), 200, b""),
}  # fmt: skip
