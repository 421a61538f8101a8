"""Memory files (memfd) that are written once and sealed, so that processes can share them.

A file holds a few parts of any size: first a table of their lengths, then the parts. Each begins at
a multiple of ALIGNMENT, so that arrays in it can be read in place.
"""

import fcntl
import os
import struct
from collections.abc import Sequence
from mmap import MAP_PRIVATE, PROT_READ, mmap

from gslb.common import linux

ALIGNMENT = 64
_COUNT = struct.Struct("=Q")
_SEALS = linux.F_SEAL_WRITE | linux.F_SEAL_SHRINK | linux.F_SEAL_GROW | linux.F_SEAL_SEAL


class SealedMemory:
    """An open, read-only memory file, which is closed when this object is garbage collected.

    The writer creates one with `of`, and sends its `descriptor` to other processes. Each of them
    wraps the descriptor that it receives, and calls `parts`.
    """

    def __init__(self, descriptor: int) -> None:
        """Take over `descriptor`."""
        self.descriptor = descriptor

    def __del__(self) -> None:
        os.close(self.descriptor)

    @classmethod
    def of(cls, parts: Sequence[bytes | memoryview]) -> SealedMemory:
        """Create a file with these parts. Raises OSError without memory or descriptors."""
        memory = cls(linux.memfd_create("gslb"))
        lengths = [memoryview(part).nbytes for part in parts]
        with os.fdopen(memory.descriptor, "wb", closefd=False) as file:
            file.write(struct.pack(f"={len(parts) + 1}Q", len(parts), *lengths))
            for part in parts:
                file.write(bytes(-file.tell() % ALIGNMENT))
                file.write(part)
        fcntl.fcntl(memory.descriptor, linux.F_ADD_SEALS, _SEALS)
        return memory

    @property
    def number(self) -> int:
        """The number of its inode, which no other open file of this kind has."""
        return os.fstat(self.descriptor).st_ino

    def parts(self) -> list[memoryview]:
        """Return read-only views of the parts.

        They outlive this object, and share one mapping, which ends with the last of them.
        """
        # MAP_PRIVATE, because Linux before 6.7 refuses shared mappings of a write-sealed file.
        whole = memoryview(mmap(self.descriptor, 0, flags=MAP_PRIVATE, prot=PROT_READ))
        (count,) = _COUNT.unpack_from(whole)
        lengths = struct.unpack_from(f"={count}Q", whole, _COUNT.size)
        views = []
        end = _COUNT.size * (count + 1)
        for length in lengths:
            start = end + -end % ALIGNMENT
            end = start + length
            views.append(whole[start:end])
        return views
