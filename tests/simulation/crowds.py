"""Many clients, who cache DNS answers and keep their connections, and give up after a while.

A scenario has ten thousand requests or so, and so these clients use no HTTP library.
"""

import asyncio
import contextlib
import itertools
import math
import random
import socket
from dataclasses import dataclass
from functools import cache
from ipaddress import ip_address

import dns.message

from tests.simulation.clients import ID_BYTES, SET_COOKIE
from tests.simulation.cluster import Cluster, address
from tests.simulation.network import DNS_PORT, network
from tests.simulation.processes import Process, clock
from tests.simulation.programs import CONTENT_LENGTH, HTTP_PORT, LOGIN_COOKIE, LOGIN_PATH
from tests.simulation.scenario import WARM_UP_S
from tests.simulation.topology import LOCATIONS
from tests.simulation.trace import APOLOGY_FIELD, NEAREST, WRITE_FIELD, Request

PATIENCE_S = 5.0
DNS_TIMEOUT_S = 1.0
LAST_CHUNK = "\r\n0\r\n\r\n"
_write_numbers = itertools.count(1)


@dataclass(frozen=True, slots=True)
class Crowd:
    """Requests that arrive at random times. Crowds with the same home share their networks.

    Attributes:
        home: The region that the clients are near.
        networks: How many /24 networks they are in, at most 200. Each has one client.
        first_network: The number of the first of them, for a crowd that must not share them.
        resolvers: How many resolvers they share, which send no client subnet. With 0, each
            network has answers of its own.
        has_logins: Whether each client is logged in at home, and logs in again when it is asked to.
        write_share: The share of the requests that are POSTs.
        paths: Each request gets one of these at random.
        is_measured: Whether its failures count. Its moves always do.
        ignores_ttl: Whether each client keeps its first addresses for ever.
        front_door: The edge to which they connect, instead of asking DNS.
        patience_s: How long they wait for a response, instead of PATIENCE_S.
        leaves_s: When those give up who are still waiting.
        repeats: How often a client sends a write anew after it has given up, as `curl --retry` does.
        hangs_up: Whether they close the connection right after a request, as ffmpeg does.
        body: That of their writes.
        is_periodic: Whether the requests come at fixed intervals, as those of a monitor do.
        accept: Their `Accept`, if they send one.
        pause_s: From when until when they send nothing.
    """

    home: str
    requests_per_s: float
    from_s: float = WARM_UP_S
    until_s: float = math.inf
    networks: int = 60
    first_network: int = 0
    resolvers: int = 0
    keeps_cookies: bool = False
    has_logins: bool = False
    service: str = NEAREST
    write_share: float = 0.0
    paths: tuple[str, ...] = ("/",)
    is_measured: bool = True
    ignores_ttl: bool = False
    front_door: str = ""
    patience_s: float | None = None
    leaves_s: float = math.inf
    repeats: int = 0
    hangs_up: bool = False
    body: str = ""
    is_periodic: bool = False
    accept: str = ""
    pause_s: tuple[float, float] = (0.0, 0.0)


def start_crowds(cluster: Cluster, *crowds: Crowd) -> list[asyncio.Task[None]]:
    """Start crowds, which add their requests to the trace. Call `locate_crowds` first.

    A task ends when its crowd has had its last response, or with the exception of a client.
    """
    return [asyncio.create_task(_arrive(cluster, crowd)) for crowd in crowds]


def locate_crowds(cluster: Cluster) -> None:
    """Tell gslb where the networks of crowds are, before the nodes start."""
    keys = "latitude", "longitude", "country"
    corrections = {
        f"{_prefix(region, block)}.0.0/16": dict(zip(keys, LOCATIONS[region], strict=True))
        for region in cluster.topology.regions
        for block in (0, 1)
    }
    cluster.file("gslb.yaml").add("geo", {"corrections": corrections})


def _prefix(region: str, block: int) -> str:
    """Return the first half of an address. A region has two blocks, with 256 networks each."""
    return f"11.{list(LOCATIONS).index(region) + 128 * block}"


def _process_near(region: str, number: int) -> Process:
    block, third = divmod(number, 256)
    name = f"{_prefix(region, block)}.{third}.7"
    return Process(network.hosts.get(name) or network.add_host(name, name, site=region))


async def _arrive(cluster: Cluster, crowd: Crowd) -> None:
    chance = random.Random()  # its own, so that the arrivals don't depend on what gslb does
    networks = range(crowd.first_network, crowd.first_network + crowd.networks)
    numbers = range(255 - crowd.resolvers, 255) or networks
    caches = [_DnsCache(cluster, crowd.service, _process_near(crowd.home, n)) for n in numbers]
    clients = [
        _Client(cluster, crowd, _process_near(crowd.home, number), caches[number % len(caches)])
        for number in networks
    ]
    visits = []
    at_s = max(crowd.from_s, clock.elapsed_s)
    next_pause_s = (lambda rate: 1 / rate) if crowd.is_periodic else chance.expovariate
    while (at_s := at_s + next_pause_s(crowd.requests_per_s)) < crowd.until_s:
        if crowd.pause_s[0] <= at_s < crowd.pause_s[1]:
            continue
        await asyncio.sleep(at_s - clock.elapsed_s)
        client = chance.choice(clients)
        path = chance.choice(crowd.paths)
        is_write = crowd.write_share and chance.random() < crowd.write_share
        visits.append(client.process.start(client.visit("POST" if is_write else "GET", path)))
    await asyncio.gather(*visits)


class _DnsCache:
    """The answer for one service, which it gets from the edges and keeps for the TTL."""

    def __init__(self, cluster: Cluster, service: str, process: Process) -> None:
        self._edges = cluster.topology.edges
        self._query = dns.message.make_query(service, "A").to_wire()
        self._process = process
        self._addresses: tuple[str, ...] = ()
        self._expires_s = 0.0
        self._lookup: asyncio.Task[None] | None = None

    async def resolve(self) -> tuple[str, ...]:
        if clock.elapsed_s >= self._expires_s:
            if self._lookup is None or self._lookup.done():
                self._lookup = self._process.start(self._look_up())
            await asyncio.shield(self._lookup)
        return self._addresses

    async def _look_up(self) -> None:
        loop = asyncio.get_running_loop()
        for edge in itertools.cycle(random.sample(self._edges, len(self._edges))):
            with socket.socket(type=socket.SOCK_DGRAM) as sock, contextlib.suppress(TimeoutError):
                sock.connect((address(edge), DNS_PORT))
                sock.send(self._query)
                async with asyncio.timeout(DNS_TIMEOUT_S):
                    response = await loop.sock_recv(sock, 65_535)
                addresses, ttl_s = _parse_answer(response[ID_BYTES:])
                self._addresses = tuple(random.sample(addresses, len(addresses)))
                self._expires_s = clock.elapsed_s + ttl_s
                return


@cache
def _parse_answer(without_id: bytes) -> tuple[list[str], int]:
    records = dns.message.from_wire(bytes(ID_BYTES) + without_id).answer
    # Sorted, so that the seed alone decides how the cache shuffles them.
    addresses = sorted((item.address for rrset in records for item in rrset), key=ip_address)
    return addresses, min((rrset.ttl for rrset in records), default=0)


class _Client:
    """Uses an idle connection only while DNS still gives it that address."""

    def __init__(self, cluster: Cluster, crowd: Crowd, process: Process, cache: _DnsCache) -> None:
        self.process = process
        self._cluster = cluster
        self._crowd = crowd
        self._cache = cache
        self._pinned = (address(crowd.front_door),) if crowd.front_door else ()
        self._idle: list[_Connection] = []
        self._cookies: dict[str, str] = {}
        if crowd.has_logins:
            self._cookies[LOGIN_COOKIE] = f"{LOGIN_COOKIE}={crowd.home}"

    async def visit(self, method: str, path: str) -> None:
        for _ in range(1 + self._crowd.repeats * (method == "POST")):
            request = await self._attempt(method, path)
            self._cluster.trace.requests.append(request)
            if request.result != "timeout" or clock.elapsed_s >= self._crowd.until_s:
                return

    async def _attempt(self, method: str, path: str) -> Request:
        crowd = self._crowd
        at_s = clock.elapsed_s
        write = next(_write_numbers) if method == "POST" else 0
        sent_s = math.inf
        by_dns = served_by = ""
        result = "no address"
        try:
            async with asyncio.timeout(min(crowd.patience_s or PATIENCE_S, crowd.leaves_s - at_s)):
                if addresses := self._pinned or await self._cache.resolve():
                    if crowd.ignores_ttl:
                        self._pinned = addresses
                    by_dns = _region_at(self._cluster, addresses[0])
                    connection = await self._connection(addresses)
                    sent_s = clock.elapsed_s
                    result, body = await self._exchange(connection, method, path, write)
                    if body in network.hosts:
                        served_by = network.hosts[body].site
                    if result == "302":
                        await self._exchange(await self._connection(addresses), "POST", LOGIN_PATH)
        except TimeoutError:
            result = "timeout"
        except ConnectionRefusedError:
            result = "refused"
        except ConnectionResetError:
            result = "reset"
        fields = self.process.host.address, crowd.home, by_dns, served_by, result
        duration_s = clock.elapsed_s - at_s
        return Request(at_s, *fields, duration_s, crowd.is_measured, method, write, sent_s)

    async def _exchange(
        self, connection: _Connection, method: str, path: str, write: int = 0
    ) -> tuple[str, str]:
        """Return the result of a request, and the body of its response."""
        lines = [f"{method} {path} HTTP/1.1", f"Host: {self._crowd.service}"]
        body = self._crowd.body if write else ""
        if method != "GET":
            lines.append(f"Content-Length: {len(body)}")
        if write:
            lines.append(f"{WRITE_FIELD}: {write}")
        if self._crowd.accept:
            lines.append(f"Accept: {self._crowd.accept}")
        if self._cookies:
            lines.append(f"Cookie: {'; '.join(self._cookies.values())}")
        request = "\r\n".join([*lines, "", body]).encode()
        if self._crowd.hangs_up:
            connection.transport.write(request)
            connection.transport.close()
            return "sent", ""
        try:
            head, body = await connection.exchange(request)
        except BaseException:
            connection.transport.close()  # which tells the other side that the client has given up
            raise
        self._idle.append(connection)
        if self._crowd.keeps_cookies or self._crowd.has_logins:
            self._cookies |= {c.partition("=")[0]: c for c in SET_COOKIE.findall(head)}
        return "apology" if APOLOGY_FIELD in head else head.split(maxsplit=2)[1], body

    async def _connection(self, addresses: tuple[str, ...]) -> _Connection:
        return self._take_idle(addresses) or await self._connect(addresses)

    def _take_idle(self, addresses: tuple[str, ...]) -> _Connection | None:
        while self._idle:
            connection = self._idle.pop()
            transport = connection.transport
            if not transport.is_closing() and transport.get_extra_info("peername")[0] in addresses:
                return connection
            transport.close()
        return None

    async def _connect(self, addresses: tuple[str, ...]) -> _Connection:
        loop = asyncio.get_running_loop()
        for each in addresses:
            with contextlib.suppress(ConnectionRefusedError):
                return (await loop.create_connection(_Connection, each, HTTP_PORT))[1]
        raise ConnectionRefusedError


_region_at = cache(Cluster.region_at)


class _Connection(asyncio.Protocol):
    """Reads responses that have a `Content-Length`, as those of gslb and of `Server` do."""

    def __init__(self) -> None:
        self.transport: asyncio.Transport
        self._received = ""
        self._response: asyncio.Future[tuple[str, str]] | None = None

    def connection_made(self, transport: asyncio.Transport) -> None:
        self.transport = transport

    def exchange(self, request: bytes) -> asyncio.Future[tuple[str, str]]:
        """Send a request. The result is the head and the body of the response."""
        self._received = ""
        self._response = asyncio.get_running_loop().create_future()
        self.transport.write(request)
        return self._response

    def data_received(self, data: bytes) -> None:
        self._received += data.decode("latin-1")
        head, end, body = self._received.partition("\r\n\r\n")
        if length := CONTENT_LENGTH.search(head):
            is_complete = len(body) >= int(length[1])
        elif is_complete := body.endswith(LAST_CHUNK):
            body = "".join(body.split("\r\n")[1::2]).strip()
        if end and is_complete and not self._response.done():
            self._response.set_result((head, body))
            if "\r\nconnection: close" in head.lower():
                self.transport.close()

    def connection_lost(self, _error: Exception | None) -> None:
        if self._response is not None and not self._response.done():
            self._response.set_exception(ConnectionResetError())
