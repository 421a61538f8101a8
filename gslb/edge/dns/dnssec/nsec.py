"""NSEC records, which prove that names and types don't exist (RFC 4034 §4), and their chain.

A chain is one block of bytes that workers map, like a zone's image:

    header   uint32 number of records
    offsets  uint32 start of each record, and the end of the last one
    record   its sort key, two zero bytes, its owner, its rdata
"""

from array import array
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from collections.abc import Set as AbstractSet
from functools import cached_property, lru_cache
from itertools import accumulate
from typing import NamedTuple

from gslb.edge.dns.wire import NSEC, RRSIG

BITMAPS_CACHED = 1024
# A chain keeps at most this many sort keys in a list, where they can be searched ten times faster.
SAMPLED_KEYS_MAX = 4096
_OFFSET_BYTES = 4
_KEY_END = b"\0\0"


def sort_key(name: bytes) -> bytes:
    """Return bytes that sort like lower-case wire names in canonical order (RFC 4034 §6.1).

    These are the labels from right to left, separated by a zero byte. The bytes 0 and 1 inside a
    label are escaped, so a key never contains two zeros in a row.
    """
    labels = []
    offset = 0
    while length := name[offset]:
        start = offset + 1
        offset = start + length
        label = name[start:offset]
        if 0 in label or 1 in label:
            label = label.replace(b"\1", b"\1\2").replace(b"\0", b"\1\1")
        labels.append(label)
    labels.reverse()
    return b"\0".join(labels)


def name_bytes(data: bytes) -> int:
    """Return the length of the name with which our own, uncompressed `data` begins."""
    offset = 0
    while length := data[offset]:
        offset += 1 + length
    return offset + 1


@lru_cache(maxsize=BITMAPS_CACHED)
def _encode_bitmap(types: frozenset[int]) -> bytes:
    """Encode the type bit maps of an NSEC record (RFC 4034 §4.1.2)."""
    windows: dict[int, bytearray] = {}
    for kind in sorted(types):
        window, bit = divmod(kind, 256)
        windows.setdefault(window, bytearray(32))[bit // 8] |= 0x80 >> bit % 8
    encoded = b""
    for window, bits in windows.items():
        used = bits.rstrip(b"\0")
        encoded += bytes((window, len(used))) + used
    return encoded


@lru_cache(maxsize=BITMAPS_CACHED)
def _decode_bitmap(bitmap: bytes) -> frozenset[int]:
    types = set()
    while bitmap:
        window, length = bitmap[:2]
        for bit in range(8 * length):
            if bitmap[2 + bit // 8] & 0x80 >> bit % 8:
                types.add(256 * window + bit)
        bitmap = bitmap[2 + length :]
    return frozenset(types)


class Nsec(NamedTuple):
    """An NSEC record. Records sort in the canonical order of their owners.

    Attributes:
        key: The `sort_key` of its owner.
    """

    key: bytes
    owner: bytes
    rdata: bytes

    @classmethod
    def of(cls, owner: bytes, next_name: bytes, types: AbstractSet[int]) -> Nsec:
        """Build the record of a name that has `types`, besides NSEC and RRSIG."""
        bitmap = _encode_bitmap(frozenset({*types, NSEC, RRSIG}))
        return cls(sort_key(owner), owner, next_name + bitmap)

    @property
    def next_name(self) -> bytes:
        return self.rdata[: name_bytes(self.rdata)]

    @property
    def types(self) -> frozenset[int]:
        return _decode_bitmap(self.rdata[name_bytes(self.rdata) :])

    def with_types(self, types: AbstractSet[int]) -> Nsec:
        return Nsec.of(self.owner, self.next_name, types)


def pack_chain(records: Iterable[Nsec]) -> bytes:
    """Encode NSEC records, given in any order, for `NsecChain`."""
    entries = [nsec.key + _KEY_END + nsec.owner + nsec.rdata for nsec in sorted(records)]
    first_offset = _OFFSET_BYTES * (len(entries) + 2)
    offsets = accumulate(map(len, entries), initial=first_offset)
    return b"".join((array("I", (len(entries), *offsets)).tobytes(), *entries))


class NsecChain:
    """Searches the bytes that `pack_chain` has produced, without copying them."""

    def __init__(self, data: bytes | memoryview) -> None:
        self._data = memoryview(data)
        count = self._data[:_OFFSET_BYTES].cast("I")[0]
        self._offsets = self._data[_OFFSET_BYTES : _OFFSET_BYTES * (count + 2)].cast("I")
        self._indexes = range(count)
        self._step = 1 + count // SAMPLED_KEYS_MAX

    def __iter__(self) -> Iterator[Nsec]:
        return map(self._record, self._indexes)

    def at_or_before(self, key: bytes) -> Nsec | None:
        """Return the record whose owner has this sort key, or else the closest one before it."""
        count = self.count_up_to(key)
        return self._record(count - 1) if count else None

    def count_up_to(self, key: bytes) -> int:
        """Count the records whose owners have this sort key, or an earlier one."""
        samples = bisect_right(self._sampled_keys, key)
        step = self._step
        if step == 1 or not samples:
            return samples
        first = (samples - 1) * step + 1
        end = min(samples * step, len(self._indexes))
        # No owner starts with the byte 0xFF, so this sorts directly after the entry with this key.
        return bisect_right(self._indexes, key + _KEY_END + b"\xff", first, end, key=self._entry)

    @cached_property
    def _sampled_keys(self) -> list[bytes]:
        return [self._entry(index).partition(_KEY_END)[0] for index in self._indexes[:: self._step]]

    def _entry(self, index: int) -> bytes:
        return self._data[self._offsets[index] : self._offsets[index + 1]].tobytes()

    def _record(self, index: int) -> Nsec:
        key, _, record = self._entry(index).partition(_KEY_END)
        owner_end = name_bytes(record)
        return Nsec(key, record[:owner_end], record[owner_end:])
