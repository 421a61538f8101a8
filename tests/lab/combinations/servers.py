"""The servers of all pools. They record each request, and its parameter `do` says how they answer.

A reload can change the protocol of a pool, so they recognise PROXY headers, TLS and HTTP/2 by the first bytes.
"""

import asyncio
import base64
import contextlib
import functools
import hashlib
import random
import socket
import ssl
from collections import defaultdict
from collections.abc import Coroutine
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import parse_qsl

from h2.errors import ErrorCodes

from tests.lab.combinations.site import ServerId, Site
from tests.support.clocks.async_wait import until
from tests.support.http import http2_server
from tests.support.proxy.proxy_harness import fields_of, read_body, read_head

TEXT = base64.b64encode(random.Random(1).randbytes(150_000))
WEBSOCKET_GUID = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"  # RFC 6455 §1.3
PROXY_V2 = b"\r\n\r\n\0\r\nQUIT\n"
FOREVER_S = 3600.0


def digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


@dataclass
class Connection:
    """A connection to a server. `proxied` has the version of its PROXY header, and the client in it."""

    server: ServerId
    is_unix: bool
    proxied: tuple[str, str] | None = None
    has_tls: bool = False
    sni: str | None = None
    has_certificate: bool = False
    is_http2: bool = False
    is_closed: bool = False


@dataclass(frozen=True, eq=False)
class Arrival:
    """A complete request, as a server has received it."""

    connection: Connection
    path: str
    query: dict[str, str]
    fields: dict[str, str]
    body: bytes

    @property
    def server(self) -> ServerId:
        return self.connection.server


@dataclass
class Answer:
    """A response, in any version of HTTP. Without a `status`, the request is reset instead."""

    status: int | None
    fields: dict[str, str] = field(default_factory=dict)
    pieces: list[bytes] = field(default_factory=list)
    is_cut: bool = False


class Servers:
    """Use it in one event loop.

    Attributes:
        arrivals: By the parameter `id`, which health checks lack.
        begun: The queries of the requests whose heads have arrived.
        released: The IDs of requests with `do=wait` that may be answered now.
    """

    def __init__(self, site: Site) -> None:
        self.arrivals = defaultdict[str, list[Arrival]](list)
        self.begun: set[str] = set()
        self.released: set[str] = set()
        self._site = site
        self._listening: dict[ServerId, list[asyncio.Task[None]]] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    async def start(self, server: ServerId) -> None:
        path = self._site.socket_path(*server)
        Path(path).unlink(missing_ok=True)
        sockets = (
            socket.create_server(("127.0.0.1", self._site.ports[server])),
            socket.create_server(path, family=socket.AF_UNIX),
        )
        self._listening[server] = [self._spawn(self._accept(server, sock)) for sock in sockets]

    async def stop(self, server: ServerId) -> None:
        """Refuse new connections, and keep the others."""
        for task in self._listening.pop(server):
            task.cancel()

    def _spawn(self, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _accept(self, server: ServerId, listener: socket.socket) -> None:
        with listener:
            listener.setblocking(False)
            while True:
                sock, _ = await asyncio.get_running_loop().sock_accept(listener)
                self._spawn(self._serve(sock, Connection(server, sock.family == socket.AF_UNIX)))

    async def _serve(self, sock: socket.socket, connection: Connection) -> None:
        # gslb may close a connection at any point.
        with sock, contextlib.suppress(OSError, asyncio.IncompleteReadError):
            connection.proxied = await _read_proxy_header(sock)
            reader, writer = await self._open_streams(sock, connection)
            try:
                if connection.is_http2:
                    serve = http2_server.serving(lambda call: self._answer_http2(connection, call))
                    await serve(None, reader, writer)
                else:
                    while await self._answer_http1(connection, reader, writer):
                        pass
            finally:
                writer.close()
                connection.is_closed = True

    async def _open_streams(
        self, sock: socket.socket, connection: Connection
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        first = await _peek(sock)
        connection.has_tls = first.startswith(b"\x16")
        connection.is_http2 = first.startswith(b"PRI ")

        loop = asyncio.get_running_loop()
        reader = asyncio.StreamReader()
        transport, protocol = await loop.connect_accepted_socket(
            lambda: asyncio.StreamReaderProtocol(reader),
            sock.dup(),
            ssl=self._tls if connection.has_tls else None,
        )
        if tls := transport.get_extra_info("ssl_object"):
            connection.is_http2 = tls.selected_alpn_protocol() == "h2"
            connection.has_certificate = bool(tls.getpeercert())
            connection.sni = getattr(tls, "sni", None)
        return reader, asyncio.StreamWriter(transport, protocol, reader, loop)

    @functools.cached_property
    def _tls(self) -> ssl.SSLContext:
        site = self._site
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=site.authority.file)
        context.load_cert_chain(site.of_all.certificate, site.of_all.key)
        context.verify_mode = ssl.CERT_OPTIONAL
        context.set_alpn_protocols(["h2", "http/1.1"])
        context.sni_callback = lambda tls, name, _: setattr(tls, "sni", name)
        return context

    async def _answer_http1(
        self, connection: Connection, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> bool:
        """Answer one request. Return whether the connection stays open."""
        head = await read_head(reader)
        method, target, _ = head.decode("latin-1").split(" ", 2)
        fields = fields_of(head)
        self.begun.add(target.partition("?")[2])
        if "expect" in fields:
            writer.write(_head(100, {}))
        arrival = self._record(connection, target, fields, await read_body(reader, head))
        if "upgrade" in fields:
            await _echo_websocket(fields["sec-websocket-key"], reader, writer)
            return False
        if "hints" in arrival.query:
            writer.write(_head(103, {"link": "</a>; rel=preload"}))

        answer = await self._answer(arrival)
        if answer.status is None:
            return False
        pieces = answer.pieces
        until_close = arrival.query.get("do") == "eof"
        if pieces and "content-length" not in answer.fields and not until_close:
            answer.fields["transfer-encoding"] = "chunked"
            pieces = [b"%x\r\n%b\r\n" % (len(piece), piece) for piece in (*pieces, b"")]
        writer.write(_head(answer.status, answer.fields))
        for piece in pieces if method != "HEAD" else ():
            writer.write(piece)
            await writer.drain()
        if answer.is_cut:
            await self._wait_for_release(arrival)
        return not (answer.is_cut or until_close or fields.get("connection") == "close")

    async def _answer_http2(self, connection: Connection, call: http2_server.Call) -> None:
        self.begun.add(call.fields[":path"].partition("?")[2])
        if "expect" in call.fields:
            call.head(100)
        await until(lambda: call.ended or call.reset is not None, FOREVER_S)
        if not call.ended:
            return
        fields = call.fields | {"host": call.fields[":authority"]}
        arrival = self._record(connection, fields[":path"], fields, bytes(call.body))
        if "hints" in arrival.query:
            call.head(103, [("link", "</a>; rel=preload")])

        answer = await self._answer(arrival)
        if answer.status is not None:
            call.head(answer.status, list(answer.fields.items()))
            body = b"" if fields[":method"] == "HEAD" else b"".join(answer.pieces)
            await call.send(body, end=not answer.is_cut)
        if answer.is_cut:
            await self._wait_for_release(arrival)
        if answer.status is None or answer.is_cut:
            call.refuse(ErrorCodes.INTERNAL_ERROR)

    def _record(
        self, connection: Connection, target: str, fields: dict[str, str], body: bytes
    ) -> Arrival:
        path, _, query = target.partition("?")
        arrival = Arrival(connection, path, dict(parse_qsl(query)), fields, body)
        self.arrivals[arrival.query.get("id", "")].append(arrival)
        return arrival

    async def _wait_for_release(self, arrival: Arrival) -> None:
        await until(lambda: arrival.query["id"] in self.released, FOREVER_S)

    async def _answer(self, arrival: Arrival) -> Answer:
        action = arrival.query.get("do", "")
        if action == "hang":
            await asyncio.sleep(FOREVER_S)
        if action == "wait":
            await self._wait_for_release(arrival)

        tries = self.arrivals[arrival.query.get("id", "")]
        is_first = not any(
            other.server.pool == arrival.server.pool for other in tries[: tries.index(arrival)]
        )
        if action == "reset" or (action == "reset-once" and is_first):
            return Answer(None)
        failures = {f"fail-at-{place}" for place in arrival.server}
        if action in failures or (action == "fail-once" and is_first):
            action = "500"
        return _response(arrival, action)


def _response(arrival: Arrival, action: str) -> Answer:
    status = int(action) if action.isdigit() else 200
    body = TEXT if action in {"large", "eof", "cut"} else TEXT[:3000]
    fields = {"content-type": "text/plain", "etag": '"e"', "x-powered-by": "tests"}
    fields["x-server"] = "/".join(arrival.server)
    if status == 304:
        return Answer(status, fields)
    if status == 302:
        scheme = "https" if arrival.connection.has_tls else "http"
        fields["location"] = f"{scheme}://{arrival.fields['host']}/login"
    if action == "login":
        fields["set-cookie"] = f"sid={arrival.query['id']}"
    if "range" in arrival.fields:
        status = 206
        body = body[:2000]
        fields["content-range"] = "bytes 0-1999/3000"

    fields["x-digest"] = digest(body)
    if action == "events":
        fields["content-type"] = "text/event-stream"
        return Answer(status, fields, [body[:1000], body[1000:]])
    if action != "eof":
        fields["content-length"] = str(len(body))
    if action == "cut":
        return Answer(status, fields, [body[:150_000]], is_cut=True)
    return Answer(status, fields, [body])


def _head(status: int, fields: dict[str, str]) -> bytes:
    lines = [f"HTTP/1.1 {status} X", *(f"{name}: {value}" for name, value in fields.items())]
    return "\r\n".join([*lines, "", ""]).encode()


async def _echo_websocket(
    key: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    proof = hashlib.sha1((key + WEBSOCKET_GUID).encode(), usedforsecurity=False).digest()
    fields = {"connection": "Upgrade", "upgrade": "websocket"}
    writer.write(_head(101, fields | {"sec-websocket-accept": base64.b64encode(proof).decode()}))
    while data := await reader.read(1000):
        writer.write(data)


async def _peek(sock: socket.socket) -> bytes:
    """Return the next bytes, and leave them in the socket. gslb writes each first message at once."""
    loop = asyncio.get_running_loop()
    readable = asyncio.Event()
    loop.add_reader(sock, readable.set)
    try:
        await readable.wait()
    finally:
        loop.remove_reader(sock)
    return sock.recv(200, socket.MSG_PEEK)


async def _read_proxy_header(sock: socket.socket) -> tuple[str, str] | None:
    """Return its version and its source address, which is empty for a health check."""
    first = await _peek(sock)
    if first.startswith(b"PROXY "):
        words = sock.recv(first.index(b"\n") + 1).decode().split()
        return "v1", words[2] if len(words) > 2 else ""
    if first.startswith(PROXY_V2):
        source = sock.recv(16 + int.from_bytes(first[14:16]))[16:20]
        return "v2", socket.inet_ntoa(source) if source else ""
    return None
