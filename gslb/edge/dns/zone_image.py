"""A zone's records as one flat block of bytes, which workers map instead of building objects.

`pack` writes it, and `ZoneImage` reads it. Offsets and the hash table are in the machine's byte
order. All else is as on the wire, so that a compiled loop could read it, too:

    header   8 bytes of magic, then four uint32: labels of the longest name, flags, names, slots
    table    for each slot two uint32: the CRC-32 of a name, and the offset of its node (0: free)
    node     the name, uint8 number of sets, the sets
    set      uint16 type, uint32 TTL, uint16 number of records, the records
    record   uint16 length, rdata
"""

import struct
from array import array
from collections.abc import Collection, Iterator, Mapping
from zlib import crc32

from gslb.edge.dns.wire import ALIAS, RRset

MAGIC = b"gslbzon2"
_HAS_CUTS = 1  # flag: the zone has delegations or DNAMEs
_HAS_ALIASES = 2  # flag: the zone has ALIAS records
_HEADER = struct.Struct("=8s4I")
_SET = struct.Struct("!HIH")
_LENGTH = struct.Struct("!H")

# The record sets of one name. Maps each type to the TTL in seconds and the data of the records.
Sets = Mapping[int, tuple[int, tuple[bytes, ...]]]


def pack(names: Mapping[bytes, Sets], *, has_cuts: bool, has_aliases: bool = False) -> bytes:
    """Encode the image of a zone.

    Args:
        names: The record sets by name, in wire form and lower case. Includes empty non-terminals.
        has_cuts: Whether the zone has delegations or DNAMEs.
        has_aliases: Whether it has ALIAS records.
    """
    slots = 1 << max(4, (len(names) * 2 - 1).bit_length())  # at least half of the slots stay free
    table = array("I", bytes(8 * slots))
    mask = slots - 1
    nodes = []
    offset = _HEADER.size + 8 * slots
    depth = 0
    for name, sets in names.items():
        parts = [name, bytes((len(sets),))]
        for kind, (ttl_s, rdatas) in sets.items():
            parts.append(_SET.pack(kind, ttl_s, len(rdatas)))
            for rdata in rdatas:
                parts += (_LENGTH.pack(len(rdata)), rdata)
        node = b"".join(parts)
        name_hash = crc32(name)
        slot = name_hash & mask
        while table[2 * slot + 1]:
            slot = (slot + 1) & mask
        table[2 * slot] = name_hash
        table[2 * slot + 1] = offset
        offset += len(node)
        nodes.append(node)
        depth = max(depth, count_labels(name))
    flags = 0
    if has_cuts:
        flags |= _HAS_CUTS
    if has_aliases:
        flags |= _HAS_ALIASES
    return b"".join((_HEADER.pack(MAGIC, depth, flags, len(names), slots), table.tobytes(), *nodes))


def count_labels(name: bytes) -> int:
    """Count the labels of a name in wire form, without the root."""
    count = 0
    offset = 0
    while name[offset]:
        offset += 1 + name[offset]
        count += 1
    return count


class ZoneImage:
    """Looks up names in the bytes that `pack` has produced, without copying them.

    Record sets are decoded on demand, so opening an image is cheap however large the zone is.

    Attributes:
        names: The number of names in the zone.
        depth: The number of labels of its longest name.
        has_cuts: Whether it has delegations or DNAME records.
    """

    __slots__ = ("_data", "_flags", "_mask", "_table", "depth", "has_cuts", "names")

    def __init__(self, data: bytes | memoryview) -> None:
        """Raise ValueError if `data` is not an image of this version."""
        self._data = memoryview(data)
        if len(data) < _HEADER.size:
            raise ValueError("not a zone image")
        magic, self.depth, self._flags, self.names, slots = _HEADER.unpack_from(data)
        end = _HEADER.size + 8 * slots
        if magic != MAGIC or slots & (slots - 1) or end > len(data):
            raise ValueError("not a zone image of this version")
        self.has_cuts = bool(self._flags & _HAS_CUTS)
        self._mask = 2 * slots - 1  # for indexes into the table, which has two for each slot
        self._table: memoryview[int] = self._data[_HEADER.size : end].cast("I")

    def find(self, name: bytes) -> int:
        """Return the offset after the name in its node, or 0 if the name doesn't exist."""
        table = self._table
        name_hash = crc32(name)
        index = 2 * name_hash & self._mask
        while start := table[index + 1]:
            if table[index] == name_hash:
                end: int = start + len(name)
                if self._data[start:end] == name:
                    return end
            index = index + 2 & self._mask
        return 0

    def __contains__(self, name: bytes) -> bool:
        """Whether the name exists, if only as the ancestor of others."""
        return bool(self.find(name))

    def get(self, name: bytes) -> dict[int, RRset] | None:
        """Return the record sets of a name by type, or None if the name doesn't exist."""
        offset = self.find(name)
        if not offset:
            return None
        data = self._data
        rrsets = {}
        count = data[offset]
        offset += 1
        for _ in range(count):
            kind, ttl_s, records = _SET.unpack_from(data, offset)
            offset += _SET.size
            rdatas = []
            for _ in range(records):
                (length,) = _LENGTH.unpack_from(data, offset)
                offset += 2 + length
                rdatas.append(data[offset - length : offset].tobytes())
            rrsets[kind] = RRset(name, kind, ttl_s, tuple(rdatas))
        return rrsets

    def types_at(self, offset: int) -> list[int]:
        """Return the types of the record sets at a result of `find`, without decoding them."""
        data = self._data
        kinds = []
        sets = data[offset]
        offset += 1
        while sets:
            kind, _, records = _SET.unpack_from(data, offset)
            kinds.append(kind)
            sets -= 1
            if sets:
                offset = self._skip_records(offset + _SET.size, records)
        return kinds

    def _skip_records(self, offset: int, records: int) -> int:
        data = self._data
        for _ in range(records):
            offset += 2 + (data[offset] << 8 | data[offset + 1])
        return offset

    def aliases(self) -> dict[bytes, bytes]:
        """Return the targets of all ALIAS records, in lower case, by owner."""
        if not self._flags & _HAS_ALIASES:
            return {}
        return {rrset.owner: rrset.rdatas[0].lower() for rrset in self.rrsets({ALIAS})}

    def rrsets(self, wanted: Collection[int]) -> Iterator[RRset]:
        """Iterate over all record sets of these types."""
        for name, kinds in self.types():
            if not kinds.isdisjoint(wanted):
                yield from (one for one in (self.get(name) or {}).values() if one.type in wanted)

    def types(self) -> Iterator[tuple[bytes, frozenset[int]]]:
        """Iterate over all names that have records, with the types of these records."""
        data = self._data
        offset = _HEADER.size + self._table.nbytes
        for _ in range(self.names):
            start = offset
            while data[offset]:
                offset += 1 + data[offset]
            name = bytes(data[start : offset + 1])
            sets = data[offset + 1]
            offset += 2
            kinds = []
            for _ in range(sets):
                kind, _, records = _SET.unpack_from(data, offset)
                kinds.append(kind)
                offset = self._skip_records(offset + _SET.size, records)
            if kinds:
                yield name, frozenset(kinds)
