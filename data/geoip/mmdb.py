"""Writes MaxMind DB files in which equal branches and equal parts of records are stored once.

This keeps the shipped file small, because some subtrees occur a thousand times. No published Python
writer does it. The format allows it (MaxMind's own files have several paths to the IPv4 addresses),
and every reader supports it. The same tree and records always produce the same bytes.

Format: the MaxMind DB File Format Specification, version 2.0.
"""

import struct
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain

from gslb.errors import GeoError

# A leaf is an index into the records, or ABSENT. A branch is the pair of subtrees for the bits 0
# and 1.
type Tree = int | tuple[Tree, Tree]
ABSENT = -1
type Value = str | float | int | Mapping[str, Value] | Sequence[Value]

_METADATA_START = b"\xab\xcd\xefMaxMind.com"
# The format requires 16 zero bytes between the search tree and the data section.
_SEPARATOR = bytes(16)

# The data types of the format
_POINTER = 1
_STRING = 2
_DOUBLE = 3
_UINT16 = 5
_UINT32 = 6
_MAP = 7
_UINT64 = 9
_ARRAY = 11


@dataclass(frozen=True, slots=True)
class MmdbHeader:
    """The metadata of a file: its type, an English description, and its Unix build time."""

    database_type: str
    description: str
    build_epoch: int


@dataclass(frozen=True, slots=True)
class MmdbFile:
    """The content of a file, with the number of its nodes and records."""

    content: bytes
    nodes: int
    records: int


class DataSection:
    """Builds the data section. Each part that is longer than a pointer is stored once."""

    def __init__(self) -> None:
        self.content = bytearray()
        self._offsets: dict[str, int] = {}

    def add(self, value: Value) -> int:
        """Store a record unless it is already stored, and return its offset.

        A record consists of strings, floats (stored as doubles), integers (stored as uint32), and
        maps and sequences of these.
        """
        key = repr(value)
        if key not in self._offsets:
            self._offsets[key] = len(self.content)
            if isinstance(value, Mapping):
                self.content += _control_bytes(_MAP, len(value))
                self._add_parts(chain.from_iterable(value.items()))
            elif isinstance(value, str | float | int):
                self.content += _scalar(value)
            else:
                self.content += _control_bytes(_ARRAY, len(value))
                self._add_parts(value)
        return self._offsets[key]

    def _add_parts(self, parts: Iterable[Value]) -> None:
        """Append the parts of a map or an array, with pointers to those that are already stored."""
        for part in parts:
            offset = self._offsets.get(repr(part))
            if offset is None:
                self.add(part)
                continue
            pointer = _pointer(offset)
            literal = _scalar(part) if isinstance(part, str | float | int) else None
            if literal is not None and len(literal) <= len(pointer):
                self.content += literal
            else:
                self.content += pointer


def _number_branches(tree: Tree, numbers: dict[tuple[int, int], int]) -> int:
    """Number the branches of a tree in `numbers`, and return the number of its root.

    Equal branches get the same number. A leaf's number is `-2 - record`, or -1 for ABSENT.
    """
    if isinstance(tree, int):
        return -1 if tree == ABSENT else -2 - tree
    pair = (_number_branches(tree[0], numbers), _number_branches(tree[1], numbers))
    return numbers.setdefault(pair, len(numbers))


def serialize(
    tree: Tree, records: Sequence[Value], header: MmdbHeader, ip_version: int = 6
) -> MmdbFile:
    """Serialize a complete MaxMind DB file.

    Args:
        tree: The networks. Its leaves are indexes into `records`. With `ip_version` 6, the IPv4
            addresses are under ::/96; see `graft`.
        records: The values of the networks.
        header: The metadata.
        ip_version: 4 or 6, which determines the length of the addresses.

    Raises:
        GeoError: If the data exceeds what the format can hold.
    """
    numbers: dict[tuple[int, int], int] = {}
    root = _number_branches(tree if isinstance(tree, tuple) else (tree, tree), numbers)
    data = DataSection()
    used = sorted({-2 - value for pair in numbers for value in pair if value < -1})
    node_count = len(numbers)
    values = {
        -2 - record: node_count + len(_SEPARATOR) + data.add(records[record]) for record in used
    }
    values[-1] = node_count
    size = node_count + len(_SEPARATOR) + len(data.content)
    if size >= 1 << 32:
        raise GeoError(
            "too many networks and records for one MaxMind DB file; use a smaller --size"
        )
    width = 3 if size < 1 << 24 else 4
    nodes = bytearray()
    # Children are numbered before their parents, but readers start at node 0, so reverse the order.
    for pair in reversed(numbers):
        for child in pair:
            nodes += (root - child if child >= 0 else values[child]).to_bytes(width)
    metadata = _metadata(header, node_count, width * 8, ip_version)
    content = b"".join((nodes, _SEPARATOR, data.content, _METADATA_START, metadata))
    return MmdbFile(content, node_count, len(used))


def graft(tree4: Tree, tree6: Tree) -> Tree:
    """Replace ::/96 in `tree6`, where readers look up IPv4 addresses, with `tree4`."""
    siblings = []
    for _ in range(96):
        left, right = tree6 if isinstance(tree6, tuple) else (tree6, tree6)
        siblings.append(right)
        tree6 = left
    tree = tree4
    for right in reversed(siblings):
        if tree != right or isinstance(tree, tuple):
            tree = (tree, right)
    return tree


def _scalar(value: str | float) -> bytes:
    if isinstance(value, str):
        text = value.encode()
        return _control_bytes(_STRING, len(text)) + text
    if isinstance(value, int):
        return _unsigned(_UINT32, value)
    return _control_bytes(_DOUBLE, 8) + struct.pack(">d", value)


def _unsigned(kind: int, value: int) -> bytes:
    content = value.to_bytes((value.bit_length() + 7) // 8)
    return _control_bytes(kind, len(content)) + content


def _control_bytes(kind: int, size: int) -> bytes:
    """Encode the control byte of a field, with its extended type and size bytes."""
    if size < 29:
        size_bits = size
        size_bytes = b""
    elif size < 285:
        size_bits = 29
        size_bytes = (size - 29).to_bytes(1)
    elif size < 65821:
        size_bits = 30
        size_bytes = (size - 285).to_bytes(2)
    else:
        size_bits = 31
        size_bytes = (size - 65821).to_bytes(3)
    if kind < 8:
        return bytes([kind << 5 | size_bits]) + size_bytes
    return bytes([size_bits, kind - 7]) + size_bytes


def _pointer(offset: int) -> bytes:
    """Encode a pointer into the data section, in the shortest of the format's four sizes."""
    if offset < 2048:
        return (_POINTER << 13 | offset).to_bytes(2)
    if offset < 526336:
        return (_POINTER << 21 | 1 << 19 | offset - 2048).to_bytes(3)
    if offset < 526336 + (1 << 27):
        return (_POINTER << 29 | 2 << 27 | offset - 526336).to_bytes(4)
    return bytes([_POINTER << 5 | 3 << 3]) + offset.to_bytes(4)


def _metadata(header: MmdbHeader, node_count: int, record_bits: int, ip_version: int) -> bytes:
    """Encode the metadata map by hand, since the C reader expects a fixed type for each number."""
    parts = {
        "binary_format_major_version": _unsigned(_UINT16, 2),
        "binary_format_minor_version": _unsigned(_UINT16, 0),
        "build_epoch": _unsigned(_UINT64, header.build_epoch),
        "database_type": _scalar(header.database_type),
        "description": _control_bytes(_MAP, 1) + _scalar("en") + _scalar(header.description),
        "ip_version": _unsigned(_UINT16, ip_version),
        "languages": _control_bytes(_ARRAY, 1) + _scalar("en"),
        "node_count": _unsigned(_UINT32, node_count),
        "record_size": _unsigned(_UINT16, record_bits),
    }
    return _control_bytes(_MAP, len(parts)) + b"".join(
        _scalar(name) + part for name, part in parts.items()
    )
