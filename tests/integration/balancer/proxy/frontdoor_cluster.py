"""An edge and three regions in one event loop, for tests of requests that the front door forwards."""

import asyncio
import json
import socket
import time
from dataclasses import replace
from functools import partial

from gslb.balancer.proxy.proxy import Proxy
from gslb.config.compile.plan import compile_plan
from gslb.config.load import load
from gslb.edge.frontdoor.frontdoor import FrontDoor
from gslb.model import RegionStatus, State, Status, World
from gslb.steering.geo.locate import Locator
from tests.support.clocks.steady_loop import now_s
from tests.support.clusters.sandbox import free_port
from tests.support.measuring.counters import local_counters
from tests.support.proxy.proxy_harness import OK, answer_ok, one_response

WWW = "www.example.com"
NAMES = ("eu", "us", "ap")
CLIENT = "127.0.0.77"
ORDER = ["eu", "ap", "us"]  # of steering: not that of the pool


def request(method="GET", *fields, body=b"", host=WWW, target="/a?b=c"):
    length = [f"Content-Length: {len(body)}"] if body else []
    return (
        "\r\n".join(
            (f"{method} {target} HTTP/1.1", f"Host: {host}", *fields, *length, "", "")
        ).encode()
        + body
    )


def abort(writer):
    """Keep the writer itself until then: one that is no longer used closes its connection."""
    writer.transport.abort()


def states(generation=1, **overrides):
    return Status(generation, {name: RegionStatus(overrides.get(name, State.UP)) for name in NAMES})


class Cluster:
    """Each region has one server, which answers with the region's name."""

    def __init__(self, folder, backend):
        self.folder = folder
        self.backend = backend
        self.stops = []
        self.sockets = {
            name: socket.create_server(("127.0.0.1", free_port())) for name in (*NAMES, "edge")
        }
        self.ports = {name: sock.getsockname()[1] for name, sock in self.sockets.items()}
        self.servers = {}
        self.regions = {}
        self.region_counters = {}
        self.listeners = {}

    def plan(
        self,
        region=None,
        *,
        service=(),
        door=(),
        pool=(),
        balancer=(),
        urls=(),
        top=(),
        secret=b"shared",
    ):
        steered = {"regions": NAMES, "steering": [{"failover": {"order": ORDER}}], **dict(service)}
        files = {
            "gslb": {
                "cluster": "test",
                "edge": {"frontdoor": {"listen": ["127.0.0.1:8080"], **dict(door)}},
                "secrets": {"cookie": {"env": "KEY"}},
                "zones": {"example.com": {"nameservers": {"ns1": ["192.0.2.53"]}}},
                **dict(top),
                "services": {WWW: steered},
            }
        }
        for index, name in enumerate(NAMES):
            web = {
                "servers": [{"id": "s", "host": "127.0.0.1", "port": self.servers[name].port}],
                **dict(pool),
            }
            files[name] = {
                "region": name,
                "location": {"latitude": index, "longitude": 0},
                "addresses": [f"192.0.2.{index + 1}"],
                "url": dict(urls).get(name, f"http://127.0.0.1:{self.ports[name]}"),
                "balancer": {
                    "listen": [f"127.0.0.1:{self.ports[name]}"],
                    "admin": f"127.0.0.1:{index + 2}",
                    "pools": {"web": web},
                    **dict(balancer),
                },
            }
        for name, content in files.items():
            (self.folder / f"{name}.yaml").write_text(json.dumps(content))
        config = load(self.folder, environment={"KEY": "s" * 32})
        return replace(
            compile_plan(config, generation=1, region=region, geo=None), session_secret=secret
        )

    async def run(self, *, handlers=(), secret=b"shared", clock=time.monotonic, **options):
        for name in NAMES:
            reply = OK.replace(b"ok", name.encode())
            self.servers[name] = await self.backend(dict(handlers).get(name, answer_ok), reply)
        for name in NAMES:
            plan = self.plan(name, **options)
            self.region_counters[name] = counters = local_counters(plan)
            self.regions[name] = proxy = Proxy(plan, counters, clock=clock), plan
            proxy[0].swap(World(plan, states()))
            await self._listen(name, proxy[0])
        self.world = World(self.plan(secret=secret, **options), states())
        self.counters = local_counters(self.world.plan)
        self.door = FrontDoor(
            self.world, Locator(None, self.world.plan.services), self.counters, clock=now_s
        )
        await self._listen("edge", self.door)
        return self

    async def _listen(self, name, node):
        loop = asyncio.get_running_loop()
        self.listeners[name] = await loop.create_server(node.protocol, sock=self.sockets.pop(name))
        self.stops += [self.listeners[name].close, node.close]

    def edge_sees(self, status=None, plan=None):
        self.world = World(plan or self.world.plan, status or self.world.status)
        self.door.swap(self.world, Locator(None, self.world.plan.services), self.counters)

    def region_sees(self, name, **changes):
        proxy, plan = self.regions[name]
        proxy.swap(World(plan, replace(states(2), **changes)))

    def kill(self, name):
        self.listeners[name].close()
        self.regions[name][0].close()

    async def connect(self):
        reader, writer = await asyncio.open_connection(
            "127.0.0.1", self.ports["edge"], local_addr=(CLIENT, 0)
        )
        self.stops.append(partial(abort, writer))
        return reader, writer

    async def ask(self, *args, **options):
        reader, writer = await self.connect()
        writer.write(request(*args, **options))
        return await one_response(reader)

    async def who(self, *args, **options):
        """The region that has served a request, or the status if none has."""
        status, _, body = await self.ask(*args, **options)
        return body.decode() if status == 200 else status
