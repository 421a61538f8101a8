"""Customers' domains and their certificates, in the form in which workers share them."""

from array import array
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import accumulate
from typing import NamedTuple

from gslb.model.zones import SharedBytes


class DomainRow(NamedTuple):
    """One domain.

    Attributes:
        service: "" if the domain has been removed.
        pem: Its private key and its own certificate; empty if it has none.
        issuers: The rest of the chain, which is the larger part, and the same for most domains.
    """

    name: str
    service: str = ""
    pem: bytes | memoryview = b""
    issuers: bytes = b""


@dataclass(frozen=True, slots=True)
class PackedDomains:
    """Rows in columns, so that a process maps the certificates instead of copying them.

    Attributes:
        offsets: Where the `pem` of each row begins in `content`, and where the last one ends.
    """

    names: Sequence[str]
    services: Sequence[str]
    issuers: Sequence[bytes] = field(repr=False)
    offsets: Sequence[int] = field(repr=False)
    content: SharedBytes = field(repr=False)

    @classmethod
    def of(cls, rows: Iterable[DomainRow]) -> PackedDomains:
        """Build a table. Of several rows with one name, it has the last."""
        newest = {row.name: row for row in rows}.values()
        # Equal values become one object, which is pickled once.
        services = {row.service: row.service for row in newest}
        issuers = {row.issuers: row.issuers for row in newest}
        return cls(
            [row.name for row in newest],
            [services[row.service] for row in newest],
            [issuers[row.issuers] for row in newest],
            array("Q", accumulate((len(row.pem) for row in newest), initial=0)),
            SharedBytes(b"".join(row.pem for row in newest)),
        )

    def __len__(self) -> int:
        return len(self.names)

    def __iter__(self) -> Iterator[DomainRow]:
        return map(self.row, range(len(self)))

    def row(self, index: int) -> DomainRow:
        pem = memoryview(self.content.data)[self.offsets[index] : self.offsets[index + 1]]
        return DomainRow(self.names[index], self.services[index], pem, self.issuers[index])


NO_DOMAINS = PackedDomains.of(())
