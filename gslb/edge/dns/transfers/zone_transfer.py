"""Encodes a zone as the messages of a transfer (AXFR, RFC 5936), one at a time.

No differences between versions are kept: a request for them (IXFR, RFC 1995) gets the whole zone,
or only the SOA record if the secondary has the newest version.
"""

from collections.abc import Hashable, Iterable, Iterator
from typing import NamedTuple

from gslb.edge.dns.dnssec.signed_zone import MissingSignature
from gslb.edge.dns.edns import opt_record
from gslb.edge.dns.transfers.serials import is_newer
from gslb.edge.dns.transfers.variable_records import (
    VariableRecords,
    transferred_nsec,
    variable_names,
)
from gslb.edge.dns.wire import (
    AA,
    CLASS_IN,
    HEADER_BYTES,
    IXFR,
    QR,
    SOA,
    Query,
    RRset,
    name_text,
    skip_name,
)
from gslb.edge.dns.zone_builder import STEERED_TYPES, wire_name
from gslb.edge.dns.zone_image import ZoneImage
from gslb.edge.dns.zones import CompiledZone, soa_record
from gslb.errors import WireError
from gslb.model import Service, World, Zone

MESSAGE_BYTES = 4096  # about 100 records: a millisecond or less
RECORD_BYTES_MAX = 64_000  # a longer one fits into no message, so queries don't get it either
# A compression pointer to the name in the question, which is the zone's origin.
_ORIGIN_POINTER = (0xC000 | HEADER_BYTES).to_bytes(2, "big")


class _Block(NamedTuple):
    """Encoded records that go into the same message."""

    data: bytes
    record_count: int


_PAUSE = _Block(b"", 0)  # marks a point at which other work may run


class StaticRecords:
    """A cache of the encoded records of one zone that depend on nothing but its configuration.

    They are nearly all of a large zone, and stay the same while health, ALIAS targets and dynamic
    records change. The cache is as large as one transfer.
    """

    def __init__(self) -> None:
        self._key: Hashable = None
        self._blocks: list[_Block] = []

    def blocks(
        self, zone: Zone, compiled: CompiledZone, excluded: frozenset[bytes]
    ) -> Iterator[_Block]:
        """Yield the records of the zone's image, except those of the `excluded` names.

        The first caller that reads them to the end fills the cache.
        """
        signatures = compiled.signed.static.signatures.table.digest if compiled.signed else b""
        key = zone.image.digest, signatures, excluded
        if key == self._key:
            yield from self._blocks
            return
        blocks = []
        for block in _join_blocks(_static_records(ZoneImage(zone.image.data), compiled, excluded)):
            blocks.append(block)
            yield block
        self._key = key
        self._blocks = blocks


class ZoneTransfer:
    """Produces the response to one AXFR or IXFR request.

    The constructor takes a snapshot of the zone, so the transfer is consistent even if the zone
    changes while it is sent. The caller sends either all `messages`, or only `soa` if the transfer
    isn't needed or the request came over UDP.

    Attributes:
        serial: The serial of the snapshot.
    """

    def __init__(self, world: World, origin: str, wire: bytes, query: Query) -> None:
        """Take the snapshot.

        Args:
            world: Its Status must have a view of the zone that was made for its Plan.
            origin: The name of the zone.
            wire: The request.
            query: The parsed request.
        """
        self._world = world
        self._zone = world.plan.zones[origin]
        self._wire = wire
        self._query = query
        self._updates = world.status.updates[origin]
        assert self._updates.view is not None
        self._view = self._updates.view
        self.serial = self._zone.soa_serial(self._updates)
        soa = soa_record(self._zone, query.name, self.serial)
        self._soa = _record(query.name, soa)[0]

    @property
    def is_needed(self) -> bool:
        """Whether the secondary lacks this version."""
        if self._query.type != IXFR:
            return True
        client_serial = _client_serial(self._wire, self._query)
        return client_serial is None or is_newer(self.serial, client_serial)

    def soa(self) -> bytes:
        """Return a response with only the SOA: the secondary is up to date, or must use TCP."""
        return self._encode_message(self._soa, first=True)

    def messages(
        self, services: Iterable[Service], cache: StaticRecords | None = None
    ) -> Iterator[bytes]:
        """Yield the messages of the whole zone, and b"" after slow work without a message.

        Args:
            services: The services with names in the zone.
            cache: Shared by the transfers of this zone.
        """
        by_name = {wire_name(service.name): service for service in services}
        is_first = True
        for block in _join_blocks(self._blocks(by_name, cache or StaticRecords())):
            if block is _PAUSE:
                yield b""
            else:
                yield self._encode_message(block, first=is_first)
                is_first = False

    def _blocks(self, services: dict[bytes, Service], cache: StaticRecords) -> Iterator[_Block]:
        """Yield all records, with the SOA first and last."""
        zone = CompiledZone(self._zone, services)
        zone.update(self._updates)
        zone.use_signatures(self._world, self._view.signed_version)
        configured = frozenset(filter(zone.has_configured_records, variable_names(zone)))

        yield self._soa
        types = {}
        for name, rrsets in VariableRecords(self._view, self._world.plan.services).of(zone):
            types[name] = rrsets.keys()
            for kind, rrset in rrsets.items():
                signed = _with_signatures(zone, rrset)
                if kind != SOA:
                    yield from _record(zone.origin, signed)
                elif signed.rrsigs:
                    yield from _record(zone.origin, signed.rrsig_set())
            if rrsets.keys() & STEERED_TYPES:  # steering is slow
                yield _PAUSE
        yield from cache.blocks(self._zone, zone, configured)
        if zone.signed is not None:
            for nsec in zone.signed.chain():
                exact = transferred_nsec(zone, nsec, types.get(nsec.owner))
                yield from _record(zone.origin, zone.signed.signed_nsec(exact))
        yield self._soa

    def _encode_message(self, block: _Block, *, first: bool) -> bytes:
        opt = opt_record() if first and self._query.opt is not None else b""
        counts = (
            (1).to_bytes(2, "big")
            + block.record_count.to_bytes(2, "big")
            + bytes((0, 0, 0, bool(opt)))
        )
        flags = (QR | AA).to_bytes(2, "big")
        return b"".join((self._wire[:2], flags, counts, self._query.question, block.data, opt))


def _static_records(
    image: ZoneImage, zone: CompiledZone, excluded: frozenset[bytes]
) -> Iterator[_Block]:
    for name, _ in image.types():
        if name in excluded:
            continue
        for rrset in (image.get(name) or {}).values():
            yield from _record(zone.origin, _with_signatures(zone, rrset))


def _with_signatures(zone: CompiledZone, rrset: RRset) -> RRset:
    """Add the signatures that a record set needs. Raises MissingSignature."""
    if not zone.dnssec or not zone.is_authoritative(rrset.owner, rrset.type):
        return rrset
    if zone.signed is None:
        raise MissingSignature(name_text(zone.origin))
    return zone.signed.signed(rrset)


def _join_blocks(blocks: Iterable[_Block]) -> Iterator[_Block]:
    """Join consecutive blocks into blocks of up to MESSAGE_BYTES.

    A larger block is yielded on its own. `_PAUSE` is passed through at once.
    """
    data = bytearray()
    record_count = 0
    for block in blocks:
        if block is _PAUSE:
            yield block
            continue
        if data and len(data) + len(block.data) > MESSAGE_BYTES:
            yield _Block(bytes(data), record_count)
            data.clear()
            record_count = 0
        data += block.data
        record_count += block.record_count
    if data:
        yield _Block(bytes(data), record_count)


def _record(origin: bytes, rrset: RRset) -> list[_Block]:
    """Encode a set and its signatures. The owner ends with a pointer to the question."""
    head = rrset.owner[: -len(origin)] + _ORIGIN_POINTER + rrset.type.to_bytes(2, "big")
    head += CLASS_IN.to_bytes(2, "big") + rrset.ttl_s.to_bytes(4, "big")
    blocks = [
        _Block(head + len(rdata).to_bytes(2, "big") + rdata, 1)
        for rdata in rrset.rdatas
        if len(rdata) < RECORD_BYTES_MAX
    ]
    if rrset.rrsigs:
        blocks += _record(origin, rrset.rrsig_set())
    return blocks


def _client_serial(wire: bytes, query: Query) -> int | None:
    """Read the secondary's serial from the SOA record after the question (RFC 1995 §3)."""
    try:
        offset = skip_name(wire, HEADER_BYTES + len(query.question))
        if wire[offset : offset + 2] != SOA.to_bytes(2, "big") or wire[8:10] != b"\0\1":
            return None
        offset = skip_name(wire, skip_name(wire, offset + 10))
    except WireError:
        return None
    return int.from_bytes(wire[offset : offset + 4], "big")
