"""The simulated cluster: gslb's own nodes with `workers: 0`, servers, Redis and a webhook."""

from __future__ import annotations

import asyncio
import json
import logging
import traceback
from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path
from typing import Any

import fakeredis
from aiohttp import web
from fakeredis._socket import FakeSocket

from gslb.admin.operators import fingerprint
from gslb.config.files.zone_cache import ZoneCache
from gslb.control.nodes import host_resources
from gslb.control.plans import prefix_table_builder
from gslb.control.plans.start_config import Starter
from gslb.node.start import open_node
from gslb.node.supervisor.single_process import serve
from gslb.runtime.context import CommandLineSettings, NodeContext, NodeOptions
from gslb.runtime.handover import Inherited
from gslb.tools.demo.embedded_store import FakeRedisProtocol
from tests.simulation.event_loop import hash_by_creation
from tests.simulation.network import network
from tests.simulation.processes import Host, Process, clock, current_process
from tests.simulation.scenario import LOCATIONS, STORE, Scenario, servers_of
from tests.simulation.trace import FENCE_REGION, FENCED, NEAREST, Notification, Trace

RECEIVER = "webhook"
DNS_PORT = 53
HTTP_PORT = 80
REDIS_PORT = 6379
ADMIN_PORT = 9470  # on the loopback of each node's host
TOKEN = "gslb_simulated-operator"
CLUSTER_KEY = "k" * 64


def prepare() -> None:
    """Replace the parts of gslb and fakeredis that depend on the real machine."""
    host_resources.measure = lambda *_: []
    # A child process builds these tables. Until it has finished, an edge uses the GeoIP database.
    prefix_table_builder.build = lambda _: asyncio.get_running_loop().create_future()
    hash_by_creation(FakeSocket)  # the subscribers of a channel are in a set


class Program:
    """What runs on a host. It can be killed and started again.

    Args:
        host: Where it runs.
        main: Starts the program; it may return while its servers go on.
    """

    def __init__(self, host: Host, main: Callable[[], Coroutine[Any, Any, object]]) -> None:
        self.host = host
        self._main = main

    def start(self) -> None:
        self.process = Process(self.host)
        self.task = self.process.start(self._main())

    def kill(self) -> None:
        self.process.kill()
        network.close_sockets(self.process)


class Node(Program):
    """An edge, or the node of a region. Its state directory survives a restart."""

    def __init__(self, host: Host, role: str, folder: Path) -> None:
        super().__init__(host, self._serve)
        self._role = role
        self._folder = folder
        self._context: NodeContext | None = None

    async def _serve(self) -> None:
        state = self._folder / "state"
        options = NodeOptions(
            role=self._role,
            name=self.host.name,
            node_id="a",
            config_directory=self._folder / "config",
            command_line=CommandLineSettings(
                state_directory=state,
                cluster_key=CLUSTER_KEY,
                operator=f"operator {fingerprint(TOKEN)}",
            ),
            environment={},
            zones=ZoneCache(state),
        )
        self._stop = asyncio.Event()
        with options.activate():
            self._context = open_node(options, Starter(options).choose(Inherited()), Inherited())
        await serve(self._context, self._stop)

    async def stop(self) -> None:
        """Stop the node as SIGTERM does."""
        self._stop.set()
        await self.task
        self.kill()

    def kill(self) -> None:
        super().kill()
        if self._context is not None:
            for sock in self._context.sockets.admin:
                sock.close()
            self._context.directory.close()  # releases its lock


class _Server(asyncio.Protocol):
    """Responds with 200 to every request, which must have no body."""

    def connection_made(self, transport: asyncio.Transport) -> None:
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        for _ in range(data.count(b"\r\n\r\n")):
            self._transport.write(b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nok\n")


class _TraceHandler(logging.Handler):
    """Adds the log records of all nodes to the trace."""

    def __init__(self, trace: Trace) -> None:
        super().__init__()
        self._trace = trace

    def emit(self, record: logging.LogRecord) -> None:
        process = current_process.get()
        host = "" if process is None else process.host.name
        line = f"{clock.elapsed_s:8.3f} {host:12} {record.levelname} {record.getMessage()}"
        if reason := getattr(record, "reason", ""):
            line += f" ({reason})"
        self._trace.log.append(line)
        if record.exc_info:
            details = "".join(traceback.format_exception(record.exc_info[1]))
            self._trace.exceptions.append(f"{line}\n{details}")


class SimulatedCluster:
    """The hosts of a scenario, each with one program.

    Args:
        scenario: Gives the size.
        folder: An empty directory for the configuration and the state of the nodes.
        trace: Gets the log and the notifications.
    """

    def __init__(self, scenario: Scenario, folder: Path, trace: Trace) -> None:
        self._scenario = scenario
        self._trace = trace
        hosts = {name: network.add_host(name) for name in (*scenario.hosts, RECEIVER)}
        self.programs = {
            STORE: Program(hosts[STORE], self._run_store),
            RECEIVER: Program(hosts[RECEIVER], self._run_receiver),
        }
        for name in scenario.servers:
            self.programs[name] = Program(hosts[name], partial(_listen, _Server, HTTP_PORT))
        for name in scenario.regions:
            self.programs[name] = Node(hosts[name], "region", folder)
        for name in scenario.edges:
            self.programs[name] = Node(hosts[name], "edge", folder)
        self._write_configuration(folder / "config")
        logging.getLogger().addHandler(_TraceHandler(trace))
        logging.getLogger("gslb").setLevel(logging.INFO)

    def start(self) -> None:
        for program in self.programs.values():
            program.start()

    async def _run_store(self) -> None:
        """Run a Redis without persistence."""
        await _listen(partial(FakeRedisProtocol, fakeredis.FakeServer()), REDIS_PORT)

    async def _run_receiver(self) -> None:
        async def receive(request: web.BaseRequest) -> web.Response:
            message = await request.json()
            for alert in message["alerts"]:
                fields = {key: alert[key] for key in ("status", "rule", "subject", "fingerprint")}
                notification = Notification(clock.elapsed_s, message["node"], **fields)
                self._trace.notifications.append(notification)
            return web.Response()

        await _listen(web.Server(receive, access_log=None), HTTP_PORT)

    def _write_configuration(self, folder: Path) -> None:
        """Write a configuration in which everything that isn't an address has its default."""
        scenario = self._scenario
        files = {region: _region_settings(region) for region in scenario.regions}
        fence = {"fence": {"countries": {"DE": [FENCE_REGION]}}}
        files["gslb"] = {
            "cluster": "simulated",
            "state": {"redis": [f"redis://{address(STORE)}:{REDIS_PORT}"]},
            "edge": {
                "workers": 0,
                "frontdoor": {"listen": []},
                "admin": {"listen": f"127.0.0.1:{ADMIN_PORT}"},
            },
            "edges": {
                edge: {"dns": {"listen": [f"{address(edge)}:{DNS_PORT}"]}}
                for edge in scenario.edges
            },
            "alerts": {"receivers": {"hook": {"webhook": f"http://{address(RECEIVER)}/"}}},
            "zones": {
                "example.com": {"nameservers": {edge: [address(edge)] for edge in scenario.edges}}
            },
            "services": {
                NEAREST: {"regions": scenario.regions},
                FENCED: {"regions": scenario.regions, "steering": [fence, "nearest"]},
            },
        }
        folder.mkdir()
        for name, settings in files.items():
            (folder / f"{name}.yaml").write_text(json.dumps(settings, indent=2))


def _region_settings(region: str) -> dict[str, Any]:
    latitude, longitude, country = LOCATIONS[region]
    servers = [
        {"id": name, "host": address(name), "port": HTTP_PORT} for name in servers_of(region)
    ]
    return {
        "region": region,
        "location": {"latitude": latitude, "longitude": longitude, "country": country},
        "addresses": [address(region)],
        "url": f"http://{address(region)}",
        "balancer": {
            "workers": 0,
            "listen": [f"{address(region)}:{HTTP_PORT}"],
            "admin": f"127.0.0.1:{ADMIN_PORT}",
            "routes": [{"match": {}, "pool": "web"}],
            "pools": {"web": {"servers": servers, "health": {"type": "http", "path": "/health"}}},
        },
    }


def address(host: str) -> str:
    return network.hosts[host].address


async def _listen(protocol: Callable[[], asyncio.Protocol], port: int) -> asyncio.Server:
    host = current_process.get().host
    return await asyncio.get_running_loop().create_server(protocol, host.address, port)
