"""Mixed traffic, which takes workers through the ways in which a request can begin and end.

A fault may fail any of these exchanges, so failures only go to `traffic.log`. clients.py judges what clients may
notice.
"""

import asyncio
import contextlib
import random
import ssl
import threading
import time
from collections import Counter
from collections.abc import AsyncIterator
from typing import Self

from h2.exceptions import H2Error

from tests.lab.chaos.hosts import ADDRESSES
from tests.lab.chaos.soak.cluster import SERVICE, SPARED, TCP_PORT, TLS_PORT, SoakHosts
from tests.lab.combinations.client import Http2OnStreams, Streams
from tests.support.clocks.async_wait import until
from tests.support.proxy.proxy_harness import fields_of, read_body, read_head

PAUSE_S = 0.2
TIMEOUT_S = 10.0
ABORT_AFTER_S = 0.1
UPLOAD = bytes(1_200_000)  # large enough for a temporary file


class Traffic:
    """Starts an exchange every PAUSE_S, on a new connection to a front door or a region."""

    def __init__(self, hosts: SoakHosts, seed: int) -> None:
        self.started, self.completed = Counter[str](), Counter[str]()
        self._hosts, self._random = hosts, random.Random(seed)
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run)
        self._tls = {}
        for protocol in ("http/1.1", "h2"):
            self._tls[protocol] = ssl.create_default_context(cafile=hosts.authority.file)
            self._tls[protocol].set_alpn_protocols([protocol])
        self.exchanges = {
            "pages with TLS": lambda node: self._http1(node, "/", "/", "/download"),
            "streams": lambda node: self._http1(node, "/stream"),
            "uploads": lambda node: self._http1(node, "/", body=UPLOAD),
            "pages and streams with HTTP/2": self._http2,
            "TCP sessions": self._tcp,
            "aborted waits": lambda node: self._abort(node, self._head("/slow")),
            "aborted streams": lambda node: self._abort(node, self._head("/stream")),
            "aborted uploads": lambda node: self._abort(
                node, self._head("/", len(UPLOAD)) + UPLOAD[:100_000]
            ),
            "aborts with HTTP/2": self._abort_http2,
        }

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()

    def _run(self) -> None:
        with self._hosts.on("clients"):
            asyncio.run(self._send())

    async def _send(self) -> None:
        nodes = (*self._hosts.nodes, *SPARED, *SPARED)
        async with asyncio.TaskGroup() as tasks:
            while not self._stop.is_set():
                name = self._random.choice(list(self.exchanges))
                tasks.create_task(self._count(name, self._random.choice(nodes)))
                await asyncio.sleep(PAUSE_S)

    async def _count(self, name: str, node: str) -> None:
        self.started[name] += 1
        try:
            async with asyncio.timeout(TIMEOUT_S):
                await self.exchanges[name](node)
        except (OSError, EOFError, H2Error, AssertionError) as error:
            line = f"{time.strftime('%H:%M:%S')} {name} at {node}: {error!r:.300}"
            with (self._hosts.folder / "traffic.log").open("a") as log:
                print(line, file=log)
        else:
            self.completed[name] += 1

    @contextlib.asynccontextmanager
    async def _connect(self, node: str, protocol: str) -> AsyncIterator[Streams]:
        reader, writer = await asyncio.open_connection(
            ADDRESSES[node], TLS_PORT, ssl=self._tls[protocol], server_hostname=SERVICE
        )
        try:
            yield reader, writer
        finally:
            with contextlib.suppress(AttributeError):
                writer.transport.abort()

    def _head(self, path: str, length: int = 0) -> bytes:
        """Each request is that of a new user, whose session must expire."""
        return (
            f"{'POST' if length else 'GET'} {path} HTTP/1.1\r\nHost: {SERVICE}\r\n"
            f"X-User: {self._random.getrandbits(64)}\r\nContent-Length: {length}\r\n\r\n"
        ).encode()

    async def _fetch(self, streams: Streams, path: str, body: bytes = b"") -> bool:
        """Return whether the connection stays open."""
        reader, writer = streams
        writer.write(self._head(path, len(body)) + body)
        head = await read_head(reader)
        await read_body(reader, head)
        assert head.startswith(b"HTTP/1.1 200"), head
        return fields_of(head).get("connection") != "close"

    async def _http1(self, node: str, *paths: str, body: bytes = b"") -> None:
        async with self._connect(node, "http/1.1") as streams:
            for path in paths:
                if not await self._fetch(streams, path, body):
                    break

    async def _http2(self, node: str) -> None:
        async with self._connect(node, "h2") as streams, Http2OnStreams(streams) as client:
            opened = [client.request(path, host=SERVICE) for path in ("/", "/download", "/stream")]
            upload = client.request("/", method="POST", host=SERVICE, end=False)
            await client.send(upload, UPLOAD[:100_000])
            replies = [await client.reply(stream) for stream in (*opened, upload)]
        assert {(reply.status, reply.ended) for reply in replies} == {(200, True)}

    async def _tcp(self, node: str) -> None:
        region = node if node in self._hosts.regions else self._random.choice(self._hosts.regions)
        reader, writer = await asyncio.open_connection(ADDRESSES[region], TCP_PORT)
        with contextlib.closing(writer):
            await self._fetch((reader, writer), "/")

    async def _abort(self, node: str, request: bytes) -> None:
        async with self._connect(node, "http/1.1") as (_, writer):
            writer.write(request)
            await asyncio.sleep(self._random.uniform(0, 2 * ABORT_AFTER_S))

    async def _abort_http2(self, node: str) -> None:
        """Reset one stream, and leave with two others open."""
        async with self._connect(node, "h2") as streams, Http2OnStreams(streams) as client:
            first, _ = (client.request("/stream", host=SERVICE) for _ in range(2))
            client.request("/", method="POST", host=SERVICE, end=False)
            await until(lambda: client.replies[first].status or client.closed)
            client.h2.reset_stream(first)
            client.flush()
            await asyncio.sleep(ABORT_AFTER_S)
        assert client.replies[first].status == 200
