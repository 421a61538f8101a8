"""A recursive resolver that has the records of customers' zones, and asks the edges for ours."""

import asyncio
from typing import Any

import dns.edns
import dns.message
import dns.name
import dns.rcode
import dns.rdatatype
import dns.rrset

from tests.simulation.cluster import Cluster, address
from tests.simulation.processes import Host, clock
from tests.simulation.signed_zone import ZONE
from tests.simulation.trace import CLIENT_SUBNETS
from tests.simulation.witness import Witness

TTL_S = 60
CHAIN_MAX = 16


class CustomerDns(Witness):
    """It caches nothing. `dns.records["shop.customer.example", "CNAME"] = [NEAREST]` adds a record.

    Attributes:
        records: The data of the records, by name and type.
        failures: The names whose servers are broken, with the rcode; None for no response.
    """

    def __init__(self, host: Host, cluster: Cluster) -> None:
        super().__init__(host, [address(edge) for edge in cluster.topology.edges])
        self.records: dict[tuple[str, str], list[str]] = {}
        self.failures: dict[str, dns.rcode.Rcode | None] = {}

    def _chain(self, name: str) -> list[str]:
        """Return a name, and the targets of the customers' CNAMEs that follow from it."""
        names = [name]
        while (names[-1], "CNAME") in self.records and len(names) < CHAIN_MAX:
            names.append(self.records[names[-1], "CNAME"][0].removesuffix("."))
        return names

    def _rrset(self, name: str, kind: str) -> dns.rrset.RRset:
        data = self.records[name, kind]
        if kind in {"CNAME", "NS"}:
            data = [f"{target.removesuffix('.')}." for target in data]
        return dns.rrset.from_text(f"{name}.", TTL_S, "IN", kind, *data)

    async def _respond(self, query: dns.message.Message, source: Any) -> None:
        [question] = query.question
        self.questions.append((clock.elapsed_s, question.name.to_text()))
        name = question.name.to_text(omit_final_dot=True).lower()
        kind = dns.rdatatype.to_text(question.rdtype)
        *aliases, last = names = [name] if kind == "CNAME" else self._chain(name)
        response = dns.message.make_response(query, recursion_available=True)
        response.answer = [self._rrset(alias, "CNAME") for alias in aliases]
        if broken := [one for one in names if one in self.failures]:
            if (rcode := self.failures[broken[0]]) is None:
                return
            response.set_rcode(rcode)
            response.answer = []
        elif _is_ours(last):
            found = await self._ask(self.name_servers, dns.name.from_text(last), question.rdtype)
            response.set_rcode(dns.rcode.SERVFAIL if found is None else found.rcode())
            response.answer += [] if found is None else found.answer
        elif (last, kind) in self.records:
            response.answer.append(self._rrset(last, kind))
        elif not any(f".{owner}".endswith(f".{last}") for owner, _ in self.records):
            response.set_rcode(dns.rcode.NXDOMAIN)
        self._transport.sendto(response.to_wire(), source)

    async def addresses_everywhere(self, name: str) -> list[str]:
        """Return the IPv4 addresses that a client in any city may get from any edge."""
        *_, last = names = self._chain(name)
        if self.failures.keys() & names:
            return []
        if not _is_ours(last):
            return self.records.get((last, "A"), [])
        queries = (
            self._ask([edge], dns.name.from_text(last), dns.rdatatype.A, [option])
            for edge in self.name_servers
            for option in map(dns.edns.ECSOption.from_text, CLIENT_SUBNETS.values())
        )
        responses = filter(None, await asyncio.gather(*queries))
        rrsets = [rrset for response in responses for rrset in response.answer]
        records = (one for rrset in rrsets if rrset.rdtype == dns.rdatatype.A for one in rrset)
        return sorted({record.address for record in records})

    def allows(self, name: str, identity: str) -> bool:
        """Return whether the customers' closest CAA records allow a CA (RFC 8659 §3)."""
        while name:
            if records := self.records.get((self._chain(name)[-1], "CAA")):
                issuers = [one.split('"')[1] for one in records if one.split()[1] == "issue"]
                return not issuers or identity in {one.partition(";")[0] for one in issuers}
            name = name.partition(".")[2]
        return True


def _is_ours(name: str) -> bool:
    return f".{name}".endswith(f".{ZONE}")
