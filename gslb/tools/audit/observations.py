"""The answers that an audit collects from the name servers of a name."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from gslb.model import Record
from gslb.tools.delegation.findings import Answers


@dataclass(frozen=True, slots=True)
class ServerAnswer:
    """The answer from one address of a name server.

    Attributes:
        host: The name of the server.
        address: The address that was queried.
        records: The CNAMEs and addresses of the audited name.
        error: Why the server gave no complete answer; "" if it did.
        tcp: The server's answer about the zone over TCP.
        queried: False if this machine has no route to the address, as is common with IPv6.
    """

    host: str
    address: str
    records: tuple[Record, ...] = ()
    error: str = ""
    tcp: Answers = field(default_factory=Answers)
    queried: bool = True

    @property
    def answered(self) -> bool:
        return self.queried and not self.error


@dataclass(frozen=True, slots=True)
class QueriedZone:
    """A zone on the path from a name to its addresses.

    Attributes:
        name: The name of the zone.
        servers: The addresses of each name server.
        replies: The answer from each address.
        referral: The parent zone's referral, if it is known.
    """

    name: str
    servers: Mapping[str, tuple[str, ...]]
    replies: Sequence[ServerAnswer]
    referral: Answers | None = None

    @property
    def records(self) -> tuple[Record, ...]:
        """The records of the worst reply for users: the fewest addresses, then the longest TTL."""

        def rank(records: tuple[Record, ...]) -> tuple[int, int]:
            return sum(record.type != "CNAME" for record in records), -records[-1].ttl_s

        return min((reply.records for reply in self.replies if reply.records), key=rank, default=())
