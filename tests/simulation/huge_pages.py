"""Gives a forked simulation its own copy of the heap, in huge pages.

The nodes touch so many objects in each turn that small pages keep missing the TLB. Huge pages save
up to a tenth of the CPU time. The copy takes 0.1 to 0.3 s, so it pays only in a run of several seconds.
"""

import ctypes
from pathlib import Path

MADV_COLLAPSE = 25  # since Linux 6.1
HUGE_PAGE_BYTES = 2 << 20

_madvise = ctypes.CDLL(None).madvise
_madvise.argtypes = ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int


def copy_heap() -> None:
    """This changes no content. If the kernel can't do it, the simulation is only slower."""
    for line in Path("/proc/self/maps").read_text().splitlines():
        addresses, permissions, _offset, _device, inode, *_ = line.split()
        start, end = (int(address, 16) for address in addresses.split("-"))
        if permissions == "rw-p" and inode == "0" and end - start >= HUGE_PAGE_BYTES:
            _madvise(start, end - start, MADV_COLLAPSE)
