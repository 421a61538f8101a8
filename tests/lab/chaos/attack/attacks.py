"""The worst inputs that we know, for each protocol and each position: what one attacker sends, and where.

An attack is sent once a second, or again and again at 1 MB/s. A new way to occupy a node is one more line here.
"""

import gzip
import struct
from dataclasses import dataclass
from typing import Literal

from gslb.http.http2.frames import PREFACE
from gslb.store.encoding import Heartbeat, encode_heartbeat
from gslb.store.signatures import Signer
from tests.lab.fuzz.codec.frames import (
    CONTINUATION,
    DATA,
    HEADERS,
    PING,
    PRIORITY,
    RST_STREAM,
    SETTINGS,
    WINDOW_UPDATE,
)
from tests.support.http.http2_client import frame

Position = Literal["client", "server", "region", "store", "account"]
CHANGING = b"########"
HOSTILE_PATH = b"/hostile"  # requests for it go to the attacker's server
# requests for it go to a pool with LIMITED_SLOTS slots; below it, responses are large
LIMITED_PATH = b"/limited"
LIMITED_SLOTS = 60
STREAMED_PATH = b"/streamed"  # its route has `buffer: false`, also below LIMITED_PATH

_HOST = b"Host: www.example.com\r\n"
_GET = b"GET / HTTP/1.1\r\n" + _HOST


@dataclass(frozen=True, slots=True)
class Attack:
    """One attack.

    `over`: a datagram; a connection; many connections that stay open; a server's response; commands for Redis.
    `port`: the sample's port that is attacked, or the one at which the attacker's server listens. `start` is sent once
    on each connection, then `repeat` until it is closed. `reads`: whether the attacker reads the answers. In datagrams,
    CHANGING is another text each time. `connections`: how many stay open. `takes_s`: the time until the attack is at
    its worst, or until the node knows that its requests are stalled; what others notice counts only after that.
    """

    position: Position
    over: Literal["udp", "tcp", "idle", "response", "redis"]
    port: str
    start: bytes = b""
    repeat: bytes = b""
    reads: bool = True
    connections: int = 1_100
    takes_s: float = 0.0


# DNS messages


def _query(
    name: bytes, kind: int = 1, opcode: int = 0, more: bytes = b"", records: int = 0
) -> bytes:
    """A message with a question, and with `records` in its authority section."""
    return (
        struct.pack("!6H", 0x4242, opcode << 11, 1, 0, records, 0)
        + name
        + struct.pack("!2H", kind, 1)
        + more
    )


def _tcp(message: bytes) -> bytes:
    return struct.pack("!H", len(message)) + message


_WWW = b"\x03www\x07example\x03com\0"
_ZONE = b"\x07example\x03com\0"
_TXT = struct.pack("!2HIH", 16, 1, 60, 1) + b"\0"
_POINTER_TXT = b"\xc0\x0c" + _TXT
# a name of 120 labels, to which others point
_DEEP = b"".join(b"\x01a" for _ in range(120)) + _ZONE
_UPDATE = _query(_ZONE, 6, 5, _POINTER_TXT * 36, 36)
_UPDATE_64K = _query(_ZONE, 6, 5, _POINTER_TXT * 4_000, 4_000)
_UPDATE_DEEP = _query(_ZONE, 6, 5, _DEEP + _TXT + (b"\xc0\x1d" + _TXT) * 18, 19)
_SUBNET = _query(
    _WWW, more=b"\0\0\x29\x04\xd0" + bytes(4) + b"\0\x0c\0\x08\0\x08\0\x01\x20\0" + CHANGING[:4]
)
_SUBNET = _SUBNET[:11] + b"\x01" + _SUBNET[12:]  # one additional record: OPT with a /32 (RFC 7871)
# each points to the one before
_POINTERS = b"".join(struct.pack("!H", 0xC000 | (12 + 2 * at)) for at in range(200))

# HTTP

_SEPARATORS = b"Connection: a" + b", " * 40 + b"@\r\n"
_TABS = b"Accept-Encoding: " + b"\t" * 30_000 + b"x\r\n"
_FIELDS = b"".join(b"X-%d: %b\r\n" % (number, b"a" * 200) for number in range(120))
_COOKIES = b"Cookie: " + b"; ".join(b"gslb=%d" % number for number in range(3_000)) + b"\r\n"
_CHUNKED = b"POST / HTTP/1.1\r\n" + _HOST + b"Transfer-Encoding: chunked\r\n\r\n"
_GRPC_CALL = (
    b"POST / HTTP/1.1\r\n"
    + _HOST
    + b"Content-Type: application/grpc\r\nContent-Length: 10\r\n\r\na"
)
_FORWARDED = b"Forwarded: " + b"for=1," * 5_000 + b"\r\nX-Forwarded-For: " + b"1," * 500 + b"\r\n"

# The admin API

_OPEN_REQUEST = b"GET /version HTTP/1.1\r\nHost: 127.0.0.1\r\n"  # everybody may send this
_ZEROS = gzip.compress(bytes(8 << 20))
_COMPRESSED = _OPEN_REQUEST + b"Content-Encoding: gzip\r\nContent-Length: %d\r\n\r\n%b" % (
    len(_ZEROS),
    _ZEROS,
)
_HEALTH = b"GET /healthz HTTP/1.1\r\nHost: 127.0.0.1\r\n"
_TINY_CHUNKS = _HEALTH + b"Transfer-Encoding: chunked\r\n\r\n" + b"1\r\na\r\n" * 400_000

# HTTP/2

_WHOLE = 5  # flags
_HEAD_ENDS = 4
_H2 = PREFACE + frame(SETTINGS)
# HPACK
_GET_BLOCK, _POST_BLOCK = (
    method + b"\x86\x84\x01\x0fwww.example.com" for method in (b"\x82", b"\x83")
)
_UPLOAD = _H2 + frame(HEADERS, 1, _POST_BLOCK, _HEAD_ENDS)
_STREAMED_BLOCK = _POST_BLOCK.replace(b"\x84", b"\x04%c%b" % (len(STREAMED_PATH), STREAMED_PATH))
_STREAMED_UPLOAD = _H2 + frame(HEADERS, 1, _STREAMED_BLOCK, _HEAD_ENDS)
# it enters the table; then one byte names it
_LARGE_FIELD = b"\x40\x01x\x7f\x81\x1e" + b"a" * 3_968


def _streams(
    count: int, block: bytes = _GET_BLOCK, *, first: int = 1, reset: bool = False
) -> bytes:
    """Requests, each on a stream of its own."""
    return b"".join(
        frame(HEADERS, stream, block, _WHOLE)
        + (frame(RST_STREAM, stream, b"\0\0\0\x08") if reset else b"")
        for stream in range(first, first + 2 * count, 2)
    )


def _http2() -> dict[str, Attack]:
    """What a client can send to a region: at the start of a connection, and then again and again."""
    pairs = {
        # For the attacker's pool: others would wait for the sample's servers, which only a rate limit protects.
        "many streams": (
            _H2 + _streams(2_000, _GET_BLOCK.replace(b"\x84", b"\x04\x08" + HOSTILE_PATH)),
            b"",
        ),
        "rapid reset": (_H2 + _streams(10_000, reset=True), b""),
        "heads of 40 KB from 30 bytes": (
            _H2
            + _streams(1, _GET_BLOCK + _LARGE_FIELD)
            + _streams(1_000, _GET_BLOCK + b"\xbe" * 10, first=3),
            b"",
        ),
        "a head without an end": (_H2 + frame(HEADERS, 1, _GET_BLOCK), frame(CONTINUATION, 1)),
        "frames of one byte": (_UPLOAD, frame(DATA, 1, b"a")),
        "empty frames": (_UPLOAD, frame(DATA, 1)),
        "window updates": (_UPLOAD, frame(WINDOW_UPDATE, 1, b"\0\0\0\1")),
        "priorities": (_H2, frame(PRIORITY, 3, b"\0\0\0\1\0")),
        "settings": (_H2, frame(SETTINGS)),
        "pings": (_H2, frame(PING, 0, bytes(8))),
        "unknown frames": (_H2, frame(99)),
    }
    return {
        f"HTTP/2: {name}": Attack("client", "tcp", "8101", *sent) for name, sent in pairs.items()
    }


def _closed_windows() -> bytes:
    """A connection that asks for a large response for each slot, and lets none of them be sent."""
    path = LIMITED_PATH + b"/large"
    no_window = frame(SETTINGS, 0, struct.pack("!HI", 4, 0))  # SETTINGS_INITIAL_WINDOW_SIZE
    return (
        PREFACE
        + no_window
        + _streams(LIMITED_SLOTS, _GET_BLOCK.replace(b"\x84", b"\x04%c%b" % (len(path), path)))
    )


def _redis(*args: bytes) -> bytes:
    """A command for Redis."""
    return b"*%d\r\n" % len(args) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in args)


_INDEX = b"gslb:example:node"


def _forged(node: str) -> bytes:
    """A heartbeat with another key, which is newer than all real ones."""
    votes = {f"r{number}": "down" for number in range(900)}
    return encode_heartbeat(Heartbeat(node, 2**52, 1, inline={"regions": votes}), Signer("example"))


def _notify(name: bytes, value: bytes) -> bytes:
    return _redis(b"PUBLISH", _INDEX, name + b" " + value)


def _set(name: bytes, value: bytes) -> bytes:
    """Puts a value where nodes look for heartbeats, and sends it to them."""
    stored = _redis(b"HSET", b"gslb:example:heartbeats", name, value)
    # Nodes remove an entry of the index if it expires too late.
    script = b"redis.call('ZADD', KEYS[1], redis.call('TIME')[1] + 20, ARGV[1])"
    return stored + _redis(b"EVAL", script, b"1", _INDEX, name) + _notify(name, value)


def _http(port: str) -> dict[str, Attack]:
    """What a client can send to the front door as well as to a region."""
    pairs = {
        "separators in Connection": Attack("client", "tcp", port, _GET + _SEPARATORS + b"\r\n"),
        "tabs in a field": Attack("client", "tcp", port, b"", _GET + _TABS + b"\r\n"),
        "many fields": Attack("client", "tcp", port, b"", _GET + _FIELDS + b"\r\n"),
        "many cookies": Attack("client", "tcp", port, b"", _GET + _COOKIES + b"\r\n"),
        "forwarding fields": Attack("client", "tcp", port, b"", _GET + _FORWARDED + b"\r\n"),
        "pipelined requests": Attack("client", "tcp", port, b"", (_GET + b"\r\n") * 100),
        "pipelined requests, nothing read": Attack(
            "client", "tcp", port, b"", (_GET + b"\r\n") * 100, reads=False
        ),
        "a head without an end": Attack("client", "tcp", port, _GET, b"X-A: b\r\n"),
        "empty lines": Attack("client", "tcp", port, b"", b"\r\n" * 1_000),
        "idle connections": Attack("client", "idle", port, _GET),
    }
    where = "front door" if port == "8080" else "region"
    return {f"{where}: {name}": attack for name, attack in pairs.items()}


ATTACKS: dict[str, Attack] = {
    # a client
    "DNS: an unsigned update": Attack("client", "udp", "5300", _UPDATE),
    "DNS: an unsigned update with deep names": Attack("client", "udp", "5300", _UPDATE_DEEP),
    "DNS: a large unsigned update": Attack("client", "tcp", "5300", b"", _tcp(_UPDATE_64K)),
    "DNS: chains of pointers": Attack("client", "udp", "5300", _query(_POINTERS, more=_POINTERS)),
    "DNS: a notify": Attack("client", "udp", "5300", _query(_ZONE, 6, 4)),
    "DNS: names that don't exist": Attack(
        "client", "udp", "5300", _query(b"\x08" + CHANGING + _ZONE)
    ),
    "DNS: client subnets that change": Attack("client", "udp", "5300", _SUBNET),
    "DNS: pipelined queries": Attack("client", "tcp", "5300", b"", _tcp(_query(_WWW)) * 100),
    "DNS: pipelined queries, nothing read": Attack(
        "client", "tcp", "5300", b"", _tcp(_query(_WWW)) * 100, reads=False
    ),
    "DNS: idle connections": Attack("client", "idle", "5300", b"\0"),
    **_http("8080"),
    **_http("8101"),
    "region: chunks of one byte": Attack("client", "tcp", "8101", _CHUNKED, b"1\r\na\r\n" * 200),
    "region: unfinished uploads": Attack(
        "client", "idle", "8101", b"POST / HTTP/1.1\r\n" + _HOST + b"Content-Length: 10\r\n\r\na"
    ),
    **_http2(),
    # It begins as 1,100 streaming uploads from one address do, which we must forward. They occupy the sample's servers
    # for 200 ms, also for clients that ask those directly.
    "HTTP/2: idle connections": Attack("client", "idle", "8101", _STREAMED_UPLOAD, takes_s=3.0),
    "HTTP/2: windows of 0 fill a pool": Attack(
        "client", "idle", "8101", _closed_windows(), connections=1, takes_s=4.0
    ),
    "region: streamed uploads fill a pool": Attack(
        "client",
        "idle",
        "8101",
        _CHUNKED.replace(b"/", LIMITED_PATH + STREAMED_PATH, 1),
        connections=200,
        takes_s=4.0,
    ),
    "front door: unfinished gRPC calls": Attack(
        "client", "idle", "8080", _GRPC_CALL, connections=5_000, takes_s=8.0
    ),
    # a server behind the balancer
    "server: separators in Connection": Attack(
        "server",
        "response",
        "9009",
        b"HTTP/1.1 200 OK\r\n" + _SEPARATORS + b"Content-Length: 0\r\n\r\n",
    ),
    "server: chunks of one byte": Attack(
        "server",
        "response",
        "9009",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n",
        b"1\r\na\r\n" * 200,
    ),
    "server: interim responses": Attack(
        "server", "response", "9009", b"", b"HTTP/1.1 103 Early\r\n\r\n" * 50
    ),
    "server: a head without an end": Attack(
        "server", "response", "9009", b"HTTP/1.1 200 OK\r\n", b"X-A: b\r\n"
    ),
    # a region, and who can answer in its name
    "region's probe: separators in Connection": Attack(
        "region",
        "response",
        "8102",
        b"HTTP/1.1 200 OK\r\n" + _SEPARATORS + b"Content-Length: 2\r\n\r\n{}",
    ),
    "region's probe: nested JSON": Attack(
        "region",
        "response",
        "8102",
        b"HTTP/1.1 200 OK\r\nContent-Length: 60000\r\n\r\n" + b"[" * 60_000,
    ),
    "region's probe: a body without an end": Attack(
        "region",
        "response",
        "8102",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n",
        b"1\r\n[\r\n" * 200,
    ),
    # who knows the password of Redis
    "store: an oversized heartbeat": Attack(
        "store", "redis", "redis", b"", _set(b"edge-9", b"[" * 60_000)
    ),
    "store: a forged heartbeat": Attack(
        "store", "redis", "redis", b"", _set(b"eu-west/x", _forged("eu-west/x"))
    ),
    "store: notifications": Attack(
        "store", "redis", "redis", b"", _notify(b"eu-west/x", _forged("eu-west/x")[:60]) * 20
    ),
    # an account on the host of a node, or a client that reaches the admin address
    "admin: idle connections": Attack("account", "idle", "9470", b"GET /"),
    "admin: bodies that never come": Attack(
        "client", "idle", "9470", _OPEN_REQUEST + b"Content-Length: 100\r\n\r\n"
    ),
    "admin: compressed bodies": Attack("client", "tcp", "9470", b"", _COMPRESSED),
    "admin: chunks of one byte": Attack("client", "idle", "9470", _TINY_CHUNKS, connections=60),
    "admin: pipelined requests, nothing read": Attack(
        "client", "idle", "9470", (_HEALTH + b"\r\n") * 2_000
    ),
    "admin: malformed requests": Attack(
        "client", "tcp", "9470", b"GET / HTTP/1.1\r\nno colon\r\n\r\n"
    ),
    "admin: requests": Attack(
        "account", "tcp", "9470", b"", b"GET /v1/status HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"
    ),
}
# One of each class, for CI.
SHORT = (
    "DNS: an unsigned update",
    "DNS: a large unsigned update",
    "front door: separators in Connection",
    "front door: pipelined requests",
    "region: separators in Connection",
    "region: chunks of one byte",
    "region: idle connections",
    "server: chunks of one byte",
    "region's probe: nested JSON",
    "store: an oversized heartbeat",
    "admin: bodies that never come",
)
