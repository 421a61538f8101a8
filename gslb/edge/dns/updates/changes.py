"""Checks an update's prerequisites and permissions, and finds its changes (RFC 2136 §3).

Records from the configuration can't be changed: an update that would delete one is refused.
"""

from collections.abc import Iterable, Mapping
from dataclasses import replace

from gslb.common.patterns import wildcard_matcher
from gslb.edge.dns.records import type_name
from gslb.edge.dns.updates.message import UpdateMessage, UpdateRecord
from gslb.edge.dns.updates.records import RDATA_MAX, Change, is_too_deep, labels_max
from gslb.edge.dns.wire import (
    ANY,
    CLASS_IN,
    CNAME,
    FORMERR,
    NOTZONE,
    NS,
    NXDOMAIN,
    NXRRSET,
    REFUSED,
    SOA,
    YXDOMAIN,
    YXRRSET,
    decode_name,
    name_text,
)
from gslb.edge.dns.zone_builder import STEERED_TYPES, wire_name
from gslb.edge.dns.zones import NO_UPDATES, CompiledZone, Zones
from gslb.errors import WireError
from gslb.model import Plan, UpdateKey, ZoneUpdates

CLASS_NONE = 254
CLASS_ANY = 255
# TKEY, TSIG, IXFR, AXFR, MAILB, MAILA, ANY
META_TYPES_MIN = 249
META_TYPES_MAX = 255
# A record set with its name must fit into a message beside header, question type, OPT and TSIG.
RRSET_BYTES_MAX = 65_535 - 16 - 350
RECORD_BYTES = 12  # size of a record in an answer, without its data


class UpdateReader:
    """Works out which changes a dynamic update makes, without applying them.

    Control has one for each Plan. It calls `read` after a worker has verified the update's
    signature, and applies the result with `DynamicRecords.change`.
    """

    def __init__(self, plan: Plan) -> None:
        self._keys = {
            (name, key.name): key for name, zone in plan.zones.items() for key in zone.updates
        }
        if self._keys:
            self._zones = Zones(plan.zones.values(), plan.services.values())
        else:
            self._zones = Zones((), ())

    def read(
        self, message: UpdateMessage, zone: str, key_name: str, updates: Mapping[str, ZoneUpdates]
    ) -> tuple[UpdateKey, list[Change]]:
        """Return the key of a verified update, and its changes.

        Args:
            message: The update.
            zone: The name of its zone.
            key_name: The name of the key that signed it.
            updates: The current dynamic records, by zone.

        Raises:
            WireError: With the RCODE and the reason, if the update fails.
        """
        key = self._keys.get((zone, key_name))
        if key is None:  # a reload has just removed the key
            raise WireError(
                f"there is no key {key_name} in the `updates` of {zone} any more", REFUSED
            )

        # Only the names in the message matter. Loading all would cost time for each record.
        served = updates.get(zone, NO_UPDATES)
        owners = {record.owner for record in (*message.prerequisites, *message.changes)}
        names = {owner: served.names[owner] for owner in owners if owner in served.names}
        compiled = self._zones.by_origin[wire_name(zone)]
        compiled.update(replace(served, names=names))
        return key, find_changes(self._zones, compiled, key, message)


def find_changes(
    zones: Zones, zone: CompiledZone, key: UpdateKey, message: UpdateMessage
) -> list[Change]:
    """Return the changes that a verified message makes.

    Raises:
        WireError: With the RCODE and the reason, if the update fails.
    """
    for record in (*message.prerequisites, *message.changes):
        if zones.find(record.owner) is not zone:
            raise WireError(f"{decode_name(record.owner)} is not in the zone", NOTZONE)

    _check_prerequisites(zone, message.prerequisites)

    pending = _PendingUpdate(zone)
    for record in message.changes:
        _check_form(record)
        for kind in pending.affected_types(record):
            _check_permission(key, record.owner, kind)
            if record.cls == CLASS_IN:
                pending.add(record)
            else:
                pending.delete(record.owner, kind, record.rdata)

    # Sizes are checked last, because a later deletion may make room for an earlier addition.
    pending.check_sizes()
    return pending.changes()


class _PendingUpdate:
    """A copy of a zone's dynamic records, to which an update is applied (RFC 2136 §3.4.2).

    The zone itself doesn't change, so an update that fails halfway has no effect.
    """

    def __init__(self, zone: CompiledZone) -> None:
        self._zone = zone

        # The TTL of each dynamic value, by owner and type.
        self._dynamic: dict[bytes, dict[int, dict[bytes, int]]] = {}
        for owner, rrsets in zone.updates.names.items():
            self._dynamic[owner] = {
                kind: dict.fromkeys(rdatas, ttl_s) for kind, (ttl_s, rdatas) in rrsets.items()
            }

        # The last TTL of each value that the update changes. None means that it is deleted.
        self._changed: dict[tuple[bytes, int, bytes], int | None] = {}

    def affected_types(self, record: UpdateRecord) -> list[int]:
        """Return the types that a change affects: all of a name's types, if it deletes the name."""
        if record.type != ANY:
            return [record.type]
        types = {*self._dynamic.get(record.owner, ()), *self._zone.types(record.owner)}
        return sorted(types - {SOA, NS})

    def add(self, record: UpdateRecord) -> None:
        """Add a record, unless the configuration already has it.

        Raises:
            WireError: The record would never be answered, or exceeds a limit.
        """
        _check_addition(self._zone, record)
        if record.rdata not in self._zone.configured_rdatas(record.owner, record.type):
            self._values(record.owner, record.type)[record.rdata] = record.ttl_s
            self._changed[record.owner, record.type, record.rdata] = record.ttl_s

    def delete(self, owner: bytes, kind: int, rdata: bytes) -> None:
        """Delete one value, or the whole record set if `rdata` is empty.

        Raises:
            WireError: This would delete a record of the configuration.
        """
        configured = self._zone.configured_rdatas(owner, kind)
        if rdata in configured or (configured and not rdata):
            raise WireError(f"{decode_name(owner)} has this record in the configuration", REFUSED)

        values = self._values(owner, kind)
        deleted = [rdata] if rdata else list(values)
        for value in deleted:
            if values.pop(value, None) is not None:
                self._changed[owner, kind, value] = None

    def check_sizes(self) -> None:
        """Raise WireError if a record set that has grown no longer fits into an answer."""
        grown = {
            (owner, kind) for (owner, kind, _), ttl_s in self._changed.items() if ttl_s is not None
        }
        for owner, kind in grown:
            values = self._values(owner, kind)
            _check_size(owner, kind, {*self._zone.configured_rdatas(owner, kind), *values})

    def changes(self) -> list[Change]:
        """Return the final state of each value that was added or deleted."""
        return [Change(*value, ttl_s) for value, ttl_s in self._changed.items()]

    def _values(self, owner: bytes, kind: int) -> dict[bytes, int]:
        return self._dynamic.setdefault(owner, {}).setdefault(kind, {})


def _check_prerequisites(zone: CompiledZone, records: tuple[UpdateRecord, ...]) -> None:
    """Raise WireError if a prerequisite is malformed or not met (RFC 2136 §3.2)."""
    required: dict[tuple[bytes, int], set[bytes]] = {}
    for record in records:
        kinds = zone.types(record.owner)
        exists = bool(kinds) if record.type == ANY else record.type in kinds
        if record.ttl_s or bool(record.rdata) != (record.cls == CLASS_IN):
            raise WireError("malformed prerequisite", FORMERR)

        # The class ANY requires that a name or a record set exists, and NONE that it doesn't.
        if record.cls == CLASS_ANY and not exists:
            raise WireError(
                "prerequisite not met: the record does not exist",
                NXDOMAIN if record.type == ANY else NXRRSET,
            )
        if record.cls == CLASS_NONE and exists:
            raise WireError(
                "prerequisite not met: the record exists",
                YXDOMAIN if record.type == ANY else YXRRSET,
            )

        if record.cls == CLASS_IN:
            required.setdefault((record.owner, record.type), set()).add(record.rdata)
        elif record.cls not in {CLASS_ANY, CLASS_NONE}:
            raise WireError("invalid class in a prerequisite", FORMERR)

    # Together, the records of the class IN must equal the record sets of the zone.
    for (owner, kind), rdatas in required.items():
        node = zone.get(owner)
        rrset = node.rrsets.get(kind) if node is not None else None
        if rrset is None or set(rrset.rdatas) != rdatas:
            raise WireError("prerequisite not met: the record set differs", NXRRSET)


def _check_form(record: UpdateRecord) -> None:
    """Raise WireError if a change is malformed (RFC 2136 §3.4.1)."""
    is_meta = META_TYPES_MIN <= record.type <= META_TYPES_MAX
    is_valid_by_class = {
        CLASS_IN: bool(record.rdata) and not is_meta,
        CLASS_NONE: bool(record.rdata) and not is_meta and not record.ttl_s,
        CLASS_ANY: not record.rdata and not record.ttl_s and (record.type == ANY or not is_meta),
    }
    if not is_valid_by_class.get(record.cls, False):
        raise WireError("malformed record in the update section", FORMERR)


def _check_permission(key: UpdateKey, owner: bytes, kind: int) -> None:
    """Raise WireError if the key may not change this name and type (RFC 2136 §3.3)."""
    name = name_text(owner)
    if kind not in key.types or not any(wildcard_matcher(pattern)(name) for pattern in key.names):
        types = " and ".join(map(type_name, sorted(key.types)))
        names = " and ".join(key.names)
        raise WireError(
            f"the key {key.name} may not set {type_name(kind)} of {name}, "
            f"only {types} of {names}: see `names` and `types` in `updates`",
            REFUSED,
        )


def _check_addition(zone: CompiledZone, record: UpdateRecord) -> None:
    """Refuse a record that would never be answered, or is beyond a limit."""
    node = zone.get(record.owner)
    name = decode_name(record.owner)
    origin = name_text(zone.origin)
    if is_too_deep(name, origin):
        raise WireError(f"{name} has more than {labels_max(origin)} labels below its zone", REFUSED)
    if zone.has_cuts and zone.cut(record.owner) is not None:
        raise WireError(f"{name} is below a delegation", REFUSED)
    if node is not None and CNAME in node.rrsets:
        raise WireError(f"{name} is a CNAME: set the record at its target", REFUSED)
    if node is not None and node.service is not None and record.type in STEERED_TYPES:
        raise WireError(f"{name} is a service: its addresses are steered", REFUSED)
    if len(record.rdata) > RDATA_MAX:
        raise WireError(f"data of more than {RDATA_MAX} bytes", REFUSED)


def _check_size(owner: bytes, kind: int, rdatas: Iterable[bytes]) -> None:
    if len(owner) + sum(RECORD_BYTES + len(rdata) for rdata in rdatas) > RRSET_BYTES_MAX:
        raise WireError(
            f"the {type_name(kind)} records of {name_text(owner)} would not fit into an answer",
            REFUSED,
        )
