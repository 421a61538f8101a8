"""What a node reports about the name servers. health/ has the reports on regions and services."""

from __future__ import annotations

from typing import Annotated, NamedTuple

from gslb.common.report_fields import Displayed, Entries, Name, ReportField, Row, declare_field
from gslb.control.monitors.problems.name_servers import TRANSPORTS

ADDRESSES_MAX = 32  # of name servers that a node checks
REASON_MAX = 100


class NameServerRow(NamedTuple):
    """The fields of a NameServerAddress, followed by those of its NameServerView."""

    host: Name
    address: Name
    transport: Name
    reason: Annotated[str, Displayed(REASON_MAX)]
    node: Annotated[str, Displayed(REASON_MAX)]


NAME_SERVERS: ReportField[tuple[NameServerRow, ...]] = declare_field(
    "name_servers",
    Annotated[tuple[Row[NameServerRow], ...], Entries(ADDRESSES_MAX * len(TRANSPORTS))],
    default=(),
)
