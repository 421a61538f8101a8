"""dns: a server is up if it answers a query over TCP with the expected records."""

import re
from dataclasses import dataclass

from gslb.common.resolver.dns_query import UnusableReply, encode_query, parse_reply
from gslb.health.check import CHECKS, Exchange, ProbeAction, ProbeReply, Result

TYPES = ("A", "AAAA", "SRV")
_NAME = re.compile(r"[A-Za-z0-9_](?:[A-Za-z0-9_.-]{0,251}[A-Za-z0-9_])?").fullmatch
_QUERY_ID = 0  # the query is the only one on its connection


@CHECKS.register("dns")
@dataclass(frozen=True, slots=True)
class DnsCheck:
    """One query over TCP (RFC 7766).

    Attributes:
        query: the name to query.
        record: A, AAAA or SRV.
        expect: an address or an SRV target that the answer must contain; "" accepts any record.
    """

    query: str = "localhost"
    record: str = "A"
    expect: str = ""

    def __post_init__(self) -> None:
        if not _NAME(self.query):
            raise ValueError(
                f"query {self.query!r} is not a domain name: write it in full, as www.example.com"
            )
        if self.record not in TYPES:
            raise ValueError(f"record {self.record!r} is not one of {', '.join(TYPES)}")

    def request(self) -> ProbeAction:
        wire = encode_query(self.query, self.record, _QUERY_ID)
        return Exchange(len(wire).to_bytes(2, "big") + wire)

    def is_complete(self, data: bytes) -> bool:
        """Whether the answer is complete: its first two bytes are its length."""
        return len(data) >= 2 and len(data) >= 2 + int.from_bytes(data[:2], "big")

    def evaluate(self, reply: ProbeReply) -> Result:
        try:
            message = reply.body[2 : 2 + int.from_bytes(reply.body[:2], "big")]
            answer = parse_reply(message, self.query, self.record, _QUERY_ID)
        except UnusableReply as error:
            return Result(False, f"no usable answer: {str(error).splitlines()[0][:80]}")
        records = (*answer.addresses, *(target.host for target in answer.targets))
        if not records:
            return Result(False, f"no {self.record} records of {self.query}")
        if self.expect and self.expect.lower().removesuffix(".") not in records:
            return Result(False, f"{self.query} is {', '.join(records[:4])}, not {self.expect}")
        return Result(True, f"{self.query} is {', '.join(records[:4])}")
