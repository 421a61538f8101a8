"""A recursive resolver outside all sites, which the edges use as their witness."""

import asyncio
import contextlib
import random
import socket
from collections.abc import Sequence
from typing import Any

import dns.edns
import dns.flags
import dns.message
import dns.name
import dns.rcode
import dns.rdatatype

from tests.simulation.network import DNS_PORT
from tests.simulation.processes import Host, clock
from tests.simulation.programs import Program

WITNESS = "witness"
WITNESS_ADDRESS = "192.0.2.53"
TRY_S = 0.8


class Witness(Program, asyncio.DatagramProtocol):
    """Follows referrals, and caches only those. It stays silent if no name server answers.

    Attributes:
        name_servers: The addresses at which it begins, as if a parent zone had named them.
        questions: The time and the name of each recursive query that it has got.
        edit: Changes each response before it is sent, or drops it by returning None.
    """

    def __init__(self, host: Host, name_servers: list[str]) -> None:
        super().__init__(host)
        self.name_servers = name_servers
        self.questions: list[tuple[float, str]] = []
        self.edit = lambda response: response
        self._random = random.Random(host.name)

    async def main(self) -> None:
        self._referrals: dict[dns.name.Name, tuple[float, list[str]]] = {}
        self._transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(
            lambda: self, local_addr=(self.host.address, DNS_PORT)
        )

    def datagram_received(self, data: bytes, source: Any) -> None:
        self.process.start(self._respond(dns.message.from_wire(data), source))

    async def _respond(self, query: dns.message.Message, source: Any) -> None:
        [question] = query.question
        response = dns.message.make_response(query, recursion_available=True)
        if query.flags & dns.flags.RD:
            self.questions.append((clock.elapsed_s, question.name.to_text()))
            found = await self._resolve(question.name, question.rdtype)
            if found is None:
                return
            response.set_rcode(found.rcode())
            response.answer = found.answer
        else:
            response.set_rcode(dns.rcode.REFUSED)
        if edited := self.edit(response):
            self._transport.sendto(edited.to_wire(), source)

    async def _resolve(self, name: dns.name.Name, kind: int) -> dns.message.Message | None:
        until_s, servers = self._referrals.get(name.parent(), (0, []))
        if clock.elapsed_s < until_s:
            return await self._ask(servers, name, kind)
        response = await self._ask(self.name_servers, name, kind)
        if response is None or response.flags & dns.flags.AA or not response.authority:
            return response
        referral = response.authority[0]
        hosts = {record.target for record in referral}
        glue = [
            record.address
            for rrset in response.additional
            if rrset.name in hosts and rrset.rdtype == dns.rdatatype.A
            for record in rrset
        ]
        self._referrals[referral.name] = clock.elapsed_s + referral.ttl, glue
        return await self._ask(glue, name, kind)

    async def _ask(
        self,
        servers: list[str],
        name: dns.name.Name,
        kind: int,
        options: Sequence[dns.edns.Option] = (),
    ) -> dns.message.Message | None:
        """Try the servers in a random order."""
        loop = asyncio.get_running_loop()
        query = dns.message.make_query(
            name, kind, flags=0, use_edns=0, payload=1232, id=1, options=list(options)
        )
        for server in self._random.sample(servers, len(servers)):
            with contextlib.suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as sock:
                sock.setblocking(False)
                sock.connect((server, DNS_PORT))
                await loop.sock_sendall(sock, query.to_wire())
                async with asyncio.timeout(TRY_S):
                    return dns.message.from_wire(await loop.sock_recv(sock, 4096))
        return None
