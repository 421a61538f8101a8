"""An edge and three regions that speak HTTP/2, for tests of gRPC calls."""

import asyncio
from functools import partial

from gslb.http.listeners.handshakes import with_h2c
from tests.integration.balancer.proxy.frontdoor_cluster import NAMES, WWW, Cluster
from tests.support.clocks.async_wait import until
from tests.support.http.http2_client import Http2Client
from tests.support.http.http2_server import serving

CALL = [
    (":method", "POST"),
    (":scheme", "https"),
    (":authority", WWW),
    (":path", "/a.B/C"),
    ("content-type", "application/grpc"),
    ("te", "trailers"),
]


def echo(name: str):
    """Begins with its name, and returns the request's body when that is complete."""

    async def answer(call):
        call.head(fields=[("content-type", "application/grpc"), ("x-region", name)])
        await until(lambda: call.ended)
        await call.send(bytes(call.body), trailers=[("grpc-status", "0")])

    return serving(answer)


class GrpcCluster(Cluster):
    """Its regions have gRPC servers. `accepted`: the protocols of the connections that each node has accepted."""

    http2 = (*NAMES, "edge")  # the nodes whose listener has it

    async def start(self, **options):
        self.accepted = {name: [] for name in self.ports}
        return await self.run(
            handlers={name: echo(name) for name in NAMES},
            pool={"http2": True},
            door={"listen": [{"address": "127.0.0.1:8080", "http2": True}]},
            **options,
        )

    async def _listen(self, name, node):
        serve = partial(
            with_h2c(node.protocol) if name in self.http2 else node.protocol, b"http", ""
        )

        def accept():
            self.accepted[name].append(serve())
            return self.accepted[name][-1]

        self.listeners[name] = await asyncio.get_running_loop().create_server(
            accept, sock=self.sockets.pop(name)
        )
        self.stops += [self.listeners[name].close, node.close]

    async def call(self, count: int = 1, at: str = "edge") -> set[str]:
        """Makes calls that all run at the same time. Returns the regions that have served them."""
        async with Http2Client(self.ports[at]) as client:
            streams = []
            for _ in range(count):
                streams.append(client.h2.get_next_available_stream_id())
                client.h2.send_headers(streams[-1], CALL)
            client.flush()
            await until(lambda: all(client.replies[stream_id].status for stream_id in streams))
            for stream in streams:
                await client.send(stream, b"%d" % stream)
            replies = [await client.reply(stream) for stream in streams]
        assert [(reply.body, reply.trailers) for reply in replies] == [
            (b"%d" % stream_id, {"grpc-status": "0"}) for stream_id in streams
        ]
        return {reply.fields["x-region"] for reply in replies}
