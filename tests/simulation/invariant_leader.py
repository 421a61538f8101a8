"""Rule 27: no request for a `leader` service reaches a region that its node knows to be a standby."""

import asyncio
import contextlib
import re
from collections.abc import Iterator
from functools import partial

from tests.simulation.cluster import Cluster, address
from tests.simulation.invariant_steering import DISCONNECTING, Faults
from tests.simulation.processes import clock
from tests.simulation.programs import HTTP_PORT
from tests.simulation.scenario import WARM_UP_S, Scenario
from tests.simulation.trace import LEADER, Arrival, KnownLeader, Trace, Visit

POLL_S = 0.1
VISIT_INTERVAL_S = 1.0
PATIENCE_S = 55.0  # more than `timeouts.primary`
# A node's leader is noted only every POLL_S, and a request may be on its way to the server.
ON_ITS_WAY_S = 2 * POLL_S
BEGAN = re.compile(r"\r\nbegan: *([\d.]+)", re.IGNORECASE)
LENGTH = re.compile(r"\r\ncontent-length: *(\d+)", re.IGNORECASE)


class ConnectedVisitors:
    """Keeps a connection to each region node, whatever DNS says, and notes where requests arrive."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._trace = cluster.trace
        nodes = cluster.topology.expand(*cluster.topology.regions)
        self._nodes = {address(node): node for node in nodes}
        for name, server in cluster.servers.items():
            server.on_request = partial(self._note_arrival, name)

    async def run(self) -> None:
        await asyncio.sleep(WARM_UP_S / 2)  # their sockets must be open before leaks are measured
        await asyncio.gather(self._note_leaders(), *map(self._stay_at, self._nodes.values()))

    async def _note_leaders(self) -> None:
        known: dict[str, str | None] = {}
        while True:
            for node in self._nodes.values():
                leader = self._cluster.nodes[node].leader_of(LEADER)
                if leader != known.get(node):
                    known[node] = leader
                    self._trace.known_leaders.append(KnownLeader(clock.elapsed_s, node, leader))
            await asyncio.sleep(POLL_S)

    def _note_arrival(self, server: str, head: str, peer: str) -> None:
        if began := BEGAN.search(head):
            arrival = Arrival(clock.elapsed_s, float(began[1]), self._nodes[peer], server)
            self._trace.arrivals.append(arrival)

    async def _stay_at(self, node: str) -> None:
        while True:
            with contextlib.suppress(OSError, EOFError):
                reader, writer = await asyncio.open_connection(address(node), HTTP_PORT)
                with contextlib.closing(writer):
                    while not reader.at_eof():
                        await self._visit(node, reader, writer)
                        await asyncio.sleep(VISIT_INTERVAL_S)
            await asyncio.sleep(VISIT_INTERVAL_S)

    async def _visit(
        self, node: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        writer.write(
            f"GET / HTTP/1.1\r\nHost: {LEADER}\r\nBegan: {clock.elapsed_s}\r\n\r\n".encode()
        )
        status, body = 0, ""
        try:
            async with asyncio.timeout(PATIENCE_S):
                head = (await reader.readuntil(b"\r\n\r\n")).decode()
                body = (await reader.readexactly(int(LENGTH.search(head)[1]))).decode()
            status = int(head.split()[1])
        finally:
            server = body if body in self._cluster.servers else ""
            region = self._cluster.topology.region_of(node)
            visit = Visit(clock.elapsed_s, "connected", region, status, server, node, LEADER)
            self._trace.connected_visits.append(visit)


def standbys_get_no_requests(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """A node sends no request to its servers while it knows that another region leads."""
    faults = Faults(scenario)
    for arrival in trace.arrivals:
        region = scenario.topology.region_of(arrival.server)
        # A fault in the region may have delayed it ever since the client sent it.
        steps = faults.during(DISCONNECTING, arrival.began_s, arrival.at_s)
        may_be_late = any(faults.involves(step, region) for step in steps)
        since_s = (arrival.began_s if may_be_late else arrival.at_s) - ON_ITS_WAY_S

        changes = [known for known in trace.known_leaders if known.node == arrival.node]
        before = [None, *(known.region for known in changes if known.at_s <= since_s)][-1]
        later = [known.region for known in changes if since_s < known.at_s <= arrival.at_s + POLL_S]
        if {before, *later}.isdisjoint({region, None}):
            yield f"its node knew that {before} leads: {arrival}"
