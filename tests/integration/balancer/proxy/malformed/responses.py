"""Responses that break HTTP: invalid heads (the client gets 502 and nothing of them), and truncated or invalid bodies.

RFC 9112 §2 to §8, RFC 9110 §5, §7.6.1, §8.6, §15.
"""

from tests.integration.balancer.proxy.malformed.builders import CHUNKED

DATE = b"Date: Thu, 01 Jan 1970 00:00:00 GMT\r\n"


def reply(fields: bytes = b"", body: bytes = b"", line: bytes = b"HTTP/1.1 200 OK") -> bytes:
    return line + b"\r\n" + DATE + fields + b"\r\n" + body


# name -> response, section of the RFC
BAD_HEADS: dict[str, tuple[bytes, str]] = {
    "not HTTP": (b"SSH-2.0-OpenSSH_9.2\r\n", "9112 §4"),
    "HTTP/0.9": (b"<html>hello</html>", "9112 §4"),
    "no code": (b"HTTP/1.1 OK\r\n\r\n", "9112 §4"),
    "code of two digits": (b"HTTP/1.1 20 OK\r\n\r\n", "9112 §4"),
    "code of four digits": (b"HTTP/1.1 2000 OK\r\n\r\n", "9112 §4"),
    "code 000": (b"HTTP/1.1 000 What\r\n\r\n", "9112 §4"),
    "control byte in the reason": (b"HTTP/1.1 200 O\x00K\r\n\r\n", "9112 §4"),
    "bare CR in a value": (reply(b"X: a\rb\r\n"), "9112 §2.2"),
    "space before a colon": (reply(b"Content-Length : 2\r\n", b"ok"), "9112 §5.1"),
    "no colon": (reply(b"nonsense\r\n"), "9112 §5"),
    "NUL in a value": (reply(b"X: a\x00\r\n"), "9110 §5.5"),
    "two lengths": (reply(b"Content-Length: 2\r\nContent-Length: 3\r\n", b"ok"), "9110 §8.6"),
    "length +2": (reply(b"Content-Length: +2\r\n", b"ok"), "9110 §8.6"),
    "length empty": (reply(b"Content-Length:\r\n", b"ok"), "9110 §8.6"),
    "length negative": (reply(b"Content-Length: -1\r\n", b"ok"), "9110 §8.6"),
    "coding gzip": (reply(b"Transfer-Encoding: gzip\r\n", b"ok"), "9112 §6.1"),
    "coding gzip, chunked": (reply(b"Transfer-Encoding: gzip, chunked\r\n", b"0\r\n\r\n"), "9112 §6.1"),
    "switching unasked": (reply(b"Upgrade: websocket\r\n", line=b"HTTP/1.1 101 Switching Protocols"), "9110 §15.2.2"),
    "head too large": (reply(b"X: " + b"a" * 70_000 + b"\r\n"), "6585 §5"),
    "too many fields": (reply(b"X: a\r\n" * 2_000 + b"Content-Length: 2\r\n", b"ok"), "6585 §5"),
    "endless interim responses": (b"HTTP/1.1 103 Early Hints\r\n\r\n" * 50, "9110 §15.2"),
    "code negative": (b"HTTP/1.1 -20 OK\r\n\r\n", "9112 §4"),
    "code with letters": (b"HTTP/1.1 2OO OK\r\n\r\n", "9112 §4"),
    "code 099": (b"HTTP/1.1 099 OK\r\n\r\n", "9112 §4"),
    "space before the version": (b" HTTP/1.1 200 OK\r\n\r\n", "9112 §4"),
    "version in lower case": (b"http/1.1 200 OK\r\n\r\n", "9112 §2.3"),
    "version 0.9": (b"HTTP/0.9 200 OK\r\nContent-Length: 0\r\n\r\n", "9112 §2.3"),
    "line break before the head": (b"\r\nHTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n", "9112 §2.2"),
    "bare CR in the reason": (b"HTTP/1.1 200 O\rK\r\n\r\n", "9112 §2.2"),
    "NUL in a name": (reply(b"X\x00: a\r\n"), "9110 §5.1"),
    "space in a name": (reply(b"X Y: a\r\n"), "9110 §5.1"),
    "name empty": (reply(b": a\r\n"), "9110 §5.1"),
    "byte over 127 in a name": (reply(b"X\xe9: a\r\n"), "9110 §5.1"),
    "space before the coding's colon": (reply(b"Transfer-Encoding : chunked\r\n", b"0\r\n\r\n"), "9112 §5.1"),
    "length 0x2": (reply(b"Content-Length: 0x2\r\n", b"ok"), "9110 §8.6"),
    "length with a unit": (reply(b"Content-Length: 2 bytes\r\n", b"ok"), "9110 §8.6"),
    "length beyond any body": (reply(b"Content-Length: 99999999999999999999\r\n", b"ok"), "9110 §8.6"),
    "coding chunked, gzip": (reply(b"Transfer-Encoding: chunked, gzip\r\n", b"0\r\n\r\n"), "9112 §6.1"),
    "coding with a parameter": (reply(b"Transfer-Encoding: chunked;a=b\r\n", b"0\r\n\r\n"), "9112 §6.1"),
    "coding in quotes": (reply(b'Transfer-Encoding: "chunked"\r\n', b"0\r\n\r\n"), "9112 §6.1"),
    "switching without an upgrade": (b"HTTP/1.1 101 Switching Protocols\r\n\r\n", "9110 §15.2.2"),
    "a request": (b"GET / HTTP/1.1\r\nHost: a\r\n\r\n", "9112 §4"),
    "a bad head behind an interim one": (
        b"HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 OK\r\nX : a\r\n\r\n", "9110 §15.2",
    ),
    "an interim head that is bad": (b"HTTP/1.1 103 Early Hints\r\nX : a\r\n\r\nHTTP/1.1 200 OK\r\n\r\n", "9110 §15.2"),
}  # fmt: skip

# each begins well
TRUNCATED: dict[str, tuple[bytes, str]] = {
    "length": (reply(b"Content-Length: 10\r\n", b"hello"), "9112 §8"),
    "length, no byte": (reply(b"Content-Length: 10\r\n"), "9112 §8"),
    "chunked, within a chunk": (reply(CHUNKED, b"a\r\nhello"), "9112 §7.1"),
    "chunked, between chunks": (reply(CHUNKED, b"5\r\nhello\r\n"), "9112 §7.1"),
    "chunked, within the size": (reply(CHUNKED, b"5\r\nhello\r\n1"), "9112 §7.1"),
    "chunked, before the last line": (reply(CHUNKED, b"5\r\nhello\r\n0\r\n"), "9112 §7.1.2"),
    "chunked, bad size": (reply(CHUNKED, b"5\r\nhello\r\nxyz\r\n"), "9112 §7.1"),
    "chunked, bad end": (reply(CHUNKED, b"5\r\nhelloXX0\r\n\r\n"), "9112 §7.1"),
    "length beyond the end, large": (reply(b"Content-Length: 1000000\r\n", b"h" * 100_000), "9112 §8"),
    "chunked, no byte": (reply(CHUNKED), "9112 §7.1"),
    "chunked, size negative": (reply(CHUNKED, b"5\r\nhello\r\n-1\r\n"), "9112 §7.1"),
    "chunked, size too large": (reply(CHUNKED, b"5\r\nhello\r\n" + b"f" * 17 + b"\r\nx"), "9112 §7.1"),
    "chunked, extension too long": (
        reply(CHUNKED, b"5\r\nhello\r\n5;a=" + b"b" * 3_000 + b"\r\nhello\r\n0\r\n\r\n"), "9112 §7.1.1",
    ),
    "chunked, chunk too long": (reply(CHUNKED, b"5\r\nhello\r\n4\r\nhello\r\n0\r\n\r\n"), "9112 §7.1"),
    "chunked, trailers too large": (
        reply(CHUNKED, b"5\r\nhello\r\n0\r\nX: " + b"a" * 70_000 + b"\r\n\r\n"), "9112 §7.1.2",
    ),
}  # fmt: skip
