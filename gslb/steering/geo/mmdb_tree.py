"""Reads the search tree of a MaxMind DB file: finds one address, or walks all networks.

geoip2 decodes a record again for every lookup, and maxminddb for every network of an iteration,
which also skips the gaps. This returns the position of a record, so that each is decoded only once.
ARCHITECTURE.md has the measurements. A damaged file raises only DamagedTree.

The format is described in the MaxMind DB File Format Specification, version 2.0.
"""

from collections.abc import Collection, Iterator
from mmap import mmap
from struct import Struct

NETWORKS_MAX = 1 << 26  # per family; a damaged tree could yield networks without end
# These read a node, by the bits of a child. They get 24 bits as 8 and 16.
_NODE_24 = Struct(">BHBH").unpack_from
_NODE_28 = Struct(">BHI").unpack_from
_NODE_32 = Struct(">II").unpack_from


class DamagedTree(ValueError):
    """The tree is invalid: it has too many networks, or is deeper than an address is long."""


class Tree:
    """A binary search tree over the bits of an address.

    Each child is a number. A number below `node_count` is a node, `node_count` itself means "no
    record", and a higher number points to a record.

    Args:
        content: The file, which begins with the tree. geoip2 has checked that the tree fits.
        node_count: The number of nodes.
        record_bits: The size of a child: 24, 28 or 32.
        ip_version: 4 or 6.
    """

    def __init__(
        self, content: bytes | mmap, node_count: int, record_bits: int, ip_version: int
    ) -> None:
        self.size_bytes = node_count * record_bits // 4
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
            value = self._children(value)[address >> bits - depth & 1]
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
                left, right = self._children(value)
                stack.append((right, first | 1 << bits - depth, depth))
                stack.append((left, first, depth))
        raise DamagedTree(f"the search tree contains more than {NETWORKS_MAX:,} networks")

    def _children(self, node: int) -> tuple[int, int]:
        """Return the left and the right child of `node`."""
        if self._record_bits == 24:
            left_high, left, right_high, right = _NODE_24(self._content, node * 6)
            return left_high << 16 | left, right_high << 16 | right
        if self._record_bits == 32:
            return _NODE_32(self._content, node * 8)
        # The middle byte holds the highest four bits of both children.
        left_high, left, right = _NODE_28(self._content, node * 7)
        return right >> 28 << 24 | left_high << 16 | left, right & 0x0FFF_FFFF
