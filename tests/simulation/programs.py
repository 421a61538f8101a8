"""The programs on the simulated hosts: gslb's nodes, servers, Redis and a webhook receiver."""

import asyncio
import contextlib
import contextvars
import itertools
import math
import random
import re
import time
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

import fakeredis
from aiohttp import web

from gslb.admin.operators import fingerprint
from gslb.config.files.zone_cache import ZoneCache
from gslb.control.status.cluster_responses import ClusterResponse
from gslb.control.status.cluster_view import cluster_view
from gslb.http.own_responses import READY_PATH
from gslb.model import Leadership
from gslb.model.identifiers import NodeId
from gslb.model.types import CLUSTER_KEY_VARIABLE
from gslb.node.control import Control
from gslb.node.start import open_node
from gslb.node.supervisor.single_process import serve
from gslb.runtime.context import CommandLineSettings, NodeContext, NodeOptions
from gslb.runtime.handover import Inherited
from gslb.tools.demo.embedded_store import FakeRedisProtocol
from tests.simulation.network import SimulatedSocket, network
from tests.simulation.processes import Host, Process, clock
from tests.simulation.trace import WRITE_FIELD, Execution, Notification, Trace

HTTP_PORT = 80
REDIS_PORT = 6379
TOKEN = "gslb_simulated-operator"
CLUSTER_KEY = "k" * 64  # that of the default seed, with which tests/recordings are signed
CONTENT_LENGTH = re.compile(r"\r\ncontent-length: *(\d+)", re.IGNORECASE)
_WRITE = re.compile(rf"\r\n{WRITE_FIELD}: *(\d+)", re.IGNORECASE)

# Of a FrontBalancer.
CHECK_INTERVAL_S = 2.0
CONNECT_TIMEOUT_S = 5.0

# Of a FiniteServer.
COST_S = 0.16  # how long a request takes a worker
MISS_COST_S = 4 * COST_S
WARMING_REQUESTS = 37.5  # for each worker; after these, cache misses have fallen to 37 %
QUEUE_S = 2.0  # the queue holds this much work
STALLING_PATH = "/stalls"
POLL_PATH = "/poll"
POLL_S = 20.0
BROKEN_PATH = "/broken"
SLOW_PAGE_S = 3.0
LOGIN_PATH = "/login"
LOGIN_COOKIE = "login"  # its value is the region that knows the login


class Program(ABC):
    """What runs on a host. It can be killed and started again."""

    def __init__(self, host: Host) -> None:
        self.host = host
        self.process = Process(host)
        self.task: asyncio.Task[None] | None = None
        self.is_started = False
        self.started_s = 0.0  # when it was last started

    @abstractmethod
    async def main(self) -> None:
        """Start the program. It may return while the program's servers go on."""

    def start(self) -> None:
        assert not self.is_started, f"{self.host.name} is already running"
        self.started_s = clock.elapsed_s
        self.is_started = True
        self.process = Process(self.host)
        self.task = self.process.start(self.main())

    def kill(self) -> None:
        self.is_started = False
        self.process.kill()
        network.close_sockets(self.process)

    async def _listen(self, protocol: Callable[[], asyncio.Protocol], port: int) -> None:
        await asyncio.get_running_loop().create_server(protocol, self.host.address, port)


class Node(Program):
    """An edge or a region's node, with `workers: 0`. Its files survive a restart.

    Attributes:
        config_directory: The host's own copy of the configuration.
        environment: The environment variables of its next start.
        cluster_key: The key of its next start.
        restarts_in_place: Whether it restarts when a revision needs that, as a node with workers
            does. There is no dry run, and no old worker.
        blocking_writes: Those of all its runs: see Process.
    """

    def __init__(self, host: Host, node_id: NodeId, folder: Path, key: str = CLUSTER_KEY) -> None:
        super().__init__(host)
        self.node_id = node_id
        self.config_directory = folder / "config"
        self.state_directory = folder / "state"
        self.environment: dict[str, str] = {}
        self.cluster_key = key
        self.restarts_in_place = False
        self.blocking_writes: list[str] = []
        self._context: NodeContext | None = None
        self._stop = asyncio.Event()
        self._control: Control | None = None
        self._variables: contextvars.Context

    @property
    def role(self) -> str:
        return "region" if self.node_id.instance else "edge"

    async def main(self) -> None:
        options = NodeOptions(
            role=self.role,
            name=self.node_id.name,
            node_id=self.node_id.instance or self.host.name,
            config_directory=self.config_directory,
            command_line=CommandLineSettings(
                state_directory=self.state_directory,
                cluster_key=self.cluster_key,
                operator=f"operator {fingerprint(TOKEN)}",
            ),
            environment=self.environment,
            zones=ZoneCache(self.state_directory),
        )
        self.environment[CLUSTER_KEY_VARIABLE] = self.cluster_key  # witnesses need a key
        self._stop = asyncio.Event()
        with options.activate():
            self._context = open_node(options, Inherited())
        if self.restarts_in_place:
            self._context.restart = self._restart
        await serve(self._context, self._stop, self._on_ready)

    def _restart(self) -> None:
        loop = asyncio.get_running_loop()
        loop.call_later(1, self.kill, context=contextvars.Context())
        loop.call_later(2, self.start, context=contextvars.Context())

    def _on_ready(self, control: Control) -> None:
        self._control = control
        self.process.blocking_writes = self.blocking_writes
        self._variables = contextvars.copy_context()

    def call[T](self, function: Callable[[], T]) -> T:
        """Call a function as a part of the running node."""
        return self._variables.run(function)

    def cluster_view(self) -> ClusterResponse | None:
        """Return `GET /cluster` without its events. Unlike the API, this takes no time."""
        if self._control is None:
            return None
        monitor = self._control.components._cluster
        return self.call(lambda: cluster_view(monitor._facts([], time.monotonic())))

    def leader_of(self, service: str) -> str | None:
        """Return the leader that control last gave to the workers. Unlike the API, this never blocks."""
        if self._control is None:
            return None
        return self._control.publisher.status.leaders.get(service, Leadership()).region

    def hang_up(self) -> None:
        """Make the node reload, as SIGHUP does."""
        self.call(self._control.on_sighup)

    async def stop(self) -> None:
        """Stop the node as SIGTERM does."""
        self._stop.set()
        await self.task
        self.kill()

    def kill(self) -> None:
        super().kill()
        if self._context is not None:
            self._context.directory.close()  # releases its lock
            self._context = None


class Server(Program):
    """An application server. It responds with its name. A request's body needs a `Content-Length`.

    Attributes:
        statuses: The status of its responses by path, such as `/health`.
        status: The status for all other paths.
        delay_s: How long each response takes.
        forces_https: Whether it redirects all requests without `X-Forwarded-Proto: https`.
        requests: The heads of the requests that it has received, including health checks.
        on_request: Called with each of these, and the address that it came from.
        executions: It adds the writes of crowds to this list.
    """

    port = HTTP_PORT

    def __init__(self, host: Host) -> None:
        super().__init__(host)
        self.statuses = {"/health": 200}
        self.status = 200
        self.delay_s = 0.0
        self.forces_https = False
        self.requests: list[str] = []
        self.on_request: Callable[[str, str], None] | None = None
        self.executions: list[Execution] = []

    async def main(self) -> None:
        await self._listen(partial(_ServerConnection, self), self.port)

    def accept(self, transport: asyncio.Transport) -> None:
        """Called for each new connection."""

    def receive(self, head: str, transport: asyncio.Transport) -> None:
        self.requests.append(head)
        if self.on_request is not None:
            self.on_request(head, transport.get_extra_info("peername")[0])
        path = head.split()[1]
        if self.forces_https and "x-forwarded-proto: https" not in head.lower():
            self._respond(transport, 301, fields=f"Location: https://{self.host.name}{path}\r\n")
        else:
            self._respond(transport, self.statuses.get(path, self.status), self.delay_s)

    def _handles_login(self, head: str, transport: asyncio.Transport) -> bool:
        """Respond to a login, or to a user of another region. Return whether it was either."""
        login = f"{LOGIN_COOKIE}={self.host.site}"
        if head.split(maxsplit=2)[1] == LOGIN_PATH:
            self._respond(transport, 200, fields=f"Set-Cookie: {login}\r\n")
            return True
        if is_unknown := f"{LOGIN_COOKIE}=" in head and login not in head:
            self._respond(transport, 302)
        return is_unknown

    def _respond(
        self, transport: asyncio.Transport, status: int, after_s: float = 0.0, fields: str = ""
    ) -> None:
        body = self.host.name
        head = f"HTTP/1.1 {status} -\r\n{fields}Content-Length: {len(body)}\r\n\r\n"
        response = (head + body).encode()

        def send() -> None:
            if not transport.is_closing():
                transport.write(response)

        asyncio.get_running_loop().call_later(after_s, send)


class FiniteServer(Server):
    """A server whose requests wait for a worker, and get 503 if its queue is full.

    Health checks cost nothing, but wait in the same queue. Long polls and the broken path need
    no worker. `delay_s` follows after the work, as if the server waited for a dependency.

    Each region keeps its own logins: a request with that of another one is redirected.

    Attributes:
        error_share: The share of the requests that get 500, other than health checks.
        slow_share: The share of them that take SLOW_PAGE_S longer.
        stalls: Whether the responses for `/` get no further than their head.
        omits_length: Whether those that stall have no `Content-Length`.
        is_read_only: Whether every POST but the login gets 500.
        is_cold: Whether it starts with an empty cache, which fills with the requests it serves.
        queues_without_limit: Whether it refuses nothing, and also works for clients that have left.
    """

    def __init__(self, host: Host, workers: int) -> None:
        super().__init__(host)
        self.error_share = 0.0
        self.slow_share = 0.0
        self.stalls = False
        self.omits_length = False
        self.is_read_only = False
        self.is_cold = False
        self.queues_without_limit = False
        self._workers = workers
        self._queue_max = round(workers * QUEUE_S / COST_S)

    async def main(self) -> None:
        self._queue = deque[tuple[str, asyncio.Transport]]()
        self._idle_workers = self._workers
        self._served = 0
        await super().main()

    def receive(self, head: str, transport: asyncio.Transport) -> None:
        method, path, _ = head.split(maxsplit=2)
        if self._handles_login(head, transport):
            return
        if path == STALLING_PATH or (self.stalls and path == "/"):
            field = b"Transfer-Encoding: chunked" if self.omits_length else b"Content-Length: 10"
            transport.write(b"HTTP/1.1 200 OK\r\n%b\r\n\r\n" % field)
        elif path == POLL_PATH:
            self._respond(transport, 200, POLL_S)
        elif path.startswith(BROKEN_PATH) or (self.is_read_only and method == "POST"):
            self._respond(transport, 500)
        elif len(self._queue) >= self._queue_max and not self.queues_without_limit:
            self._respond(transport, 503)
        else:
            self._queue.append((path, transport))
            self._work()

    def _work(self) -> None:
        while self._queue and self._idle_workers:
            path, transport = self._queue.popleft()
            if path in self.statuses:
                self._respond(transport, self.statuses[path])
            elif self.queues_without_limit or not transport.is_closing():
                self._idle_workers -= 1
                asyncio.get_running_loop().call_later(self._cost_s(), self._finish, transport)

    def _cost_s(self) -> float:
        miss_share = math.exp(-self._served / self._workers / WARMING_REQUESTS)
        return MISS_COST_S if self.is_cold and random.random() < miss_share else COST_S

    def _finish(self, transport: asyncio.Transport) -> None:
        self._idle_workers += 1
        self._served += 1
        status = 500 if random.random() < self.error_share else self.status
        is_slow = self.slow_share and random.random() < self.slow_share
        self._respond(transport, status, self.delay_s + is_slow * SLOW_PAGE_S)
        self._work()


class ServerWithDatabase(Server):
    """For each request, it opens a connection to `database`, where a `Server` plays the primary.

    Health checks don't use the database.
    """

    def __init__(self, host: Host, database: tuple[str, int]) -> None:
        super().__init__(host)
        self._database = database

    def receive(self, head: str, transport: asyncio.Transport) -> None:
        if head.split()[1] in self.statuses:
            super().receive(head, transport)
        else:
            self.process.start(self._query(transport))

    async def _query(self, transport: asyncio.Transport) -> None:
        reply = b""
        with contextlib.suppress(OSError):
            reader, writer = await asyncio.open_connection(*self._database)
            with contextlib.closing(writer):
                writer.write(b"GET /primary HTTP/1.1\r\n\r\n")
                reply = await reader.readline()
        self._respond(transport, 200 if reply.startswith(b"HTTP/1.1 200") else 500)


class _ServerConnection(asyncio.Protocol):
    def __init__(self, server: Server) -> None:
        self._server = server
        self._received = ""
        self._transport: asyncio.Transport

    def connection_made(self, transport: asyncio.Transport) -> None:
        self._transport = transport
        self._server.accept(transport)

    def data_received(self, data: bytes) -> None:
        if not data.isascii() or data.startswith(b"\r\n\r\n\0"):  # TLS, or a PROXY header
            self._transport.close()
            return
        self._received += data.decode()
        while "\r\n\r\n" in self._received:
            head, _, rest = self._received.partition("\r\n\r\n")
            length = int(field[1]) if (field := CONTENT_LENGTH.search(head)) else 0
            if len(rest) < length:
                return
            self._received = rest[length:]
            if write := _WRITE.search(head):
                self._record(int(write[1]))
            self._server.receive(head, self._transport)

    def _record(self, write: int) -> None:
        sock = network.sockets[self._transport.get_extra_info("socket").fileno()]
        execution = Execution(clock.elapsed_s, sock.peer_sent_s, write, self._server.host.site)
        self._server.executions.append(execution)


class FrontBalancer(Program):
    """A TCP balancer that takes turns among a region's nodes, like HAProxy with `inter 2s`.

    A node leaves after three failed checks, and returns after two good ones. A connection that a
    node refuses goes to the next one. Nodes see the address of the client.
    """

    def __init__(self, host: Host, nodes: Sequence[Host]) -> None:
        super().__init__(host)
        self._is_up = {node.address: True for node in nodes}
        self._turns = itertools.count()

    async def main(self) -> None:
        await asyncio.start_server(self._relay, self.host.address, HTTP_PORT)
        await asyncio.gather(*map(self._watch, self._is_up))

    async def _watch(self, node: str) -> None:
        contradictions = 0
        while True:
            next_check = asyncio.create_task(asyncio.sleep(CHECK_INTERVAL_S))
            has_passed = await self._check(node)
            contradictions = 0 if has_passed == self._is_up[node] else contradictions + 1
            if contradictions >= (2 if has_passed else 3):
                self._is_up[node] = has_passed
                contradictions = 0
            await next_check

    async def _check(self, node: str) -> bool:
        with contextlib.suppress(OSError):
            async with asyncio.timeout(CHECK_INTERVAL_S):
                reader, writer = await asyncio.open_connection(node, HTTP_PORT)
                with contextlib.closing(writer):
                    writer.write(b"GET %b HTTP/1.0\r\n\r\n" % READY_PATH)
                    return b" 200 " in await reader.readline()
        return False

    async def _relay(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nodes = deque(node for node, is_up in self._is_up.items() if is_up)
        nodes.rotate(next(self._turns))
        client, _ = writer.get_extra_info("peername")
        with contextlib.closing(writer), contextlib.suppress(OSError):
            for node in nodes:
                with contextlib.suppress(ConnectionRefusedError):
                    connecting = _connect_as(client, node)
                    from_node, to_node = await asyncio.wait_for(connecting, CONNECT_TIMEOUT_S)
                    await asyncio.gather(_copy(reader, to_node), _copy(from_node, writer))
                    return


async def _connect_as(client: str, node: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    with contextlib.ExitStack() as on_failure:
        sock = on_failure.enter_context(SimulatedSocket())
        sock.bind_transparently(client)
        await asyncio.get_running_loop().sock_connect(sock, (node, HTTP_PORT))
        on_failure.pop_all()
    return await asyncio.open_connection(sock=sock)


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(OSError):
        while (data := await reader.read(65_536)) and not writer.is_closing():
            writer.write(data)


class _StoreConnection(FakeRedisProtocol):
    def __init__(self, store: Store) -> None:
        super().__init__(store._server)
        self._store = store

    def _reply(self, reply: object) -> None:
        is_notification = isinstance(reply, list) and reply[:1] == [b"message"]
        if not (is_notification and random.random() < self._store.notification_loss):
            super()._reply(reply)


class Store(Program):
    """A Redis without persistence. It drops the share `notification_loss` of its notifications."""

    notification_loss = 0.0
    password = ""

    async def main(self) -> None:
        self._server = fakeredis.FakeServer()
        if self.password:
            self.client().config_set("requirepass", self.password)
        await self._listen(partial(_StoreConnection, self), REDIS_PORT)

    def client(self) -> fakeredis.FakeRedis:
        """Return a client that bypasses the network."""
        return fakeredis.FakeRedis(server=self._server)


class Receiver(Program):
    """A webhook that adds the alerts of the cluster to the trace."""

    def __init__(self, host: Host, trace: Trace) -> None:
        super().__init__(host)
        self._trace = trace

    async def main(self) -> None:
        await self._listen(web.Server(self._receive, access_log=None), HTTP_PORT)

    async def _receive(self, request: web.BaseRequest) -> web.Response:
        message = await request.json()
        for alert in message["alerts"]:
            names = "status", "rule", "subject", "fingerprint", "level", "text", "clients"
            fields = {name: alert[name] for name in (*names, "started_unix_s")}
            notification = Notification(clock.elapsed_s, message["node"], **fields)
            self._trace.notifications.append(notification)
        return web.Response()
