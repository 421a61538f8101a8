"""The load: users with their own address, connection, browser and cookies, who check every response.

wrk and h2load send everything from one address, and h2load can't vary its headers. To keep up with nginx, these clients
encode their requests in advance, and parse little.
"""

import random
import re
import ssl
import struct
from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import hpack
from hyperframe.frame import DataFrame, HeadersFrame, SettingsFrame, WindowUpdateFrame

from tests.lab.bench.machine import NotMeasuredError
from tests.lab.bench.proxy.scenarios import HOST, MIB, PADDING, PREFIXES, Scenario

REQUESTS = 25  # of a user on one connection
LARGE_BODY = random.Random(0).randbytes(MIB)
SYSTEMS = ("X11; Linux x86_64", "Windows NT 10.0; Win64; x64", "Linux; Android 10; K")
LANGUAGES = ("en-US,en;q=0.9", "de-DE,de;q=0.9,en;q=0.8", "pt-BR,pt;q=0.9", "ja")
# Sec-Fetch-Dest, Sec-Fetch-Mode and Accept
KINDS = (
    ("document", "navigate", "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8"),
    ("image", "no-cors", "image/avif,image/webp,image/apng,image/*,*/*;q=0.8"),
    ("script", "no-cors", "*/*"),
    ("empty", "cors", "application/json"),
)
_LENGTH = re.compile(rb"\r\ncontent-length: (\d+)", re.IGNORECASE)
_FRAME_HEADER = struct.Struct("!xHBB4x")  # length (16 KiB at most), type, flags
_END_STREAM = 1
_STATUS_200 = b"\x88"  # in HPACK's static table


@dataclass(frozen=True, slots=True)
class Exchange:
    """An encoded request, and the bodies that are a right response to it."""

    head: bytes
    body: bytes
    expected: tuple[bytes, ...]


def browse(user: int, cookie: str, resource: str) -> Iterator[tuple[str, dict[str, str]]]:
    """The targets and headers of a user's requests. They are the same for every proxy, but for its `cookie`."""
    rng = random.Random(user)
    browser = (
        f"Mozilla/5.0 ({rng.choice(SYSTEMS)}) AppleWebKit/537.36 (KHTML, like Gecko) "
        f"Chrome/{rng.randrange(120, 140)}.0.0.0 Safari/537.36"
    )
    language = rng.choice(LANGUAGES)
    cookies = f"sid={rng.randbytes(16).hex()}; theme=dark"
    if cookie:
        cookies += f"; {cookie}"
    page = "/"
    for _ in range(REQUESTS):
        target = f"{rng.choice((*PREFIXES, '/other/'))}{rng.randrange(10**6)}/{resource}"
        destination, mode, accept = rng.choice(KINDS)
        headers = {
            "user-agent": browser,
            "accept": accept,
            "sec-fetch-site": "same-origin",
            "sec-fetch-mode": mode,
            "sec-fetch-dest": destination,
            "referer": f"https://{HOST}{page}",
            "accept-encoding": "gzip, deflate, br, zstd",
            "accept-language": language,
            "cookie": cookies,
        }
        yield target, headers
        if destination == "document":
            page = target


def script(scenario: Scenario, user: int, cookie: str, servers: Sequence[int]) -> list[Exchange]:
    """What a user sends on a connection. `servers` are the ports of those that may answer."""
    encoder = hpack.Encoder()
    body = LARGE_BODY if scenario.resource == "upload" else b""
    exchanges = []
    for number, (target, headers) in enumerate(browse(user, cookie, scenario.resource)):
        if scenario.http2:
            head = _http2_head(encoder, 2 * number + 1, target, headers)
        else:
            head = _http1_head(target, headers, len(body))
        if scenario.resource == "large":
            expected = (LARGE_BODY,)
        else:
            expected = tuple(f"{port} {target} {PADDING}".encode() for port in servers)
        exchanges.append(Exchange(head, body, expected))
    return exchanges


def _http1_head(target: str, headers: dict[str, str], body_bytes: int) -> bytes:
    method = "POST" if body_bytes else "GET"
    lines = [f"{method} {target} HTTP/1.1", f"Host: {HOST}", "Connection: keep-alive"]
    if body_bytes:
        lines.append(f"Content-Length: {body_bytes}")
    lines += [f"{name.title()}: {value}" for name, value in headers.items()]
    return "\r\n".join([*lines, "", ""]).encode()


def _http2_head(encoder: hpack.Encoder, stream: int, target: str, headers: dict[str, str]) -> bytes:
    fields = [(":method", "GET"), (":authority", HOST), (":scheme", "https"), (":path", target)]
    fields += [(name, value) for name, value in headers.items() if name != "cookie"]
    # Browsers send each cookie as a field of its own.
    fields += [("cookie", cookie) for cookie in headers["cookie"].split("; ")]
    frame = HeadersFrame(stream, encoder.encode(fields), flags=("END_HEADERS", "END_STREAM"))
    return frame.serialize()


class Client:
    """A blocking connection with HTTP/1.1."""

    def __init__(self, sock: ssl.SSLSocket) -> None:
        self.sock = sock

    def _receive(self) -> bytes:
        if data := self.sock.recv(16_384):
            return data
        raise NotMeasuredError("the proxy has closed a connection")

    def read_body(self) -> bytes:
        """Reads a response, which must have the status 200."""
        data = self._receive()
        while b"\r\n\r\n" not in data:
            data += self._receive()
        head, _, start = data.partition(b"\r\n\r\n")
        length = _LENGTH.search(head)
        if not head.startswith(b"HTTP/1.1 200") or length is None:
            raise NotMeasuredError(f"wrong response: {head!r}")
        parts = [start]
        missing = int(length[1]) - len(start)
        while missing > 0:
            parts.append(self._receive())
            missing -= len(parts[-1])
        return b"".join(parts)


class Http2Client(Client):
    """A blocking connection with HTTP/2, and one stream at a time."""

    def __init__(self, sock: ssl.SSLSocket) -> None:
        super().__init__(sock)
        self._buffer = b""
        frames = SettingsFrame().serialize() + WindowUpdateFrame(0, 15 * MIB).serialize()
        sock.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frames)
        self._read_frame()  # the server's settings
        sock.sendall(SettingsFrame(flags=["ACK"]).serialize())

    def _take(self, size: int) -> bytes:
        while len(self._buffer) < size:
            self._buffer += self._receive()
        data = self._buffer[:size]
        self._buffer = self._buffer[size:]
        return data

    def _read_frame(self) -> tuple[int, int, bytes]:
        length, kind, flags = _FRAME_HEADER.unpack(self._take(_FRAME_HEADER.size))
        return kind, flags, self._take(length)

    def read_body(self) -> bytes:
        body = b""
        while True:
            kind, flags, payload = self._read_frame()
            if kind in (SettingsFrame.type, WindowUpdateFrame.type):
                continue
            if kind == DataFrame.type:
                body += payload
            elif kind != HeadersFrame.type or not payload.startswith(_STATUS_200):
                raise NotMeasuredError(f"wrong response: frame of type {kind}, {payload[:60]!r}")
            if flags & _END_STREAM:
                return body


def play(clients: Sequence[Client], scripts: Sequence[Sequence[Exchange]], in_flight: int) -> None:
    """Lets the users take turns until all their requests are answered."""
    waiting: deque[tuple[Client, Exchange]] = deque()
    for exchanges in zip(*scripts, strict=True):
        for client, exchange in zip(clients, exchanges, strict=True):
            if len(waiting) == in_flight:
                check_response(*waiting.popleft())
            client.sock.sendall(exchange.head)
            if exchange.body:
                client.sock.sendall(exchange.body)
            waiting.append((client, exchange))
    for client, exchange in waiting:
        check_response(client, exchange)


def check_response(client: Client, exchange: Exchange) -> None:
    body = client.read_body()
    if body not in exchange.expected:
        raise NotMeasuredError(f"wrong body: {body[:40]!r}, not {exchange.expected[0][:40]!r}")
