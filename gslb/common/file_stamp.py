"""Detects whether a file was replaced or written since it was last read."""

import os
from pathlib import Path

FileStamp = tuple[int, int, int]  # the inode, the size and the time of the last change


def file_stamp(path: str | Path) -> FileStamp | None:
    """Return a value that changes when a file is replaced or written, or None if it is missing."""
    try:
        stat = os.stat(path)  # noqa: PTH116 - a quarter of the time, and there can be 10,000 files
    except OSError:
        return None
    return stat.st_ino, stat.st_size, stat.st_mtime_ns
