"""The fields of an edge's report that concern zones, and the state file of dynamic updates."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Annotated

from annotated_types import MaxLen
from pydantic import Strict

from gslb.common.report_fields import ReportField, declare_field
from gslb.edge.dns.transfers.agreement import TransferReport
from gslb.edge.dns.transfers.serials import Entry
from gslb.store.store import REPORT_MAX_BYTES

# Binary data in base64. It is decoded only when it has changed, and its content has its own limits.
Packed = Annotated[str, Strict(), MaxLen(REPORT_MAX_BYTES)]

# The two parts of PackedRecords (edge/dns/updates/reports.py).
UPDATES: ReportField[str] = declare_field("updates", Packed, default="", from_any_region=False)
UPDATE_RECEIPTS: ReportField[str] = declare_field(
    "update_receipts", Packed, default="", from_any_region=False
)

# The result of ZoneSerials.report (edge/dns/transfers/serials.py).
SERIALS: ReportField[str | None] = declare_field(
    "serials", Packed, default=None, from_any_region=False
)

TRANSFERS: ReportField[TransferReport | None] = declare_field(
    "transfers", TransferReport, default=None, from_any_region=False
)


@dataclass(frozen=True, slots=True)
class SavedZones:
    """The state file `dns-updates`, without its clock mark.

    Attributes:
        records: The rows of the dynamic records. They are validated one by one.
        serials: The digest of the content and the serial, by zone.
        transfer_inputs: The encoded TransferInputs.
    """

    records: Sequence[object] = ()
    serials: Mapping[str, Entry] = field(default_factory=dict)
    transfer_inputs: str = ""
