"""The records that dynamic updates have set, in a last-writer-wins map that edges share.

Each value of a record set has its own entry, so values that two edges add to one name at the same
time are all kept. A deleted value remains as a tombstone, so that no edge brings it back. See
common/lww_map.py.
"""

import base64
import math
from collections.abc import Hashable, Iterable, Mapping
from dataclasses import dataclass
from functools import cached_property
from operator import attrgetter
from typing import Annotated, NamedTuple

from annotated_types import Ge, Lt, MaxLen, Predicate
from pydantic import Strict, StrictBool, StrictStr

from gslb.common.json_documents import json_fields
from gslb.common.lww_map import LwwMap
from gslb.common.report_fields import Count, EntryStamp, ReportType
from gslb.edge.dns.updates.message import UpdateRecord, has_valid_data
from gslb.edge.dns.wire import CLASS_IN, decode_name, encode_name, suffixes
from gslb.model import ZoneUpdates

# The limit on the active records of a cluster. Each batch of updates saves all of them, and sends
# them to the workers.
RECORDS_MAX = 2500
# The limit on deleted and expired records.
TOMBSTONES_MAX = 2500
# The limit on the data of one record.
RDATA_MAX = 8192
# The limit on the total length of the names and base64 data of all active records. The tombstones
# have a separate limit of the same size.
DATA_CHARACTERS_MAX = 512 << 10
# The limit on the labels of a name below its zone. Under a wildcard, each label adds two names to a
# zone transfer.
LABELS_MAX = 8
# Names in a reverse zone for IPv6 need a higher limit.
IPV6_LABELS_MAX = 32

# In text form, each of the 255 bytes of a name may be an escape of four characters.
_DomainName = Annotated[StrictStr, MaxLen(4 * 255)]
# The records of one name: the TTL and the data, by type.
RecordSets = dict[int, tuple[int, tuple[bytes, ...]]]


class Change(NamedTuple):
    """One value that an update adds (with its TTL), or deletes (with None)."""

    owner: bytes
    type: int
    rdata: bytes
    ttl_s: int | None


@dataclass(frozen=True)
class DynamicRecord:
    """One value of a record set.

    Derived values are cached, because each batch of updates needs them for all records.

    Attributes:
        owner: The name as text, with its trailing dot.
        data: The record data in base64.
        signed_s: The time in the signature of the update that set or deleted the value.
        revision: The number of that update among the updates of its zone.
        stamp: Decides which of two versions of the value is newer.
    """

    zone: _DomainName
    owner: _DomainName
    type: Annotated[int, Strict(), Ge(0), Lt(1 << 16)]
    data: StrictStr
    ttl_s: Annotated[int, Strict(), Ge(0), Lt(1 << 31)]
    expires_ms: Count
    deleted: StrictBool
    signed_s: Count
    revision: Count
    stamp: EntryStamp

    @cached_property
    def key(self) -> tuple[str, str, int, str]:
        return self.zone, self.owner, self.type, self.data

    @cached_property
    def wire_owner(self) -> bytes:
        return encode_name(self.owner)

    @cached_property
    def rdata(self) -> bytes:
        return base64.b64decode(self.data)

    @cached_property
    def characters(self) -> int:
        """The size that counts towards DATA_CHARACTERS_MAX."""
        return len(self.owner) + len(self.data)

    @cached_property
    def row(self) -> Mapping[str, object]:
        """The JSON in reports and on disk."""
        return json_fields(self)

    def is_active(self, now_ms: int) -> bool:
        return not self.deleted and self.expires_ms > now_ms


def _is_well_formed(record: DynamicRecord) -> bool:
    """Whether a record is in its zone, has valid data, and has the key that an update gives it.

    No update could delete a record whose name or data is spelled differently. May raise ValueError.
    """
    change = Change(record.wire_owner.lower(), record.type, record.rdata, record.ttl_s)
    addition = UpdateRecord(record.wire_owner, record.type, CLASS_IN, record.ttl_s, record.rdata)
    return (
        record.key == _key(record.zone, change)
        and encode_name(record.zone + ".") in suffixes(record.wire_owner)
        and len(record.rdata) <= RDATA_MAX
        and has_valid_data(addition)
    )


_ValidRecord = Annotated[DynamicRecord, Predicate(_is_well_formed)]
_RECORD: ReportType[DynamicRecord | None] = ReportType(_ValidRecord, default=None)


class _Index:
    """The active records by name, and their totals, so that an update need not visit the others.

    Attributes:
        names: The record sets to serve, by zone and wire name.
        revisions: The highest revision of each zone.
        expires_ms: No record expires before this time. From then on, the index is out of date.
    """

    def __init__(self) -> None:
        self.names: dict[str, dict[bytes, RecordSets]] = {}
        self.revisions: dict[str, int] = {}
        self.expires_ms = math.inf
        self.count = 0
        self.characters = 0
        self._by_name: dict[tuple[str, bytes], dict[Hashable, DynamicRecord]] = {}

    def put(self, records: Iterable[DynamicRecord], now_ms: int) -> None:
        """Add records and tombstones, each in place of the previous version of its value."""
        changed_names = {}
        for record in records:
            if record.revision >= self.revisions.get(record.zone, 0):
                self.revisions[record.zone] = record.revision

            # Take out the previous version of the value, and add the new one if it is active.
            name = record.zone, record.wire_owner
            if record.key in self._by_name.get(name, ()):
                changed_names[name] = self._by_name[name]
                self.count -= 1
                self.characters -= self._by_name[name].pop(record.key).characters
            if record.is_active(now_ms):
                changed_names[name] = self._by_name.setdefault(name, {})
                self._by_name[name][record.key] = record
                self.count += 1
                self.characters += record.characters
                self.expires_ms = min(self.expires_ms, record.expires_ms)

        # Rebuild the record sets only for the names that have changed.
        for (zone, owner), values in changed_names.items():
            names = self.names.setdefault(zone, {})
            if values:
                names[owner] = _record_sets(values.values())
            else:
                del self._by_name[zone, owner]
                names.pop(owner, None)


def _record_sets(records: Iterable[DynamicRecord]) -> RecordSets:
    """Group the records of one name by type, oldest first. A set has its smallest TTL."""
    sets: RecordSets = {}
    for record in sorted(records, key=attrgetter("stamp")):
        ttl_s, rdatas = sets.get(record.type, (record.ttl_s, ()))
        sets[record.type] = min(ttl_s, record.ttl_s), (*rdatas, record.rdata)
    return sets


class DynamicRecords(LwwMap[DynamicRecord]):
    """The records that dynamic updates have set in any zone, including deleted ones.

    `change` applies an update that this edge has received, and `merge_entries` adds the records
    that other edges report. Call `purge` after a batch of changes. `zones` returns what the workers
    should serve.
    """

    def __init__(self, node: str) -> None:
        super().__init__(node, RECORDS_MAX, _RECORD.parse, ("expires_ms",))
        self._cached_index: _Index | None = None

    def _index(self, now_ms: int) -> _Index:
        """Return the index of the active records. It is rebuilt if one of them has expired."""
        if self._cached_index is None or now_ms >= self._cached_index.expires_ms:
            self._cached_index = _Index()
            self._cached_index.put(self.entries.values(), now_ms)
        return self._cached_index

    def is_replay(self, zone: str, changes: Iterable[Change], signed_s: int) -> bool:
        """Whether a later message has changed one of these values already."""
        entries = (self.entries.get(_key(zone, change)) for change in changes)
        return any(entry is not None and entry.signed_s > signed_s for entry in entries)

    def change(
        self, zone: str, changes: Iterable[Change], *, lifetime_ms: int, signed_s: int, now_ms: int
    ) -> list[DynamicRecord]:
        """Apply the changes of one update, in a time that doesn't depend on other names.

        Returns:
            The records of the update. If there would be too many records or too much data,
            nothing is changed, and the list is empty.
        """
        index = self._index(now_ms)
        revision = index.revisions.get(zone, 0) + 1

        changed: dict[Hashable, DynamicRecord] = {}
        for change in changes:
            key = _key(zone, change)
            deleted = change.ttl_s is None
            previous = self.entries.get(key)
            if previous and previous.signed_s == signed_s and previous.deleted == deleted:
                # The client has also sent this update to another edge, which has reported it.
                changed[key] = previous
                continue

            changed[key] = DynamicRecord(
                *key,
                ttl_s=change.ttl_s or 0,
                expires_ms=now_ms + lifetime_ms,
                deleted=deleted,
                signed_s=signed_s,
                revision=revision,
                stamp=self.tick(now_ms),
            )

        records = list(changed.values())
        if not self._has_room(records, now_ms):
            return []

        # Bypass `put`, because it would sort all entries for each change.
        self.entries.update(changed)
        self._restored.difference_update(changed)
        index.put(records, now_ms)
        return records

    def _has_room(self, records: list[DynamicRecord], now_ms: int) -> bool:
        """Whether the limits allow these records in place of their previous versions."""
        # A deletion is always allowed, even if the limits are already exceeded.
        if all(record.deleted for record in records):
            return True

        index = self._index(now_ms)
        count = index.count
        characters = index.characters
        for record in records:
            previous = self.entries.get(record.key)
            if previous is not None and previous.is_active(now_ms):
                count -= 1
                characters -= previous.characters
            if record.is_active(now_ms):
                count += 1
                characters += record.characters
        return count <= RECORDS_MAX and characters <= DATA_CHARACTERS_MAX

    def roll_back(self, entries: dict[Hashable, DynamicRecord]) -> None:
        """Return to an earlier copy of `entries`."""
        self.entries = entries
        self._cached_index = None

    def well_formed(self, records: Iterable[DynamicRecord]) -> list[DynamicRecord]:
        """Filter the records of another edge. Parsing their data is slow, so known ones skip it."""
        return [one for one in records if one.key in self.entries or _RECORD.parse(one.row)]

    def merge_entries(
        self, entries: Iterable[DynamicRecord], now_ms: int, then_ms: int | None = None
    ) -> bool:
        has_changed = super().merge_entries(entries, now_ms, then_ms)
        if has_changed:
            self._cached_index = None
        return has_changed

    def _trim(self, now_ms: int) -> None:
        self.purge(now_ms)

    def purge(self, now_ms: int) -> None:
        """Drop the entries beyond a limit.

        Of tombstones, the oldest are dropped. Active records are beyond a limit only if several
        edges accepted them at the same time. Then the newest are dropped, as one edge would have
        refused them: otherwise any key could evict the records of other keys.
        The last change of each zone is exempt from the limit on data, so that the zone's revision
        doesn't fall.
        """
        by_revision = sorted(self.entries.values(), key=attrgetter("revision"))
        last_changes = {record.zone: record for record in by_revision}

        active = []
        tombstones = []
        for record in sorted(self.entries.values(), key=attrgetter("stamp"), reverse=True):
            if record.is_active(now_ms):
                active.append(record)
            else:
                tombstones.append(record)

        # Put the active records oldest first, and leave the tombstones newest first. The limits
        # then cut off the end of each list.
        active.reverse()
        dropped = active[RECORDS_MAX:] + tombstones[TOMBSTONES_MAX:]
        for records in (active[:RECORDS_MAX], tombstones[:TOMBSTONES_MAX]):
            room = DATA_CHARACTERS_MAX
            for record in records:
                room -= record.characters
                if room < 0 and record is not last_changes[record.zone]:
                    dropped.append(record)

        for record in dropped:
            del self.entries[record.key]
            self._cached_index = None

    def zones(self, now_ms: int) -> tuple[dict[str, ZoneUpdates], float]:
        """Return the records to serve, by zone, and a time before which none of them expires."""
        index = self._index(now_ms)
        zones = {
            zone: ZoneUpdates(revision, dict(index.names.get(zone, {})))
            for zone, revision in index.revisions.items()
        }
        return zones, index.expires_ms

    def peek(self, zone: str, now_ms: int) -> ZoneUpdates:
        """Return the records of one zone without copying them: the next change alters them."""
        index = self._index(now_ms)
        return ZoneUpdates(index.revisions.get(zone, 0), index.names.get(zone, {}))


def labels_max(zone: str) -> int:
    """How many labels a dynamic name may have below this zone."""
    return IPV6_LABELS_MAX if zone.endswith(".ip6.arpa") else LABELS_MAX


def is_too_deep(owner: str, zone: str) -> bool:
    """Whether a name has too many labels. `owner` has a trailing dot, `zone` doesn't."""
    return owner.count(".") - zone.count(".") - 1 > labels_max(zone)


def _key(zone: str, change: Change) -> tuple[str, str, int, str]:
    return zone, decode_name(change.owner), change.type, base64.b64encode(change.rdata).decode()
