"""Our own clients, for requests that vary. They encode in advance and parse little, to keep up with nginx."""

import random
import re
import socket
import struct
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from tests.lab.bench.breadth.target import Load, Target
from tests.lab.bench.machine import NotMeasuredError
from tests.lab.bench.proxy.scenarios import HOST

BROWSER = {
    "User-Agent": "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0",
    "Accept": "*/*",
    "Accept-Language": "en-GB,en;q=0.5",
    "Accept-Encoding": "gzip, deflate, br, zstd",
}
WEBSOCKET = {
    "Connection": "Upgrade",
    "Upgrade": "websocket",
    "Sec-WebSocket-Version": "13",
    "Sec-WebSocket-Key": "AAECAwQFBgcICQoLDA0ODw==",
}
LAST_CHUNK = b"0\r\n\r\n"
_LENGTH = re.compile(rb"\r\ncontent-length: (\d+)")

Request = bytes | Callable[[random.Random], bytes]


def request(
    target: str = "/",
    fields: Mapping[str, str] | None = None,
    *,
    method: str = "GET",
    body: bytes = b"",
    version: str = "1.1",
) -> bytes:
    """A browser's request, with more `fields`."""
    lines = {"Host": HOST, **BROWSER, **(fields or {})}
    if body and "Transfer-Encoding" not in lines:
        lines["Content-Length"] = str(len(body))
    head = "".join(f"{name}: {value}\r\n" for name, value in lines.items())
    return f"{method} {target} HTTP/{version}\r\n{head}\r\n".encode() + body


def traceparent(rng: random.Random) -> str:
    return f"00-{rng.randbytes(16).hex()}-{rng.randbytes(8).hex()}-01"


@dataclass(frozen=True, slots=True)
class Response:
    """What a right response has. `field` is a part of its head, in lower case."""

    status: int = 200
    field: bytes = b""
    has_body: bool = True

    def read(self, sock: socket.socket) -> None:
        """Raises NotMeasuredError for another response, or a short one."""
        data = _receive(sock)
        while b"\r\n\r\n" not in data:
            data += _receive(sock)
        head, _, body = data.partition(b"\r\n\r\n")
        head = head.lower()
        if head[9:12] != b"%d" % self.status or self.field not in head:
            raise NotMeasuredError(f"wrong response: {head[:400]!r}")
        if not self.has_body:
            return
        if length := _LENGTH.search(head):
            _skip(sock, int(length[1]) - len(body))
            return
        while not body.endswith(LAST_CHUNK):
            body = body[-len(LAST_CHUNK) :] + _receive(sock)


OK = Response()
SWITCHED = Response(101, has_body=False)


def _receive(sock: socket.socket) -> bytes:
    if data := sock.recv(1 << 18):
        return data
    raise NotMeasuredError("a connection was closed")


def _skip(sock: socket.socket, count: int) -> None:
    while count > 0:
        count -= len(_receive(sock))


def _batches(target: Target, make: Request, count: int, size: int) -> list[list[bytes]]:
    def one() -> bytes:
        return make if isinstance(make, bytes) else make(target.rng)

    return [[one() for _ in range(size)] for _ in range(count // size)]


def _exchange(socks: list[socket.socket], batch: list[bytes], response: Response) -> None:
    for sock, data in zip(socks, batch, strict=True):
        sock.sendall(data)
    for sock in socks:
        response.read(sock)


def kept(
    make: Request,
    response: Response = OK,
    *,
    count: int = 1200,
    connections: int = 16,
    pause_s: float = 0,
) -> Load:
    """Requests on open connections. `pause_s` follows each request of all of them."""

    def load(target: Target) -> None:
        batches = _batches(target, make, count, connections)
        with target.connections(connections) as socks, target.measuring(len(batches) * connections):
            for batch in batches:
                _exchange(socks, batch, response)
                time.sleep(pause_s)

    return load


def fresh(
    make: Request, response: Response = OK, *, count: int = 400, resumes: bool = False
) -> Load:
    """A connection for each request, eight at a time. With `resumes`, each resumes an earlier TLS session."""

    def load(target: Target) -> None:
        first, *batches = _batches(target, make, count + 8, 8)
        with target.connections(8) as socks:
            _exchange(socks, first, response)
            sessions = [sock.session if resumes else None for sock in socks]
        with target.measuring(len(batches) * 8):
            for batch in batches:
                socks = [target.connect(session) for session in sessions]
                _exchange(socks, batch, response)
                if resumes:
                    if not all(sock.session_reused for sock in socks):
                        raise NotMeasuredError("a TLS session wasn't resumed")
                    sessions = [sock.session for sock in socks]
                for sock in socks:
                    sock.close()

    return load


def _echo(socks: list[socket.socket], message: bytes, reply_bytes: int) -> None:
    for sock in socks:
        sock.sendall(message)
    for sock in socks:
        _skip(sock, reply_bytes)


def tcp_messages(size: int, count: int, connections: int) -> Load:
    def load(target: Target) -> None:
        with target.connections(connections) as socks, target.measuring(count):
            for _ in range(count // connections):
                _echo(socks, bytes(size), size)

    return load


def tcp_connections(target: Target) -> None:
    with target.measuring(400):
        for _ in range(50):
            with target.connections(8) as socks:
                _echo(socks, bytes(100), 100)


def websocket_messages(size: int, count: int, connections: int) -> Load:
    """Messages that come back. `size` is under 126 bytes or over 64 KiB."""
    head = bytes([0x82, 0x80 | size]) if size < 126 else b"\x82\xff" + struct.pack("!Q", size)
    frame = head + bytes(4 + size)  # with its mask

    def load(target: Target) -> None:
        with target.connections(connections) as socks:
            openings = [request(f"/socket/{size}", WEBSOCKET)] * connections
            _exchange(socks, openings, SWITCHED)
            with target.measuring(count):
                for _ in range(count // connections):
                    _echo(socks, frame, len(head) + size)

    return load
