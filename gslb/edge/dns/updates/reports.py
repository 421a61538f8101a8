"""Encodes dynamic records for the reports of edges, and tracks which edges serve a change.

A report contains an edge's newest records. If they don't all fit, it begins with the records that
another edge lacks, and also contains receipts: short digests of what the edge serves. A large
update therefore travels in several reports.
"""

from __future__ import annotations

import base64
import json
import zlib
from collections.abc import Hashable, Iterable, Sequence
from operator import attrgetter
from typing import Annotated, NamedTuple

from gslb.common.lww_map import Stamp
from gslb.common.report_fields import Entries, ReportType
from gslb.edge.dns.updates.records import (
    RECEIPT_BYTES,
    RECORDS_MAX,
    DynamicRecord,
    ValidRecord,
)

REPORT_BYTES_MAX = 12_000  # compressed: about 140 records of ACME, or the largest record
ROWS_MAX = 250  # in one report; a receiver ignores further ones
# 16,000 bytes in a report. Each active record has a receipt; the newest tombstones get the rest.
RECEIPTS_MAX = RECORDS_MAX + 500
UNPACKED_BYTES_MAX = 2 << 20
CONTAINERS_MAX = 100_000  # JSON arrays and objects; a million would take a second to parse
FRESH_S = 3.0  # updates don't wait for an edge that has been silent for this time

_RECORD_ROWS: ReportType[tuple[DynamicRecord, ...]] = ReportType(
    Annotated[tuple[ValidRecord, ...], Entries(ROWS_MAX)], default=()
)
_json = json.JSONEncoder(separators=(",", ":")).encode


class PackedRecords(NamedTuple):
    """The dynamic records in one report.

    Attributes:
        rows: The result of `pack`.
        receipts: The concatenated receipts in base64; "" if `rows` has all records.
    """

    rows: str
    receipts: str = ""


def pack(rows: Sequence[object], bytes_max: int = REPORT_BYTES_MAX) -> str:
    """Encode as many of the first rows as fit into `bytes_max`: JSON, zlib, then base64."""
    while True:
        text = base64.b64encode(zlib.compress(_json(rows).encode())).decode()
        if len(text) <= bytes_max:
            return text
        estimate = max(1, len(rows) * bytes_max // len(text))
        rows = rows[: min(len(rows) * 9 // 10, estimate)]


def unpack(text: str) -> list[object]:
    """Decode the result of another edge's `pack`. Return [] if it is invalid."""
    try:
        packed = base64.b64decode(text, validate=True)
        unpacked = zlib.decompressobj().decompress(packed, UNPACKED_BYTES_MAX)
        if unpacked.count(b"[") + unpacked.count(b"{") > CONTAINERS_MAX:
            return []
        rows = json.loads(unpacked)
    except (ValueError, RecursionError, zlib.error):
        return []
    return rows if isinstance(rows, list) else []


def unpack_records(text: str) -> tuple[DynamicRecord, ...]:
    """Return the valid records in the packed rows of another edge."""
    return _RECORD_ROWS.parse(unpack(text))


class EdgeReports:
    """Tracks which dynamic records each other edge serves, and builds this edge's report.

    For each report of another edge, control calls `receive`. If the report has changed, it unpacks
    the records and passes them to `serves`. `behind` then shows which edges an update still has to
    wait for. In all methods, `now` is on the monotonic clock.

    Attributes:
        is_partial: Whether our last report omits records. Its content then depends on what the
            other edges serve.
    """

    def __init__(self) -> None:
        self._received_at: dict[str, float] = {}
        self._last_reports: dict[str, PackedRecords] = {}
        self._served_stamps: dict[str, dict[Hashable, Stamp]] = {}
        self._receipts: dict[str, set[bytes]] = {}
        self.is_partial = False

    def receive(self, node: str, packed: PackedRecords, now: float) -> bool:
        """Note a report. Return whether its records or receipts have changed."""
        self._received_at[node] = now
        for silent_node in self._received_at.keys() - self.alive(now):
            del self._received_at[silent_node]
            self._last_reports.pop(silent_node, None)
            self._served_stamps.pop(silent_node, None)
            self._receipts.pop(silent_node, None)
        is_new = self._last_reports.get(node) != packed
        self._last_reports[node] = packed
        return is_new

    def serves(self, node: str, records: Iterable[DynamicRecord], receipts: str = "") -> None:
        """Note the records and the receipts of an edge's last report."""
        try:
            data = base64.b64decode(receipts, validate=True)
        except ValueError:
            data = b""
        self._receipts[node] = {
            data[start : start + RECEIPT_BYTES] for start in range(0, len(data), RECEIPT_BYTES)
        }
        self._served_stamps[node] = {record.key: record.stamp for record in records}

    def alive(self, now: float) -> list[str]:
        """Return the edges that have reported within FRESH_S."""
        return [
            node for node, received_at in self._received_at.items() if now - received_at <= FRESH_S
        ]

    def behind(self, records: Sequence[DynamicRecord], now: float) -> list[str]:
        """Return the live edges that lack one of these records, and have no newer version."""
        return [
            node for node in self.alive(now) if any(self._lacks(node, record) for record in records)
        ]

    def _lacks(self, node: str, record: DynamicRecord) -> bool:
        """Whether an edge has reported neither this record, its receipt, nor a newer version."""
        if self._served_stamps.get(node, {}).get(record.key, (0, 0, "")) >= record.stamp:
            return False
        return record.receipt not in self._receipts.get(node, ())

    def report(self, records: Iterable[DynamicRecord], now_ms: int, now: float) -> PackedRecords:
        """Pack the records that our workers serve, for our own report."""
        newest = sorted(records, key=attrgetter("stamp"), reverse=True)
        shared = self._select_shared(newest, now_ms)
        lacking: set[Hashable] = set()
        for node in self.alive(now):
            lacking.update(record.key for record in shared if self._lacks(node, record))
        lacking_first = sorted(shared, key=lambda record: record.key not in lacking)
        text = pack([record.row for record in lacking_first[:ROWS_MAX]])
        self.is_partial = len(shared) < len(newest) or len(unpack(text)) < len(shared)
        if not self.is_partial:
            return PackedRecords(text)
        receipts = b"".join(record.receipt for record in shared[:RECEIPTS_MAX])
        return PackedRecords(text, base64.b64encode(receipts).decode())

    def _select_shared(self, newest: Sequence[DynamicRecord], now_ms: int) -> list[DynamicRecord]:
        """Select the records to share, newest first, and then the overdue tombstones.

        A tombstone is overdue if it is too old for a receipt, but an edge still reports the value
        that it deletes. That edge was away during many deletions.
        """
        room = RECEIPTS_MAX - sum(record.is_active(now_ms) for record in newest)
        selected = []
        overdue = []
        for record in newest:
            if record.is_active(now_ms):
                selected.append(record)
            elif room > 0:
                selected.append(record)
                room -= 1
            elif self._is_reported_older(record):
                overdue.append(record)
        return selected + overdue

    def _is_reported_older(self, record: DynamicRecord) -> bool:
        reported = (stamps.get(record.key, record.stamp) for stamps in self._served_stamps.values())
        return any(stamp < record.stamp for stamp in reported)
