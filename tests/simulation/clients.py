"""The programs that observe the cluster from outside: resolvers and visitors."""

import asyncio
import contextlib
import ipaddress
import itertools
import random
import re
import socket
from collections.abc import Sequence

import dns.edns
import dns.message
import dns.rcode

from tests.simulation.cluster import Cluster, address
from tests.simulation.distances import travel_s
from tests.simulation.network import DNS_PORT, network
from tests.simulation.processes import Process, clock
from tests.simulation.programs import HTTP_PORT
from tests.simulation.scenario import Feature
from tests.simulation.trace import (
    CLIENT_SUBNETS,
    FENCED,
    FENCED_CLIENT,
    LEADER,
    MANUAL,
    NEAREST,
    Answer,
    ScopedAnswer,
    ScopeSample,
    Visit,
)

QUERY_INTERVAL_S = 0.25
VISIT_INTERVAL_S = 1.0
TIMEOUT_S = 2.0
SCOPE_INTERVAL_S = 1.0
SCOPE_TIMEOUT_S = 0.1  # for a whole sample, so that the answer can't change twice in between
SUBNET_BITS = 24
NEGATIVE_QUESTIONS = (("missing.example.com", "A"), (NEAREST, "TXT"), (NEAREST, "MX"))
ID_BYTES = 2
SET_COOKIE = re.compile(r"\r\nset-cookie: *([^;\r]+)", re.IGNORECASE)

Question = tuple[str, str]  # a service and a client


def start_clients(cluster: Cluster, features: Sequence[Feature]) -> list[asyncio.Task[None]]:
    """Start the resolvers, and the visitors on a host in the subnet of each city."""
    visited = [*((NEAREST, city) for city in CLIENT_SUBNETS), (FENCED, FENCED_CLIENT)]
    questions = list(visited)
    if Feature.LEADER in features:
        questions.append((LEADER, FENCED_CLIENT))
    if Feature.MANUAL_FAILBACK in features:
        questions.append((MANUAL, FENCED_CLIENT))
    resolver = Resolver(cluster, questions, cluster.trace.answers)
    tasks = [asyncio.create_task(resolver.run()), asyncio.create_task(_sample_scopes(cluster))]
    if cluster.topology.is_dual_stack:
        ipv6_resolver = Resolver(cluster, visited, cluster.trace.ipv6_answers, "AAAA")
        tasks.append(asyncio.create_task(ipv6_resolver.run()))
    hosts = {
        city: network.add_host(city, subnet.replace(".0/24", ".7"))
        for city, subnet in CLIENT_SUBNETS.items()
    }
    for service, city in visited:
        visitors = [Visitor(cluster, service, city, resolver)]
        if Feature.FRONT_DOOR in features and city == FENCED_CLIENT:
            visitors.append(Visitor(cluster, service, city, resolver=None))
        tasks += [Process(hosts[city]).start(visitor.run()) for visitor in visitors]
    return tasks


class Resolver(asyncio.DatagramProtocol):
    """Sends every question to every edge, four times a second."""

    def __init__(
        self,
        cluster: Cluster,
        questions: Sequence[Question],
        answers: list[Answer],
        record_type: str = "A",
    ) -> None:
        self._answers = answers
        self._cluster = cluster
        self._queries = {question: _query(*question, record_type) for question in questions}
        self._hosts = {host.address: name for name, host in network.hosts.items()}
        self._hosts |= {host.ipv6_address: name for name, host in network.hosts.items()}
        self._pending: dict[bytes, tuple[float, str, Question]] = {}
        self._parsed: dict[bytes, tuple[str, tuple[str, ...], int, tuple[str, ...]]] = {}
        self.newest: dict[Question, Answer] = {}

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        transport, _ = await loop.create_datagram_endpoint(
            lambda: self, local_addr=("0.0.0.0", 0), family=socket.AF_INET
        )
        edges = self._cluster.topology.edges
        ids = itertools.cycle(range(1 << 16))
        while True:
            for edge, question in itertools.product(edges, self._queries):
                query_id = next(ids).to_bytes(ID_BYTES)
                self._pending[query_id] = (clock.elapsed_s, edge, question)
                transport.sendto(query_id + self._queries[question], (address(edge), DNS_PORT))
            await asyncio.sleep(QUERY_INTERVAL_S)

    def datagram_received(self, data: bytes, _source: object) -> None:
        sent_s, edge, question = self._pending.pop(data[:ID_BYTES])
        if clock.elapsed_s - sent_s > TIMEOUT_S:
            return
        answer = Answer(sent_s, edge, *question, *self._parse(data))
        self._answers.append(answer)
        self.newest[question] = answer

    def _parse(self, wire: bytes) -> tuple[str, tuple[str, ...], int, tuple[str, ...]]:
        """Return the last fields of an Answer. Parsing takes longer than answering."""
        key = wire[ID_BYTES:]
        if key not in self._parsed:
            message = dns.message.from_wire(wire)
            # Sorted, so that a visitor's node doesn't depend on other clients' turns of the rotation.
            addresses = (item.address for rrset in message.answer for item in rrset)
            hosts = tuple(sorted(self._hosts[one] for one in addresses))
            regions = tuple(sorted(set(map(self._cluster.topology.region_of, hosts))))
            ttl_s = min((rrset.ttl for rrset in message.answer), default=0)
            self._parsed[key] = dns.rcode.to_text(message.rcode()), regions, ttl_s, hosts
        return self._parsed[key]


def _query(service: str, city: str, record_type: str) -> bytes:
    """Return a query without its ID."""
    option = dns.edns.ECSOption.from_text(CLIENT_SUBNETS[city])
    return dns.message.make_query(service, record_type, options=[option]).to_wire()[ID_BYTES:]


async def _sample_scopes(cluster: Cluster) -> None:
    """Ask the edges in turn about clients anywhere in the world."""
    chance = random.Random()
    for edge in itertools.cycle(cluster.topology.edges):
        await asyncio.sleep(SCOPE_INTERVAL_S)
        with (
            socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock,
            contextlib.suppress(TimeoutError),
        ):
            sock.connect((address(edge), DNS_PORT))
            async with asyncio.timeout(SCOPE_TIMEOUT_S):
                answers = await _query_scope(sock, chance)
            cluster.trace.scopes.append(ScopeSample(clock.elapsed_s, edge, *answers))


async def _query_scope(sock: socket.socket, chance: random.Random) -> list[ScopedAnswer]:
    """Return the responses of a ScopeSample."""
    service = chance.choice((NEAREST, FENCED))
    subnet = _random_subnet(ipaddress.IPv4Network("0.0.0.0/0"), chance)
    first = await _exchange(sock, service, "A", subnet)
    scope = subnet.supernet(new_prefix=min(first.scope, SUBNET_BITS))
    return [
        first,
        await _exchange(sock, service, "A", _random_subnet(scope, chance)),
        await _exchange(sock, service, "A", subnet),
        await _exchange(sock, *chance.choice(NEGATIVE_QUESTIONS), subnet),
    ]


def _random_subnet(within: ipaddress.IPv4Network, chance: random.Random) -> ipaddress.IPv4Network:
    client = within[chance.randrange(within.num_addresses)]
    return ipaddress.IPv4Network((client, SUBNET_BITS), strict=False)


async def _exchange(
    sock: socket.socket, name: str, record_type: str, subnet: ipaddress.IPv4Network
) -> ScopedAnswer:
    option = dns.edns.ECSOption.from_text(str(subnet))
    sock.send(dns.message.make_query(name, record_type, options=[option]).to_wire())
    response = dns.message.from_wire(await asyncio.get_running_loop().sock_recv(sock, 65_535))
    addresses = sorted(item.address for rrset in response.answer for item in rrset)
    [echoed] = response.get_options(dns.edns.OptionType.ECS)
    return ScopedAnswer(name, str(subnet), tuple(addresses), echoed.scopelen)


class Visitor:
    """A browser that requests a page every second. It keeps cookies, and answers for their TTL.

    Args:
        cluster: Its trace gets the visits.
        service: The name that it visits.
        city: Where it is.
        resolver: Its resolver; None if it uses the front doors.
    """

    def __init__(
        self, cluster: Cluster, service: str, city: str, resolver: Resolver | None
    ) -> None:
        self._cluster = cluster
        self._service = service
        self._city = city
        self._resolver = resolver
        self._cached: Answer | None = None
        self._cookie = ""
        # A front door and a region may each forward the request on a new connection.
        self._timeout_s = TIMEOUT_S + travel_s(cluster.topology, round_trips=6)

    async def run(self) -> None:
        while True:
            await asyncio.sleep(VISIT_INTERVAL_S)
            if nodes := self._resolve():
                await self._visit(nodes)

    def _resolve(self) -> Sequence[str]:
        if self._resolver is None:
            return self._cluster.topology.edges
        if self._cached is None or clock.elapsed_s >= self._cached.at_s + self._cached.ttl_s:
            self._cached = self._resolver.newest.get((self._service, self._city))
        return () if self._cached is None else self._cached.hosts

    async def _visit(self, nodes: Sequence[str]) -> None:
        """Request the page. If a connection is refused, the next address is tried."""
        began_s = clock.elapsed_s
        response = ""
        for node in nodes:
            try:
                async with asyncio.timeout(self._timeout_s):
                    response = await self._request(node)
            except ConnectionRefusedError:
                continue
            except OSError:
                pass
            break
        head, _, body = response.partition("\r\n\r\n")
        if cookie := SET_COOKIE.search(head):
            self._cookie = cookie[1]
        status = int(head.split()[1]) if head else 0
        server = body if body in self._cluster.servers else ""
        region = self._cluster.topology.region_of(node)
        now_s = clock.elapsed_s
        visit = Visit(
            now_s, self._city, region, status, server, node, self._service, now_s - began_s
        )
        self._cluster.trace.visits.append(visit)

    async def _request(self, node: str) -> str:
        cookie = f"Cookie: {self._cookie}\r\n" if self._cookie else ""
        request = f"GET / HTTP/1.1\r\nHost: {self._service}\r\n{cookie}Connection: close\r\n\r\n"
        reader, writer = await asyncio.open_connection(address(node), HTTP_PORT)
        try:
            writer.write(request.encode())
            return (await reader.read()).decode()
        finally:
            writer.close()
