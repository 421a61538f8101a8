"""Prefix tables as one flat image, which workers map instead of building objects.

All numbers are in the machine's byte order. Each column is aligned to the size of its numbers, so
that compiled code could read it, too:

    header   8 bytes of magic, and the number of tables (uint64)
    tables   for each: the chain key (16 bytes), the size of a class id (uint32),
             `unlocated` (uint32), and the offset and size of each column (two uint64)
    columns  those of ClassTable, with `lows6` as indexes and values; where each view ends;
             the views as JSON; `firsts4` for every /16
"""

import json
import struct
import sys
from array import array
from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate
from typing import Any, Literal

from gslb.steering.geo.prefixes import ClassTable, class_type

MAGIC = b"gslbpfx1"
ALIGNMENT = 8
SHIFT4 = 16  # an image's index of IPv4 intervals has one entry for each /16
_HEADER = struct.Struct("=8sQ")
_TABLE_HEADER = struct.Struct("=16s2I18Q")
# The type code of `array` and `memoryview` for each size of a class id in bytes.
_TYPE_CODES: Mapping[int, Literal["B", "H", "I"]] = {1: "B", 2: "H", 4: "I"}


class Views(dict[int, Any]):
    """The views of a table's classes, each decoded on first use.

    Args:
        ends: The offset in `texts` at which each view ends.
        texts: The encoded views, one after another.
    """

    __slots__ = ("_ends", "_texts")

    def __init__(self, ends: Sequence[int], texts: memoryview) -> None:
        super().__init__()
        self._ends = ends
        self._texts = texts

    def decode_all(self) -> tuple[Any, ...]:
        return tuple(self[index] for index in range(len(self._ends)))

    def __missing__(self, index: int) -> Any:
        start = self._ends[index - 1] if index else 0
        view = decode_view(bytes(self._texts[start : self._ends[index]]))
        self[index] = view
        return view


def encode_view(view: Any) -> bytes:
    """Encode a view as JSON. Views consist of tuples, strings, numbers, booleans and None."""
    return json.dumps(view, separators=(",", ":")).encode()


def decode_view(text: bytes) -> Any:
    """Decode the result of `encode_view`."""
    return _lists_to_tuples(json.loads(text))


def _lists_to_tuples(value: Any) -> Any:
    if isinstance(value, list):
        return tuple(map(_lists_to_tuples, value))
    return sys.intern(value) if isinstance(value, str) else value


def pack(tables: Mapping[bytes, ClassTable]) -> bytes:
    """Return the image of some tables, given by their chain keys."""
    offset = _HEADER.size + _TABLE_HEADER.size * len(tables)
    heads = [_HEADER.pack(MAGIC, len(tables))]
    body: list[bytes] = []
    for key, table in tables.items():
        extents: list[int] = []
        for column in _columns(table):
            extents += (offset, len(column))
            padding = bytes(-len(column) % ALIGNMENT)
            offset += len(column) + len(padding)
            body += (column, padding)
        heads.append(
            _TABLE_HEADER.pack(
                key, array(class_type(table.views)).itemsize, table.unlocated, *extents
            )
        )
    return b"".join((*heads, *body))


def _columns(table: ClassTable) -> Iterator[bytes]:
    code = class_type(table.views)
    texts = list(map(encode_view, table.views))
    yield array("I", table.starts4).tobytes()
    yield array(code, table.classes4).tobytes()
    yield array("Q", table.starts6).tobytes()
    yield array(code, table.classes6).tobytes()
    yield array("I", table.lows6.keys()).tobytes()
    yield array("Q", table.lows6.values()).tobytes()
    yield array("I", accumulate(map(len, texts))).tobytes()
    yield b"".join(texts)
    # The index has one extra entry, which marks the end of the last /16.
    block_starts = range(0, (1 << 32) + 1, 1 << SHIFT4)
    yield array("I", (bisect_left(table.starts4, start) for start in block_starts)).tobytes()


def unpack(data: bytes | memoryview) -> dict[bytes, ClassTable]:
    """Return the tables in an image, by their chain keys.

    Raises:
        ValueError: The data is not an image of this version.
    """
    image = memoryview(data)
    magic, count = _HEADER.unpack_from(image) if len(image) >= _HEADER.size else (b"", 0)
    if magic != MAGIC:
        raise ValueError("not an image of prefix tables of this version")
    tables = {}
    for number in range(count):
        key, class_bytes, unlocated, *extents = _TABLE_HEADER.unpack_from(
            image, _HEADER.size + _TABLE_HEADER.size * number
        )
        columns = [
            image[start : start + size]
            for start, size in zip(extents[::2], extents[1::2], strict=True)
        ]
        starts4, classes4, starts6, classes6, indexes, lows, ends, texts, firsts4 = columns
        code = _TYPE_CODES[class_bytes]
        tables[key] = ClassTable(
            starts4=starts4.cast("I"),
            classes4=classes4.cast(code),
            starts6=starts6.cast("Q"),
            lows6=dict(zip(indexes.cast("I"), lows.cast("Q"), strict=True)),
            classes6=classes6.cast(code),
            views=Views(ends.cast("I"), texts),
            unlocated=unlocated,
            firsts4=firsts4.cast("I"),
            shift4=SHIFT4,
        )
    return tables
