"""Queries the current name server of a migrating domain, with limited concurrency and rate."""

import asyncio
import time
from collections.abc import Callable, Sequence

import dns.exception
import dns.flags
import dns.message
import dns.rcode
import dns.rdatatype

from gslb.errors import GslbError
from gslb.tools.delegation.queries import QUERY_ERRORS, ServerAddress, name_text, query_server
from gslb.tools.migration.dns_answers import DnsAnswer, Question, read_answer

PARALLEL = 8
PER_SECOND = 100
PROGRESS_S = 5.0
FAILED_MAX = 20  # consecutive unanswered queries after which the comparison is aborted
NO_ANSWER = DnsAnswer(frozenset({"no answer"}))
TRANSFER_S = 120.0
TRANSFER_BYTES_MAX = 64 << 20


class OldServer:
    """An authoritative server of another provider.

    Args:
        server: The server's name, address and port.
        report: Receives a progress message every PROGRESS_S.
    """

    def __init__(self, server: ServerAddress, report: Callable[[str], None]) -> None:
        self._server = server
        self._report = report
        self._started_at = self._reported_at = time.monotonic()
        self._next_query_at = 0.0
        self._sent = 0
        self._failures_in_a_row = 0

    async def is_authoritative(self, zone: str) -> bool:
        """Return whether the server is authoritative for a zone.

        Raises:
            GslbError: If the server doesn't answer.
        """
        try:
            reply = await query_server(zone, "SOA", self._server)
        except QUERY_ERRORS as error:
            raise GslbError(f"{self._server.host} doesn't answer: {error}") from None
        return bool(reply.flags & dns.flags.AA) and any(
            rrset.rdtype == dns.rdatatype.SOA for rrset in reply.answer
        )

    async def answers(self, zone: str, queries: Sequence[tuple[Question, str]]) -> list[DnsAnswer]:
        """Send queries, each a question and a client network, and return the answers in order.

        Raises:
            GslbError: If the server stops answering.
        """
        answers = [NO_ANSWER] * len(queries)
        indexes = iter(range(len(queries)))

        async def worker() -> None:
            for index in indexes:
                question, network = queries[index]
                answers[index] = await self._query(question, zone, network)

        await asyncio.gather(*(worker() for _ in range(PARALLEL)))
        return answers

    async def _query(self, question: Question, zone: str, network: str) -> DnsAnswer:
        now = time.monotonic()
        self._next_query_at = max(now, self._next_query_at) + 1 / PER_SECOND
        await asyncio.sleep(self._next_query_at - now)
        self._sent += 1
        now = time.monotonic()
        if now >= self._reported_at + PROGRESS_S:
            self._reported_at = now
            self._report(f"{self._sent:,} queries after {now - self._started_at:.0f} s")
        try:
            reply = await query_server(*question, self._server, client=network)
            if reply.flags & dns.flags.TC:
                reply = await query_server(*question, self._server, tcp=True, client=network)
        except QUERY_ERRORS:
            self._failures_in_a_row += 1
            if self._failures_in_a_row >= FAILED_MAX:
                raise GslbError(
                    f"{self._server.host} has stopped answering: wait, and try again"
                ) from None
            return NO_ANSWER
        self._failures_in_a_row = 0
        return read_answer(reply, zone)

    async def names(self, zone: str) -> dict[str, set[str]] | None:
        """List the record types of each name by a zone transfer (RFC 5936); None if that fails."""
        try:
            async with asyncio.timeout(TRANSFER_S):
                return await self._transfer(zone)
        except QUERY_ERRORS:
            return None

    async def _transfer(self, zone: str) -> dict[str, set[str]] | None:
        reader, writer = await asyncio.open_connection(self._server.address, self._server.port)
        try:
            wire = dns.message.make_query(zone, "AXFR").to_wire()
            writer.write(len(wire).to_bytes(2, "big") + wire)
            types_by_name: dict[str, set[str]] = {}
            soa_count = 0
            received_bytes = 0
            while soa_count < 2:  # a transfer begins and ends with the SOA record
                length = int.from_bytes(await reader.readexactly(2), "big")
                received_bytes += length
                reply = dns.message.from_wire(
                    await reader.readexactly(length), xfr=True, one_rr_per_rrset=True
                )
                if (
                    reply.rcode() != dns.rcode.NOERROR
                    or not reply.answer
                    or received_bytes > TRANSFER_BYTES_MAX
                ):
                    return None
                for rrset in reply.answer:
                    if rrset.rdtype == dns.rdatatype.SOA:
                        soa_count += 1
                    name = name_text(rrset.name)
                    types_by_name.setdefault(name, set()).add(dns.rdatatype.to_text(rrset.rdtype))
            return types_by_name
        finally:
            writer.transport.abort()
