"""The programs that observe the cluster from outside: resolvers and visitors."""

from __future__ import annotations

import asyncio
import itertools
import socket

import dns.edns
import dns.message
import dns.rcode

from tests.simulation.cluster import DNS_PORT, Cluster, address
from tests.simulation.processes import clock
from tests.simulation.programs import HTTP_PORT
from tests.simulation.trace import CLIENT_SUBNETS, FENCED, NEAREST, Answer, Trace, Visit

QUERY_INTERVAL_S = 0.25
VISIT_INTERVAL_S = 1.0
TIMEOUT_S = 2.0
ID_BYTES = 2


class Resolver(asyncio.DatagramProtocol):
    """Queries every edge for every service and client, four times a second."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._pending: dict[bytes, tuple[float, str, str, str]] = {}
        self._parsed: dict[bytes, tuple[str, tuple[str, ...], int]] = {}
        self.newest: dict[tuple[str, str], Answer] = {}  # by service and client

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        transport, _ = await loop.create_datagram_endpoint(
            lambda: self, local_addr=("0.0.0.0", 0), family=socket.AF_INET
        )
        queries = {
            (service, client): _query(service, subnet)
            for service in (NEAREST, FENCED)
            for client, subnet in CLIENT_SUBNETS.items()
        }
        edges = self._cluster.topology.edges
        ids = itertools.cycle(range(1 << 16))
        while True:
            for edge, (service, client) in itertools.product(edges, queries):
                query_id = next(ids).to_bytes(ID_BYTES)
                self._pending[query_id] = (clock.elapsed_s, edge, service, client)
                transport.sendto(query_id + queries[service, client], (address(edge), DNS_PORT))
            await asyncio.sleep(QUERY_INTERVAL_S)

    def datagram_received(self, data: bytes, _source: object) -> None:
        sent_s, edge, service, client = self._pending.pop(data[:ID_BYTES])
        if clock.elapsed_s - sent_s > TIMEOUT_S:
            return
        answer = Answer(sent_s, edge, service, client, *self._parse(data))
        self._cluster.trace.answers.append(answer)
        self.newest[service, client] = answer

    def _parse(self, wire: bytes) -> tuple[str, tuple[str, ...], int]:
        """Return the rcode, the regions and the TTL. Parsing takes longer than answering."""
        key = wire[ID_BYTES:]
        if key not in self._parsed:
            message = dns.message.from_wire(wire)
            addresses = [record.address for rrset in message.answer for record in rrset]
            regions = tuple(sorted({self._cluster.region_at(text) for text in addresses}))
            ttl_s = min((rrset.ttl for rrset in message.answer), default=0)
            self._parsed[key] = dns.rcode.to_text(message.rcode()), regions, ttl_s
        return self._parsed[key]


def _query(service: str, subnet: str) -> bytes:
    """Return a query without its ID."""
    option = dns.edns.ECSOption.from_text(subnet)
    return dns.message.make_query(service, "A", options=[option]).to_wire()[ID_BYTES:]


async def visit(client: str, resolver: Resolver, trace: Trace) -> None:
    """Request a page every second, from the region of an answer that is cached for its TTL."""
    cached: Answer | None = None
    while True:
        await asyncio.sleep(VISIT_INTERVAL_S)
        if cached is None or clock.elapsed_s >= cached.at_s + cached.ttl_s:
            cached = resolver.newest.get((NEAREST, client))
        if cached is None or not cached.regions:
            continue
        region = cached.regions[0]
        status, _ = await _request(address(f"{region}-a"), HTTP_PORT, "GET /", {"Host": NEAREST})
        trace.visits.append(Visit(clock.elapsed_s, client, region, status))


async def _request(
    host: str, port: int, line: str, headers: dict[str, str], body: bytes = b""
) -> tuple[int, bytes]:
    """Return the status and the body of the response; the status 0 if there is none in time."""
    fields = headers | {"Content-Length": str(len(body)), "Connection": "close"}
    head = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
    try:
        async with asyncio.timeout(TIMEOUT_S):
            reader, writer = await asyncio.open_connection(host, port)
            try:
                writer.write(f"{line} HTTP/1.1\r\n{head}\r\n".encode() + body)
                response = await reader.read()
            finally:
                writer.close()
    except OSError:
        return 0, b""
    if not response:
        return 0, b""
    return int(response.split(maxsplit=2)[1]), response.partition(b"\r\n\r\n")[2]
