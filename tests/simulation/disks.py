"""Full disks. The files of simulated hosts are real, but writes fail while `Host.is_disk_full`.

This also records each change of a file that a running node makes outside a thread (rule 26).
"""

import asyncio
import errno
import os
import sqlite3
import sys
import traceback
from functools import partial
from typing import Any

from gslb.health.resources import Supply
from tests.simulation.processes import current_process

STATE_DIRECTORY = "/var/lib/gslb"  # as it is reported; the real path differs from run to run
DISK_BYTES = 100 << 30
BLOCK_BYTES = 4096
INODES = 1 << 20
# The audit events of Python that change files, apart from `open`.
CHANGES = frozenset(
    f"os.{call}"
    for call in ("chmod", "link", "mkdir", "remove", "rename", "rmdir", "symlink", "utime")
)


def install() -> None:
    """Replace the functions with which a program learns that its disk is full."""
    os.fsync = _fsync
    os.statvfs = _statvfs
    sqlite3.connect = partial(sqlite3.connect, factory=_Database)
    sys.addaudithook(_audit)


def _audit(event: str, arguments: tuple[Any, ...]) -> None:
    if event in CHANGES:
        _record_write()
    elif event == "open":
        path, _, flags = arguments
        is_file = not (isinstance(path, int) or str(path).startswith((os.devnull, "/proc/")))
        if is_file and flags & (os.O_WRONLY | os.O_RDWR):
            _record_write()


def _record_write() -> None:
    process = current_process.get()
    if process is None or process.blocking_writes is None:
        return
    loop = asyncio._get_running_loop()  # a real thread has none
    if loop is None or loop.is_in_thread:
        return
    stack = traceback.extract_stack(limit=10)
    if not any("importlib" in frame.filename for frame in stack):  # it caches bytecode
        process.blocking_writes.append("".join(stack.format()))


def measure() -> Supply:
    """Return the free space on the disk of a node's state directory."""
    return Supply("disk", STATE_DIRECTORY, _free_bytes(), DISK_BYTES)


def _free_bytes() -> int:
    process = current_process.get()
    return 0 if process is not None and process.host.is_disk_full else DISK_BYTES


def _fsync(_descriptor: int) -> None:
    _record_write()
    if not _free_bytes():
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def _statvfs(_path: object) -> os.statvfs_result:
    free = _free_bytes() // BLOCK_BYTES
    blocks = (BLOCK_BYTES, BLOCK_BYTES, DISK_BYTES // BLOCK_BYTES, free, free)
    return os.statvfs_result((*blocks, INODES, INODES, INODES, 0, 255))


class _Database(sqlite3.Connection):
    def execute(self, statement: str, *parameters: Any) -> sqlite3.Cursor:
        _record_write()
        if statement == "COMMIT" and not _free_bytes():
            error = sqlite3.OperationalError("database or disk is full")
            error.sqlite_errorcode = sqlite3.SQLITE_FULL
            raise error
        if statement.startswith("PRAGMA synchronous"):
            statement = "PRAGMA synchronous = OFF"  # simulated hosts never lose power
        return super().execute(statement, *parameters)
