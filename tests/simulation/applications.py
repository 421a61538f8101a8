"""Programs that a test can add to a cluster: applications and a DNS resolver."""

import asyncio
import contextlib
import itertools
import random
from abc import abstractmethod
from functools import partial

import dns.message
import dns.rcode
import dns.rdatatype
import dns.rrset
from aiohttp import web

from tests.simulation.cluster import address
from tests.simulation.network import DNS_PORT
from tests.simulation.processes import Host
from tests.simulation.programs import HTTP_PORT, Program, Server


class Application(Program):
    """An HTTP server whose responses a subclass makes."""

    def __init__(self, host: Host, port: int = HTTP_PORT) -> None:
        super().__init__(host)
        self._port = port

    async def main(self) -> None:
        await self._listen(web.Server(self.respond, access_log=None), self._port)

    @abstractmethod
    async def respond(self, request: web.BaseRequest) -> web.StreamResponse: ...


class VirtualHosts(Application):
    """Serves any host name, and responds with the name of its own host.

    Attributes:
        statuses: The status of the responses by host name; 200 for all others.
        visited: The host names for which `/page` was requested.
    """

    def __init__(self, host: Host, port: int = HTTP_PORT) -> None:
        super().__init__(host, port)
        self.statuses: dict[str, int] = {}
        self.visited: set[str] = set()

    async def respond(self, request: web.BaseRequest) -> web.StreamResponse:
        name = request.host.partition(":")[0]
        if request.path == "/page":
            self.visited.add(name)
        return web.Response(status=self.statuses.get(name, 200), text=self.host.name)


class Shop(Application):
    """Keeps its sessions in memory, and responds with the name of its host.

    POST logs a user in. Other requests get 401 without a session. A WebSocket echoes each message.
    """

    def __init__(self, host: Host) -> None:
        super().__init__(host)
        self._sessions: set[str] = set()

    async def respond(self, request: web.BaseRequest) -> web.StreamResponse:
        if "Upgrade" in request.headers:
            return await self._echo(request)
        response = web.Response(text=self.host.name, headers={"X-Host": request.host})
        if request.method == "POST":
            session = f"{self.host.name}-{len(self._sessions)}"
            self._sessions.add(session)
            response.set_cookie("SID", session)
        elif request.path != "/health" and request.cookies.get("SID") not in self._sessions:
            response.set_status(401)
        return response

    async def _echo(self, request: web.BaseRequest) -> web.StreamResponse:
        websocket = web.WebSocketResponse()
        await websocket.prepare(request)
        async for message in websocket:
            await websocket.send_str(f"{self.host.name}: {message.data}")
        return websocket


class Cloud(Application):
    """A driver that starts and terminates servers.

    Attributes:
        servers: Its running servers by name, as it lists them.
        garbage: If set, it replaces the body of each response.
        callers: The addresses from which it was called.
        may_start: A call to start a server waits for this event.
    """

    def __init__(self, host, cluster):
        super().__init__(host)
        self._cluster = cluster
        self._numbers = itertools.count(1)
        self.servers = {}
        self.garbage = None
        self.callers = set()
        self.may_start = asyncio.Event()
        self.may_start.set()

    async def respond(self, request):
        call = await request.json()
        self.callers.add(request.remote)
        for name in call["drained"]:
            if self.servers.pop(name, None):
                self._cluster.kill(name)
        if call["desired"] is not None:
            await self.may_start.wait()
            while len(self.servers) < call["desired"]:
                self._start_server()
        return web.json_response(self.garbage or {"servers": list(self.servers.values())})

    def _start_server(self):
        name = f"extra-{next(self._numbers)}"
        self._cluster.add(name, Server)
        self._cluster.start(name)
        location = {"host": address(name), "port": HTTP_PORT}
        self.servers[name] = {"server_id": name, **location}


class Resolver(Program):
    """A DNS resolver.

    Attributes:
        records: The TTL and the data of the records, by name and type.
        rcode: That of all responses. They have records only with NOERROR.
        delay_s: How long each response takes.
        tcp: What it does with a query over TCP: "answer", "close" or "ignore".
        records_max: By transport: with more records, it answers with a random choice, without TC.
    """

    def __init__(self, host: Host) -> None:
        super().__init__(host)
        self.tcp = "answer"
        self.records_max: dict[str, int] = {}
        self._random = random.Random(0)
        self.records: dict[tuple[str, str], tuple[int, list[str]]] = {}
        self.rcode = dns.rcode.NOERROR
        self.delay_s = 0.0

    async def main(self) -> None:
        await asyncio.get_running_loop().create_datagram_endpoint(
            partial(_ResolverSocket, self), (self.host.address, DNS_PORT)
        )
        await asyncio.start_server(self._serve_tcp, self.host.address, DNS_PORT)

    async def _serve_tcp(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError):
            query = await reader.readexactly(int.from_bytes(await reader.readexactly(2)))
            if self.tcp == "ignore":
                await reader.read()
            elif self.tcp == "answer":
                response = self.respond(query, "tcp")
                await asyncio.sleep(self.delay_s)
                writer.write(len(response).to_bytes(2) + response)

    def respond(self, packet: bytes, transport: str = "udp") -> bytes:
        query = dns.message.from_wire(packet)
        [question] = query.question
        name = question.name.to_text(omit_final_dot=True).lower()
        is_alias = (name, "CNAME") in self.records
        record_type = "CNAME" if is_alias else dns.rdatatype.to_text(question.rdtype)
        response = dns.message.make_response(query)
        response.set_rcode(self.rcode)
        if self.rcode == dns.rcode.NOERROR and (name, record_type) in self.records:
            ttl_s, data = self.records[name, record_type]
            if len(data) > self.records_max.get(transport, len(data)):
                data = self._random.sample(data, self.records_max[transport])
            records = dns.rrset.from_text(question.name, ttl_s, "IN", record_type, *data)
            response.answer.append(records)
        return response.to_wire()


class _ResolverSocket(asyncio.DatagramProtocol):
    def __init__(self, resolver: Resolver) -> None:
        self._resolver = resolver
        self._transport: asyncio.DatagramTransport

    def connection_made(self, transport: asyncio.DatagramTransport) -> None:
        self._transport = transport

    def datagram_received(self, data: bytes, addr: tuple[str, int]) -> None:
        send = partial(self._transport.sendto, self._resolver.respond(data), addr)
        asyncio.get_running_loop().call_later(self._resolver.delay_s, send)
