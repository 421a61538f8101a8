"""A region's proxy that is made from a configuration file, with one server and a client."""

import asyncio
import contextlib
import json
from functools import partial

from gslb.config.compile.plan import compile_plan
from gslb.config.load import load
from gslb.http.listeners.http2_connection import Http2Connection
from tests.integration.balancer.proxy.frontdoor_cluster import WWW, abort, request
from tests.support.http.http2_client import Http2Client, Reply
from tests.support.proxy.proxy_harness import (
    OK,
    answer_ok,
    one_response,
)

INSIDE = "127.0.0.10"


def route(path, **settings):
    return {"match": {"path": path}, "pool": "web", **settings}


class Region:
    """A region with one server, and a client that speaks one version of HTTP."""

    def __init__(self, folder, start, backend, is_http2):
        self._folder = folder
        self._start = start
        self._backend = backend
        self._is_http2 = is_http2
        self.cleanup = contextlib.AsyncExitStack()

    def plan(self, *routes, pool=(), **balancer):
        servers = [{"host": "127.0.0.1", "port": self.server.port}]
        region = {
            "region": "eu",
            "location": {"latitude": 0, "longitude": 0},
            "addresses": ["192.0.2.1"],
            "url": "http://eu.example.test",
            "balancer": {
                "listen": ["127.0.0.1:1"],
                "routes": routes,
                "pools": {"web": {"servers": servers, **dict(pool)}, "plain": {"servers": servers}},
                **balancer,
            },
        }
        (self._folder / "gslb.yaml").write_text("cluster: test\n")
        (self._folder / "eu.yaml").write_text(json.dumps(region))
        return compile_plan(load(self._folder, environment={}), generation=1, region="eu", geo=None)

    async def run(self, *routes, handler=answer_ok, reply=OK, **settings):
        self.server = await self._backend(handler, reply)
        self.running = await self._start(self.plan(*routes, **settings))
        self.port = self.running.port
        if self._is_http2:
            listener = await asyncio.get_running_loop().create_server(
                partial(Http2Connection, self.running.proxy.protocol), "127.0.0.1", 0
            )
            self.cleanup.callback(listener.close)
            self.port = listener.sockets[0].getsockname()[1]

    async def connect(self, source=INSIDE):
        if self._is_http2:
            return await self.cleanup.enter_async_context(Http2Client(self.port, source=source))
        reader, writer = await asyncio.open_connection(
            "127.0.0.1", self.port, local_addr=(source, 0)
        )
        self.cleanup.callback(abort, writer)
        return reader, writer

    async def ask(self, path, headers=(), *, source=INSIDE, body=None, ends=True, **options):
        """Send a request. Its `body` is a list of parts, and is chunked unless it has a length."""
        connection = options.get("connection") or await self.connect(source)
        host = options.get("host", WWW)
        method = options.get("method", "GET" if body is None else "POST")
        headers = dict(headers)
        if self._is_http2:
            stream = connection.request(
                path, method=method, headers=[*headers.items()], end=body is None, host=host
            )
            for part in body or ():
                await connection.send(stream, part, end=False)
            if body is not None and ends:
                await connection.send(stream, b"")
            return await connection.reply(stream)

        reader, writer = connection
        if body is not None and "content-length" not in headers:
            headers["transfer-encoding"] = "chunked"
            body = [b"%x\r\n%b\r\n" % (len(part), part) for part in body] + [b"0\r\n\r\n"] * ends
        lines = [f"{name}: {value}" for name, value in headers.items()]
        writer.write(request(method, *lines, host=host, target=path) + b"".join(body or ()))
        reply = Reply()
        try:
            reply.status, reply.fields, reply.body = await one_response(reader)
            if reply.status == 100:
                reply.interim.append(100)
                reply.status, reply.fields, reply.body = await one_response(reader)
            reply.ended = True
        except asyncio.IncompleteReadError, ConnectionError:
            pass
        return reply

    async def status(self, *args, **options):
        return (await self.ask(*args, **options)).status
