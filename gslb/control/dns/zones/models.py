"""The fields of an edge's report that concern zones, and the state file of dynamic updates."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Annotated

from annotated_types import Ge, Lt
from pydantic import AfterValidator, Strict

from gslb.common.report_fields import Entries, Name, ReportField, declare_field
from gslb.edge.dns.transfers.agreement import TransferReport
from gslb.edge.dns.transfers.serials import MODULUS, ZONES_MAX, Entry
from gslb.edge.dns.updates.records import RECORDS_MAX, TOMBSTONES_MAX, DynamicRecord
from gslb.edge.dns.updates.reports import RecordsByKey, by_key

_Records = Annotated[
    tuple[DynamicRecord, ...], Entries(RECORDS_MAX + TOMBSTONES_MAX), AfterValidator(by_key)
]
_Uint32 = Annotated[int, Strict(), Ge(0), Lt(MODULUS)]

# See edge/dns/updates/reports.py. Their data is checked by `DynamicRecords.well_formed`.
UPDATES: ReportField[RecordsByKey] = declare_field(
    "updates", _Records, default={}, from_any_region=False, readers="edges"
)
SNAPSHOT: ReportField[RecordsByKey] = declare_field(
    "updates_snapshot", _Records, default={}, from_any_region=False, readers="edges"
)

SERIALS: ReportField[Mapping[str, Entry]] = declare_field(
    "serials",
    Annotated[Mapping[Name, tuple[_Uint32, _Uint32]], Entries(ZONES_MAX)],
    default={},
    from_any_region=False,
    readers="edges",
)

TRANSFERS: ReportField[TransferReport | None] = declare_field(
    "transfers", TransferReport, default=None, from_any_region=False, readers="edges"
)


@dataclass(frozen=True, slots=True)
class SavedZones:
    """The state file `dns-updates`, without its clock mark.

    Attributes:
        records: The rows of the dynamic records. They are validated one by one.
        serials: The digest of the content and the serial, by zone.
        transfers: The JSON of its TransferReport.
    """

    records: Sequence[object] = ()
    serials: Mapping[str, Entry] = field(default_factory=dict)
    transfers: object = None
