"""Writes the lines of a log in a thread, so that nothing else waits for a disk or a reader.

The node's own log (standard_error.py) and the request logs use this. A non-blocking descriptor
would not do: O_NONBLOCK has no effect on files, and would also change the other programs that have
inherited the same pipe or terminal.

A file that was moved away is recreated, so logrotate needs no signal. Several processes can append
to the same file, since each writes whole lines at once.
"""

import contextlib
import math
import os
import select
import signal
import stat
import time
from collections.abc import Callable, MutableSequence, Sequence
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import NamedTuple

from gslb.common.tasks import keep_thread

# About this many bytes are written at once.
WRITE_BYTES = 256 << 10

# Whether the file was moved away is checked before each write, and after this time without one.
MOVED_S = 0.5

# A process that exits waits at most this long for its last lines.
CLOSE_S = 1.0
POLL_S = 0.001

FILE_MODE = 0o640

# A write of up to this size to a pipe is never interleaved with those of other processes.
PIPE_BYTES = select.PIPE_BUF
IOV_MAX = 1024  # the most texts that `writev` takes
_STDOUT = 1


class LineCells(NamedTuple):
    """Shared memory, and the indexes of its counters for written and dropped lines."""

    cells: MutableSequence[int] | memoryview
    written: int
    dropped: int


class Batch(NamedTuple):
    """Texts that consist of whole lines."""

    texts: list[bytes]
    size_bytes: int
    lines: int


class LogWriter:
    """A queue of lines, and the thread that writes them.

    Its user limits the queue: if `pending_bytes` is too large, it calls `drop` instead of `put`.

    Args:
        name: The name of the thread.
        file: Where the lines are written.
        after_write: Called in the thread after each write.

    Attributes:
        metric: Where lines are counted from now on. The user sets it.
        problem: Why the last write failed, or "".
        written: The number of lines that were written.
        dropped: The number of lines that the user has dropped, or whose write has failed.

    Raises:
        RuntimeError: If the host has no room for another thread.
    """

    def __init__(
        self, name: str, file: LogFile, after_write: Callable[[], None] = lambda: None
    ) -> None:
        self.file = file
        self._after_write = after_write
        self._batches: SimpleQueue[Batch | None] = SimpleQueue()

        self.metric: LineCells | None = None
        self.problem = ""
        self.written = 0
        self.dropped = 0
        self._queued_bytes = 0
        self._done_bytes = 0
        self._writing_since = math.inf

        # The thread inherits this mask. It must not take a signal that the supervisor has blocked
        # in order to wait for it, because the default action would end the process.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        try:
            self.thread = keep_thread(name, self._write_batches)
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    @property
    def pending_bytes(self) -> int:
        """The size of the lines that wait to be written."""
        return self._queued_bytes - self._done_bytes

    def put(self, batch: Batch) -> None:
        """Pass lines to the thread."""
        self._queued_bytes += batch.size_bytes
        self._batches.put(batch)

    def drop(self, lines: int) -> None:
        """Count lines as dropped. Both threads call this: the GIL is not released within `+=`."""
        self.dropped += lines
        if (metric := self.metric) is not None:
            metric.cells[metric.dropped] += lines

    def wait_until_written(self) -> None:
        """Block for up to `CLOSE_S`, but not for a write that has already taken this long."""
        deadline = min(self._writing_since, time.monotonic()) + CLOSE_S
        while self.pending_bytes and time.monotonic() < deadline:
            time.sleep(POLL_S)

    def close(self) -> None:
        """Let the thread end when it has written all lines."""
        self._batches.put(None)

    # In the thread

    def _write_batches(self) -> None:
        """Write batches until `close` sends None."""
        while (batch := self._next_batch()) is not None:
            self._writing_since = time.monotonic()
            try:
                self._write(batch)
            finally:
                self._writing_since = math.inf
                self._done_bytes += batch.size_bytes
        self.file.close()

    def _next_batch(self) -> Batch | None:
        """Wait for a batch, and join it with those that follow it in the queue.

        In a busy process, the thread waits 5 ms for the GIL after each system call. With a write
        for each line, it would fall behind a burst even if the reader is fast.
        """
        if (first := self._wait_for_batch()) is None:
            return None
        texts, size_bytes, lines = first
        while size_bytes < WRITE_BYTES and not self._batches.empty():
            if (batch := self._batches.get()) is None:
                self.close()  # for the next call
                break
            texts += batch.texts
            size_bytes += batch.size_bytes
            lines += batch.lines
        return Batch(texts, size_bytes, lines)

    def _wait_for_batch(self) -> Batch | None:
        while True:
            try:
                return self._batches.get(timeout=MOVED_S if self.file.can_move else None)
            except Empty:
                with contextlib.suppress(OSError):  # the next write reports it
                    self.file.open()

    def _write(self, batch: Batch) -> None:
        # If `append` raises an exception, the whole batch counts as lost.
        lost = batch.lines
        try:
            lost = self.file.append(batch.texts)
        finally:
            self.problem = self.file.problem
            self.drop(lost)
            self.written += batch.lines - lost
            if (metric := self.metric) is not None:
                metric.cells[metric.written] += batch.lines - lost
        self._after_write()


class LogFile:
    """A log file or, if `path` is empty, an inherited descriptor. Its methods may block."""

    def __init__(self, path: str, inherited: int = _STDOUT) -> None:
        self._path = path
        self._descriptor = None if path else inherited
        self._identity: tuple[int, int] | None = None
        self._has_partial_line = False  # whether the file ends in the middle of a line
        self.problem = ""

    def __str__(self) -> str:
        return self._path or "the standard output"

    @property
    def can_move(self) -> bool:
        """Whether this is an open file that is known by its path."""
        return bool(self._path) and self._descriptor is not None

    def append(self, texts: Sequence[bytes]) -> int:
        """Append texts that consist of whole lines, and return how many lines were lost."""
        written_bytes = 0
        data = b""
        try:
            descriptor = self.open()

            # An earlier error has cut a line short. End it, so that the next line stays intact.
            if self._has_partial_line:
                os.write(descriptor, b"\n")
                self._has_partial_line = False

            # Write to a regular file without joining the texts, which would cost more than the
            # write.
            if stat.S_ISREG(os.fstat(descriptor).st_mode):
                written_bytes = os.writev(descriptor, texts[:IOV_MAX])

            # Write anything else, or what is left, in whole lines of up to PIPE_BYTES, so that the
            # lines of several processes aren't interleaved. A longer line is written by itself.
            if written_bytes < sum(map(len, texts)):
                data = b"".join(texts)
            while written_bytes < len(data):
                end = data.rfind(b"\n", written_bytes, written_bytes + PIPE_BYTES) + 1
                end = end or data.index(b"\n", written_bytes) + 1
                try:
                    written_bytes += os.write(descriptor, data[written_bytes:end])
                except BlockingIOError:
                    # Somebody has made the descriptor non-blocking. Wait with poll, because select
                    # takes no descriptor above 1023.
                    poller = select.poll()
                    poller.register(descriptor, select.POLLOUT)
                    poller.poll()
        except OSError as error:
            self.problem = error.strerror or str(error)
            data = data or b"".join(texts)
            self._has_partial_line = self._has_partial_line or (
                written_bytes > 0 and data[written_bytes - 1] != ord("\n")
            )
            return data.count(b"\n", written_bytes)

        self.problem = ""
        return 0

    def open(self) -> int:
        """Return the descriptor, opening a new file if the old one was moved away."""
        if self._descriptor is None or (self._path and self._was_moved()):
            self.close()
            flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC
            self._descriptor = os.open(self._path, flags, FILE_MODE)
            status = os.fstat(self._descriptor)
            self._identity = status.st_dev, status.st_ino
            self._has_partial_line = False
        return self._descriptor

    def _was_moved(self) -> bool:
        """Return whether the path is gone, or now leads to another inode."""
        try:
            status = Path(self._path).stat()
        except FileNotFoundError:
            return True
        return (status.st_dev, status.st_ino) != self._identity

    def close(self) -> None:
        """Close the file. An inherited descriptor stays open."""
        if self._path and self._descriptor is not None:
            os.close(self._descriptor)
            self._descriptor = None
