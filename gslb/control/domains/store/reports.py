"""The shared values of customers' domains."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Annotated, NamedTuple

from annotated_types import MaxLen, Predicate
from pydantic import Strict, StrictBool

from gslb.common.report_fields import (
    Count,
    Entries,
    EntryStamp,
    Name,
    ReportField,
    Row,
    UnixSeconds,
    declare_field,
)
from gslb.control.certificates.acme.models import Digest, Encoded, KeyDelivery
from gslb.control.domains.progress import DomainProgress
from gslb.model.regions import MEMBERS_MAX
from gslb.model.types import HOST_NAME_MAX

LINEAGE_MAX = 16  # after more starts than this, a reader that was away reads the whole log
PAGE_ROWS_MAX = 2000
PAGE_CERTIFICATES_MAX = 500  # with the longest chains, they still fit into a shared value

DomainKey = tuple[str, str]  # the name and the service
_NAME = re.compile(r"[a-z0-9_-]{1,63}(?:\.[a-z0-9_-]{1,63})+")
DomainName = Annotated[str, Strict(), MaxLen(HOST_NAME_MAX), Predicate(_NAME.fullmatch)]


class DomainEntry(NamedTuple):
    """The addition of a domain to a service, or its removal.

    Attributes:
        stamp: That of the addition or removal. Certificates and progress belong to one stamp.
        version: That of the newest certificate that any node has stored; 0 for none.
        is_recovered: Whether an edge has only a region's word for it.
    """

    name: DomainName
    service: Name
    stamp: EntryStamp
    added_at_s: UnixSeconds = 0
    is_removed: StrictBool = False
    version: Count = 0
    is_recovered: StrictBool = False

    @property
    def identity(self) -> object:
        return self.name, self.service, self.stamp, self.version


class ProgressEntry(NamedTuple):
    """The progress of the domain whose entry has the stamp `added`."""

    name: DomainName
    service: Name
    added: EntryStamp
    stamp: EntryStamp
    progress: DomainProgress

    @property
    def identity(self) -> object:
        return self.name, self.service, self.stamp


# Logs


class LogPosition(NamedTuple):
    """A point in a node's log: the run of its control process, and the number of a change."""

    run: Digest
    serial: Count


class LogRequest(NamedTuple):
    """A request for the rows that follow a position in the log of a node."""

    supplier: Name
    after: Row[LogPosition]


@dataclass(frozen=True, slots=True)
class LogPage[T]:
    """The rows whose last change is after the serial `after`, and up to `until`."""

    after: Count
    until: Row[LogPosition]
    rows: Annotated[tuple[T, ...], Entries(PAGE_ROWS_MAX)]


@dataclass(frozen=True, slots=True)
class LogState[T]:
    """What a node has in its log, and how far it has read those of the edges.

    Attributes:
        news: The end of its log. An edge includes the rows that its readers haven't confirmed.
        lineage: Where its earlier runs have ended.
        digest: The same at two nodes that have the same rows.
        positions: By edge.
        is_behind: Whether it is still reading an edge's log in pages.
    """

    news: LogPage[T]
    lineage: Annotated[tuple[Row[LogPosition], ...], Entries(LINEAGE_MAX)]
    digest: Annotated[str, Strict(), MaxLen(32)]
    positions: Annotated[Mapping[Name, Row[LogPosition]], Entries(MEMBERS_MAX)]
    is_behind: StrictBool
    request: Row[LogRequest] | None


# Edges check what they take from a region: see `DomainTable.recover`. Regions read only edges.
DOMAINS: ReportField[LogState[DomainEntry] | None] = declare_field(
    "domains", LogState[Row[DomainEntry]], default=None, from_any_region=True, readers="on_demand"
)
DOMAIN_ROWS: ReportField[LogPage[DomainEntry] | None] = declare_field(
    "domain_rows",
    LogPage[Row[DomainEntry]],
    default=None,
    from_any_region=True,
    readers="on_demand",
    is_urgent=False,
)
PROGRESS: ReportField[LogState[ProgressEntry] | None] = declare_field(
    "domain_progress",
    LogState[Row[ProgressEntry]],
    default=None,
    from_any_region=False,
    readers="edges",
)
PROGRESS_PAGE: ReportField[LogPage[ProgressEntry] | None] = declare_field(
    "domain_progress_page",
    LogPage[Row[ProgressEntry]],
    default=None,
    from_any_region=False,
    readers="on_demand",
    is_urgent=False,
)


# Certificates


class WantedCertificate(NamedTuple):
    """A domain, the stamp of its addition, and the version that the node has."""

    name: DomainName
    service: Name
    added: EntryStamp
    version: Count


@dataclass(frozen=True, slots=True)
class KeyRequest:
    """A request for newer certificates. `number` differs from that of the node's last one."""

    supplier: Name
    number: Count
    public_key: Encoded
    wanted: Annotated[tuple[Row[WantedCertificate], ...], Entries(PAGE_CERTIFICATES_MAX)]


@dataclass(frozen=True, slots=True)
class KeyReply:
    """What a node can give of the requests that it has `answered`, by node and number."""

    public_key: Encoded
    answered: Annotated[Mapping[Name, Count], Entries(MEMBERS_MAX)]
    deliveries: Annotated[tuple[KeyDelivery, ...], Entries(PAGE_CERTIFICATES_MAX)]


KEY_REQUEST: ReportField[KeyRequest | None] = declare_field(
    "domain_key_request", KeyRequest, default=None, from_any_region=True, readers="on_demand"
)
# A new certificate never waits behind the pages for a node that is catching up.
KEYS: ReportField[KeyReply | None] = declare_field(
    "domain_keys", KeyReply, default=None, from_any_region=True, readers="on_demand"
)
KEY_PAGE: ReportField[KeyReply | None] = declare_field(
    "domain_key_page",
    KeyReply,
    default=None,
    from_any_region=True,
    readers="on_demand",
    is_urgent=False,
)
