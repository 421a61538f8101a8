"""Reads the search tree of a MaxMind DB file: finds one address, or walks all networks.

The readers of maxminddb are not sufficient. The one in C crashes the process on a damaged file
(version 3.2.0: segmentation faults in lookups and iterations after a few bytes were changed). Both
create an address and a record for every network of an iteration, and skip the gaps. This reader
raises only DamagedTree for a damaged file.

The format is described in the MaxMind DB File Format Specification, version 2.0.
"""

from __future__ import annotations

import sys
from array import array
from collections.abc import Collection, Iterator
from mmap import mmap

NETWORKS_MAX = 1 << 26  # per family; a damaged tree could yield networks without end
# Tables for `bytes.translate` that extract the upper and the lower four bits of each byte.
_HIGH_NIBBLES = bytes(value >> 4 for value in range(256))
_LOW_NIBBLES = bytes(value & 15 for value in range(256))


class DamagedTree(ValueError):
    """The tree is invalid: it does not fit into the file, or is deeper than an address is long."""


class Tree:
    """A binary search tree over the bits of an address.

    Each child is a number. A number below `node_count` is a node, `node_count` itself means "no
    record", and a higher number points to a record.

    Args:
        content: The file, which begins with the tree.
        node_count: The number of nodes.
        record_bits: The size of a child: 24, 28 or 32.
        ip_version: 4 or 6.

    Raises:
        DamagedTree: The tree doesn't fit into the file.
    """

    def __init__(
        self, content: bytes | mmap, node_count: int, record_bits: int, ip_version: int
    ) -> None:
        self.size_bytes = node_count * record_bits // 4
        if node_count < 1 or record_bits not in {24, 28, 32} or self.size_bytes > len(content):
            raise DamagedTree("the search tree does not fit into the file")
        self.node_count = node_count
        self._content = content
        self._record_bits = record_bits
        if ip_version == 4:
            self._roots = {4: 0, 6: node_count}
        else:
            # An IPv6 tree has the IPv4 addresses at ::/96.
            self._roots = {4: self._descend(0, 0, 96)[0], 6: 0}

    def find(self, address: int, family: int) -> tuple[int, int]:
        """Return the value for an address, and the length of the prefix that has this value."""
        value, depth = self._descend(self._roots[family], address, 32 if family == 4 else 128)
        if value < self.node_count:
            raise DamagedTree("the search tree is deeper than an address is long")
        return value, depth

    def _descend(self, value: int, address: int, bits: int) -> tuple[int, int]:
        """Follow up to `bits` bits of an address from a node. Returns the value and the depth."""
        depth = 0
        while value < self.node_count and depth < bits:
            depth += 1
            value = self._child(value, address >> bits - depth & 1)
        return value, depth

    def walk(
        self, family: int, skip: Collection[tuple[int, int]] = ()
    ) -> Iterator[tuple[int, int, int]]:
        """Iterate over all networks of a family in address order, including the gaps.

        Args:
            family: 4 or 6.
            skip: Networks, as (first address, prefix length), that count as gaps if they are
                aliases of IPv4.

        Yields:
            The first address, the prefix length and the value.

        Raises:
            DamagedTree: The tree is too deep, or has too many networks.
        """
        left, right = self._unpack()
        bits = 32 if family == 4 else 128
        node_count = self.node_count
        alias = self._roots[4]
        stack = [(self._roots[family], 0, 0)]
        for _ in range(NETWORKS_MAX * 2):
            if not stack:
                return
            value, first, depth = stack.pop()
            if value >= node_count:
                yield first, depth, value
            elif value == alias and (first, depth) in skip:
                yield first, depth, node_count
            elif depth == bits:
                raise DamagedTree("the search tree is deeper than an address is long")
            else:
                depth += 1
                stack.append((right[value], first | 1 << bits - depth, depth))
                stack.append((left[value], first, depth))
        raise DamagedTree(f"the search tree contains more than {NETWORKS_MAX:,} networks")

    def _child(self, node: int, side: int) -> int:
        """Return the left (0) or right (1) child of `node`."""
        content = self._content
        if self._record_bits == 24:
            start = node * 6 + side * 3
            return int.from_bytes(content[start : start + 3])
        if self._record_bits == 32:
            start = node * 8 + side * 4
            return int.from_bytes(content[start : start + 4])
        start = node * 7
        if side:
            return int.from_bytes(content[start + 3 : start + 7]) & 0x0FFF_FFFF
        # The middle byte holds the highest four bits of both children.
        return int.from_bytes(content[start : start + 3]) | content[start + 3] >> 4 << 24

    def _unpack(self) -> tuple[array[int], array[int]]:
        """Return the left and the right children of all nodes.

        Copying whole columns of bytes is a hundred times faster than decoding each node.
        """
        tree = self._content[: self.size_bytes]
        step = self._record_bits // 4
        columns = [tree[index::step] for index in range(step)]
        if self._record_bits == 24:
            zeros = bytes(self.node_count)
            return _join([zeros, *columns[:3]]), _join([zeros, *columns[3:]])
        if self._record_bits == 32:
            return _join(columns[:4]), _join(columns[4:])
        highs = columns[3].translate(_HIGH_NIBBLES)
        lows = columns[3].translate(_LOW_NIBBLES)
        return _join([highs, *columns[:3]]), _join([lows, *columns[4:]])


def _join(columns: list[bytes]) -> array[int]:
    """Assemble 32-bit numbers from columns of their bytes, the most significant first."""
    joined = bytearray(len(columns[0]) * 4)
    for index, column in enumerate(columns):
        joined[index::4] = column
    numbers = array("I", bytes(joined))
    if sys.byteorder == "little":
        numbers.byteswap()
    return numbers
