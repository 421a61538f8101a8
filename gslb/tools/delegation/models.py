"""The documents that `gslb zone delegation --json` prints."""

from collections.abc import Sequence
from dataclasses import dataclass

from gslb.model import Record
from gslb.tools.delegation.findings import Finding


@dataclass(frozen=True, slots=True)
class DelegationRecords:
    """The records for the parent zone.

    Attributes:
        zone: The delegated zone.
        parent: The parent zone; "" if it belongs to a registry.
        records: The NS and glue records.
        cnames: A CNAME for each service.
    """

    zone: str
    parent: str
    records: Sequence[Record]
    cnames: Sequence[Record]


@dataclass(frozen=True, slots=True)
class QueriedServers:
    """The name servers of a verification, each like `ns1.example.com (192.0.2.53)`.

    Attributes:
        parent: The servers of the parent zone that were queried.
        ours: The servers of the delegated zone that were queried.
        no_route: The servers that were skipped, because this machine has no route to them.
    """

    parent: Sequence[str]
    ours: Sequence[str]
    no_route: Sequence[str]


@dataclass(frozen=True, slots=True)
class DelegationReport:
    """The result of `--verify`. `parent` is "" if the parent zone's name is unknown."""

    ok: bool
    zone: str
    parent: str
    queried: QueriedServers
    problems: Sequence[Finding]
