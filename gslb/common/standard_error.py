"""Keeps the processes of a node from waiting for their standard error (rule 26).

A write blocks if the reader of a pipe or a socket is stuck, a terminal is stopped, or a disk hangs.
So `install` replaces `sys.stderr` with a stream that passes whole lines to a `LogWriter`. This
covers the node's log, and also what Python prints by itself, such as tracebacks. If too much is
waiting, lines are dropped, and the log reports their number when it can be written again.

Each process has its own queue and thread. A forked child discards the copy of its parent's queue
and lock, so it neither repeats a line nor waits for a thread that it doesn't have.
"""

import atexit
import contextlib
import fcntl
import io
import logging
import os
import select
import stat
import sys
import threading
import warnings
from collections.abc import Sequence
from typing import Any

from gslb.common.log_writer import PIPE_BYTES, Batch, LineCells, LogFile, LogWriter

# Lines are dropped while more than this waits in one process. It is enough for a line about each of
# 5,000 servers.
PENDING_BYTES_MAX = 2 << 20
_STDERR = 2

log = logging.getLogger("gslb.logs")


class _SharedFile(LogFile):
    """Standard error, to which all processes of the node write.

    A line with a traceback may exceed PIPE_BYTES. A full pipe or socket takes such a line in parts,
    so the processes take turns. The kernel releases the lock of a process that dies.
    """

    def append(self, texts: Sequence[bytes]) -> int:
        _lock(fcntl.LOCK_EX)
        try:
            return super().append(texts)
        finally:
            _lock(fcntl.LOCK_UN)


def _lock(operation: int) -> None:
    with contextlib.suppress(OSError):  # the lines are then written without the lock
        mode = os.fstat(_STDERR).st_mode
        if stat.S_ISFIFO(mode) or stat.S_ISSOCK(mode):
            fcntl.lockf(_STDERR, operation)


class _QueuedStream(io.RawIOBase):
    """A binary stream whose writes never block. Its thread starts with the first line."""

    name = "<stderr>"

    def __init__(self) -> None:
        super().__init__()
        self.reset()

    def reset(self) -> None:
        """Forget all state, as a forked child must."""
        self._lock = threading.RLock()  # a finalizer may print in the middle of `write`
        self._writer: LogWriter | None = None
        self.metric: LineCells | None = None
        self._partial_line = b""
        self._reported = 0  # dropped lines that the log has mentioned

    @property
    def thread_count(self) -> int:
        return 0 if self._writer is None else 1

    def fileno(self) -> int:
        return _STDERR

    def writable(self) -> bool:
        return True

    def write(self, data: Any) -> int:
        with self._lock:
            lines, newline, self._partial_line = (self._partial_line + data).rpartition(b"\n")
            if newline:
                self._put(lines + newline)
        return len(data)

    def _put(self, text: bytes) -> None:
        try:
            writer = self._writer or LogWriter("the log", _SharedFile("", _STDERR), self._report)
        except RuntimeError:
            # The host has no room for a thread, which may be just what this line reports.
            if select.select([], [_STDERR], [], 0)[1]:
                with contextlib.suppress(OSError):
                    os.write(_STDERR, text[: PIPE_BYTES - 1].rstrip(b"\n") + b"\n")
            return
        self._writer = writer
        writer.metric = self.metric

        lines = text.count(b"\n")
        is_report = threading.current_thread() is writer.thread
        if writer.pending_bytes > PENDING_BYTES_MAX and not is_report:
            writer.drop(lines)
        else:
            writer.put(Batch([text], len(text), lines))

    def _report(self) -> None:
        """Log how many lines were dropped, if writing works again. This runs in the thread."""
        writer = self._writer
        assert writer is not None
        dropped = writer.dropped - self._reported
        if dropped and not writer.problem:
            self._reported += dropped
            log.error("%d lines of this log were dropped: it was blocked or not writable", dropped)

    def wait_until_written(self) -> None:
        if self._partial_line:
            self.write(b"\n")
        if self._writer is not None:
            self._writer.wait_until_written()


_stream = _QueuedStream()


def install() -> None:
    """Replace `sys.stderr` in this process, and in those that it forks. Call this only once."""
    _lock(fcntl.LOCK_UN)  # the lock survives the `exec` of a restart in place
    sys.stderr = io.TextIOWrapper(
        _stream, sys.stderr.encoding, "backslashreplace", write_through=True
    )
    os.register_at_fork(after_in_child=_stream.reset)
    atexit.register(wait_until_written)


def fork() -> int:
    """Call `os.fork`, without Python's warning about threads if the only one is that of the log.

    A child deadlocks if it needs a lock that another thread had during the fork. The supervisor
    can't stop the log's thread first, because that may be blocked in a write. But the child needs
    none of that thread's locks: `reset` replaces the queue and the lock of the stream, `logging`
    renews the locks of its handlers, and a lock of `lockf` is not inherited. No `BufferedWriter`,
    which has a lock, too, lies between `sys.stderr` and the stream.
    """
    with warnings.catch_warnings():
        if threading.active_count() == 1 + _stream.thread_count:
            warnings.filterwarnings("ignore", ".* is multi-threaded", DeprecationWarning)
        return os.fork()


def count_in(metric: LineCells) -> None:
    """Count the written and the dropped lines of this process in shared memory, from now on."""
    _stream.metric = metric


def wait_until_written() -> None:
    """Give the last lines up to a second. Call this before `os._exit` and `exec`."""
    _stream.wait_until_written()
