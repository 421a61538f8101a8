"""The clients. They use the tests' own readers for HTTP/1, and the library h2."""

import asyncio
import contextlib
import functools
import gzip
import itertools
import re
import socket
import ssl
from collections.abc import AsyncIterator, Callable, Mapping
from compression import zstd
from dataclasses import dataclass, field, replace
from typing import Literal
from urllib.parse import urlsplit

from h2.exceptions import StreamClosedError

from tests.lab.combinations.draft import PROXY, Draft, Keys
from tests.lab.combinations.servers import FOREVER_S, PROXY_V2, Arrival, Servers
from tests.lab.combinations.site import ALIAS, WWW, ServerId, Site
from tests.support.clocks.async_wait import until
from tests.support.http.http2_client import Http2Client
from tests.support.proxy.proxy_harness import fields_of, read_body, read_head

CLIENT = "127.1.1.2"
FORGED = "192.0.2.99"  # what a client claims in X-Forwarded-For
FRAME = b"\x81\x82\0\0\0\0hi"  # of a WebSocket
COOKIE = re.compile(r"(?:^|, )([\w-]+=[^;,]*)")  # in the joined fields Set-Cookie
PATIENCE_S = 300.0  # a request may be parked during a restart on a busy machine
LEFT = 499  # the status of a request whose client has left before the response

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


@dataclass(frozen=True)
class Request:
    """What a client sends, and where.

    Attributes:
        path: The beginning of the path, which selects a route.
        pool: The pool that this route leads to, or None if no server may get the request.
        action: What the server does: see servers.py.
        waits_for_server: After `100 Continue`, the client sends the end of its body only when a server has the head.
        leaves: The client disconnects after an interim response, or after the final head.
    """

    name: str
    path: str = "/app"
    pool: str | None = "web"
    host: str = WWW
    method: str = "GET"
    action: str = ""
    fields: Mapping[str, str] = field(default_factory=dict)
    body: bytes = b""
    is_chunked: bool = False
    waits_for_server: bool = False
    wants_hints: bool = False
    leaves: Literal["early", "late"] | None = None
    version: Literal["1.0", "1.1", "2"] = "1.1"
    client: str = CLIENT
    has_certificate: bool = True
    has_tls_1_3: bool = True
    node: str = "eu"
    listener: str = "main"


@dataclass
class Visit:
    """A request that was sent, with what its client and the servers have seen so far.

    `status` is 0 without a response, and `body` is None if that was visibly incomplete. `entry` is the node at
    which the client began, before any redirect.
    """

    request: Request
    id: str
    scheme: str
    all_arrivals: list[Arrival]  # with the copies for a mirror
    status: int = 0
    fields: dict[str, str] = field(default_factory=dict)
    body: bytes | None = None
    entry: str = ""

    def __str__(self) -> str:
        request = self.request
        error = self.fields.get("x-gslb-error", "")
        where = f"HTTP/{request.version} at {request.node}/{request.listener}"
        return f"{request.name} ({where}, id={self.id}: {self.status} {error})".replace(" )", ")")

    @property
    def query(self) -> str:
        hints = "&hints=1" if self.request.wants_hints else ""
        return f"id={self.id}&do={self.request.action}{hints}"

    @property
    def target(self) -> str:
        return f"{self.request.path}/x?{self.query}"

    @property
    def is_accepted(self) -> bool:
        """Whether the connection has led to a response, or to an interim one."""
        return self.status != 0

    @property
    def arrivals(self) -> list[Arrival]:
        return [arrival for arrival in self.all_arrivals if arrival.server.pool != "mirror"]

    @property
    def server(self) -> ServerId | None:
        """The server whose response the client has got."""
        name = self.fields.get("x-server")
        return ServerId(*name.split("/")) if name else None

    @property
    def region(self) -> str | None:
        return self.server and self.server.region

    @property
    def redirected_to(self) -> str | None:
        """The region to which gslb itself has redirected the client."""
        return self.fields.get("x-gslb-region") if self.status in {302, 307} else None

    def host_at(self, arrival: Arrival) -> str:
        """Return the host that a server's region was asked for."""
        has_left = arrival.server.region != self.request.node
        # A region's own name is forwarded under the public name of its service.
        is_own_name = self.request.host.startswith((f"{self.request.node}.example.", "127."))
        return ALIAS if has_left and is_own_name else self.request.host

    def decoded_body(self) -> bytes:
        assert self.body is not None
        match self.fields.get("content-encoding"):
            case "gzip":
                return gzip.decompress(self.body)
            case "zstd":
                return zstd.ZstdDecompressor().decompress(self.body)
        return self.body


class Client:
    """Sends requests as the listeners of `draft` want them, and keeps all `visits`."""

    def __init__(self, draft: Draft, servers: Servers) -> None:
        self.draft = draft
        self.visits: list[Visit] = []
        self._servers = servers
        self._numbers = itertools.count(1)

    async def send(self, request: Request) -> Visit:
        """Send a request on a new connection, and follow redirects to regions. Return the last visit."""
        entry = request.node
        for _ in range(3):  # the front door, a region that can't serve, and one that can
            [visit] = await self.send_in_session(request)
            visit.entry = entry
            if visit.redirected_to is None:
                break
            host = urlsplit(visit.fields["location"]).netloc
            version = request.version
            if version == "2" and not self.draft.hop.get("http2"):
                version = "1.1"
            request = replace(
                request, node=visit.redirected_to, listener="hop", host=host, version=version
            )
        return visit

    async def send_in_session(self, *requests: Request) -> list[Visit]:
        """Send requests on one connection. After the first, they have its cookies, and are pipelined."""
        visits = [self._new_visit(request) for request in requests]
        # What the client has seen until then is judged later.
        with contextlib.suppress(OSError, asyncio.IncompleteReadError):
            async with asyncio.timeout(PATIENCE_S), self._connect(visits[0]) as streams:
                if requests[0].version == "2":
                    await self._exchange_http2(visits[0], streams)
                else:
                    await self._exchange_http1(visits[:1], "", *streams)
                    cookies = COOKIE.findall(visits[0].fields.get("set-cookie", ""))
                    await self._exchange_http1(visits[1:], "; ".join(cookies), *streams)
        self.visits += visits
        return visits

    def _new_visit(self, request: Request) -> Visit:
        number = str(next(self._numbers))
        has_tls = "tls" in self.draft.listener(request.node, request.listener)
        return Visit(
            request, number, "https" if has_tls else "http", self._servers.arrivals[number]
        )

    def _fields(self, request: Request) -> dict[str, str]:
        listener = self.draft.listener(request.node, request.listener)
        is_local = listener["address"].startswith("unix:") and "proxy_protocol" not in listener
        is_behind_proxy = is_local or PROXY in self.draft.trusted_proxies
        fields = {
            "accept": "application/json",
            "user-agent": 'a "quoted" name',
            "x-forwarded-for": request.client if is_behind_proxy else FORGED,
            "x-user": request.name,
            "x-secret": "1",
        }
        if request.body and not request.is_chunked:
            fields["content-length"] = str(len(request.body))
        return fields | dict(request.fields)

    # Connections

    @contextlib.asynccontextmanager
    async def _connect(self, visit: Visit) -> AsyncIterator[Streams]:
        request = visit.request
        listener = self.draft.listener(request.node, request.listener)
        source = PROXY if PROXY in self.draft.trusted_proxies else request.client
        sock = await _open_socket(listener, source, is_v2=int(visit.id) % 2 == 0)
        tls = {}
        if "tls" in listener:
            context = _tls_context(
                self.draft.site, request.version, request.has_certificate, request.has_tls_1_3
            )
            tls = {"ssl": context, "server_hostname": request.host.partition(":")[0]}
        reader, writer = await asyncio.open_connection(sock=sock, **tls)
        try:
            yield reader, writer
        finally:
            writer.transport.abort()

    # HTTP/1

    async def _exchange_http1(
        self,
        visits: list[Visit],
        cookies: str,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
    ) -> None:
        for visit in visits:
            request = visit.request
            fields = {"host": request.host, **self._fields(request)}
            if cookies:
                fields["cookie"] = cookies
            if request.is_chunked:
                fields["transfer-encoding"] = "chunked"
            lines = [f"{request.method} {visit.target} HTTP/{request.version}"]
            lines += [f"{name}: {value}" for name, value in fields.items()]
            writer.write("\r\n".join([*lines, "", ""]).encode())
            if "expect" not in fields:
                writer.write(_framed_body(request))
        for visit in visits:
            await self._read_http1(visit, reader, writer)

    async def _read_http1(
        self, visit: Visit, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        request = visit.request
        while (status := int((head := await read_head(reader)).split()[1])) in {100, 103}:
            if request.leaves == "early":
                visit.status = LEFT
                return
            if status == 100:
                writer.write(_framed_body(request)[:-1])
                if request.waits_for_server:
                    await until(lambda: visit.query in self._servers.begun, PATIENCE_S)
                writer.write(_framed_body(request)[-1:])
        visit.status = status
        visit.fields = fields_of(head)
        if request.leaves == "late" and visit.server:
            return
        if request.action == "cut":
            self._servers.released.add(visit.id)

        if status == 101:
            writer.write(FRAME)
            visit.body = await reader.readexactly(len(FRAME))
            if request.action == "wait":
                await _until_closed(reader, lambda: visit.id in self._servers.released)
        elif request.method == "HEAD" or status == 304:
            visit.body = b""
        elif visit.fields.keys() & {"content-length", "transfer-encoding"}:
            visit.body = await read_body(reader, head)
        else:
            visit.body = await reader.read()

    # HTTP/2

    async def _exchange_http2(self, visit: Visit, streams: Streams) -> None:
        request = visit.request
        async with Http2OnStreams(streams) as client:
            stream = client.request(
                visit.target,
                method=request.method,
                headers=list(self._fields(request).items()),
                end=not request.body,
                host=request.host,
                scheme=visit.scheme,
            )
            reply = client.replies[stream]

            def has_head() -> bool:
                return bool(reply.status or reply.reset is not None or client.closed)

            if request.leaves == "early" or "expect" in request.fields:
                await until(lambda: bool(reply.interim) or has_head(), PATIENCE_S)
            if request.leaves == "early" and not has_head():
                visit.status = LEFT
                return
            if request.body and not has_head():
                await client.upload(stream, request.body, has_head)

            await until(has_head, PATIENCE_S)
            visit.status = reply.status
            visit.fields = reply.fields
            if request.leaves == "late" and visit.server:
                return
            if request.action == "cut":
                self._servers.released.add(visit.id)
            await client.reply(stream)
            visit.body = reply.body if reply.ended else None


class Http2OnStreams(Http2Client):
    def __init__(self, streams: Streams) -> None:
        super().__init__(port=0)
        self._streams = streams

    async def _connect(self) -> Streams:
        return self._streams

    async def upload(self, stream: int, body: bytes, is_answered: Callable[[], bool]) -> None:
        """Send a body, until gslb answers without wanting the rest."""
        sending = asyncio.create_task(self.send(stream, body))
        await until(lambda: sending.done() or is_answered(), PATIENCE_S)
        sending.cancel()
        with contextlib.suppress(asyncio.CancelledError, StreamClosedError):
            await sending


@functools.cache
def _tls_context(site: Site, version: str, has_certificate: bool, has_1_3: bool) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=site.authority.file)
    context.set_alpn_protocols(["h2" if version == "2" else "http/1.1"])
    if not has_1_3:
        context.maximum_version = ssl.TLSVersion.TLSv1_2
    if has_certificate:
        context.load_cert_chain(site.of_all.certificate, site.of_all.key)
    return context


async def _until_closed(reader: asyncio.StreamReader, is_released: Callable[[], bool]) -> None:
    reading = asyncio.create_task(reader.read(1))
    await until(lambda: reading.done() or is_released(), FOREVER_S)
    reading.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await reading


async def _open_socket(listener: Keys, source: str, *, is_v2: bool) -> socket.socket:
    """Connect, and send a PROXY header if the listener expects one."""
    loop = asyncio.get_running_loop()
    host, _, rest = listener["address"].partition(":")
    sock = socket.socket(socket.AF_UNIX if host == "unix" else socket.AF_INET)
    sock.setblocking(False)
    has_header = listener.get("proxy_protocol")
    if host != "unix" and not has_header:
        sock.bind((source, 0))
    await loop.sock_connect(sock, rest if host == "unix" else (host, int(rest)))
    if has_header and is_v2:
        addresses = socket.inet_aton(source) + socket.inet_aton("127.0.0.1")
        await loop.sock_sendall(sock, PROXY_V2 + b"\x21\x11\0\x0c" + addresses + b"\4\0\0\x50")
    elif has_header:
        await loop.sock_sendall(sock, f"PROXY TCP4 {source} 127.0.0.1 1024 80\r\n".encode())
    return sock


def _framed_body(request: Request) -> bytes:
    if not request.is_chunked:
        return request.body
    pieces = request.body[:999], request.body[999:], b""
    return b"".join(b"%x\r\n%b\r\n" % (len(piece), piece) for piece in pieces)
