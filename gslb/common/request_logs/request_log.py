"""Writes an access log or a query log without blocking the event loop.

The event loop collects records and formats them in batches, and a thread writes the lines. If the
disk is full or the reader of a pipe is too slow, lines are dropped and counted. A file that was
moved away is recreated, so logrotate needs no signal. Several workers can append to the same file,
since each writes whole lines at once.
"""

from __future__ import annotations

import asyncio
import logging
import os
import select
import stat
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from queue import SimpleQueue
from typing import Any, Generic, NamedTuple, Protocol, TypeVar

from gslb.common.tasks import Contained, keep_thread
from gslb.common.telemetry import Cells, Counters
from gslb.model import RequestLogRule

# This many records are formatted together, which takes a fraction of a millisecond.
BATCH_RECORDS = 256

# At most this many records wait to be formatted. Each may have a target of 8 KiB.
WAITING_MAX = 8_192

# This many bytes are written at once. Each write wakes the thread, which briefly blocks the loop.
WRITE_BYTES = 256 << 10

# A line is written after at most about twice this time.
FLUSH_S = 0.25

# While records keep arriving, a batch is formatted at this interval.
BUSY_S = 0.01

# The writer checks at this interval whether the file was moved away.
MOVED_S = 0.25

# Records are dropped while more than this is formatted but not yet written.
PENDING_BYTES_MAX = 8 << 20

# Closing the log waits at most this long for the last lines.
CLOSE_S = 1.0

FILE_MODE = 0o640

# A write of up to this size to a pipe is never interleaved with those of other processes.
PIPE_BYTES = select.PIPE_BUF
IOV_MAX = 1024  # the most texts that `writev` takes
_STDOUT = 1

log = logging.getLogger("gslb.worker")


class Formatter(Protocol):
    """Formats records."""

    @property
    def width(self) -> int:
        """How many values a record has."""

    def __call__(self, values: list[Any]) -> bytes:
        """Format records whose values are concatenated in one list, which may be modified."""


Lines = TypeVar("Lines", bound=Formatter)
Record = TypeVar("Record", bound=tuple[object, ...])  # what the formatter expects


class _Batch(NamedTuple):
    """Formatted lines that the event loop hands to the writer thread."""

    texts: list[bytes]
    size_bytes: int
    lines: int


class RequestLog(Generic[Lines, Record]):
    """Collects the records of one log in one worker, and writes them in the background.

    Callers pass each record to ``add``. A timer formats the records in batches, and hands the lines
    to a thread that writes them. Creating the log starts that thread, and needs a running event
    loop; `close` stops it.

    Args:
        name: The log's name in metrics.
        rule: Its settings.
        lines: Formats its records.

    Attributes:
        add: Adds a record. It runs for each request, so it only extends a list.
        share: The share of requests to log, which callers of ``add`` must apply.
    """

    def __init__(self, name: str, rule: RequestLogRule, lines: Lines) -> None:
        self.name = name
        self.rule = rule
        self.lines = lines

        # The shared memory, and the indexes of the counters for written and dropped lines.
        self._cells: tuple[Cells, int, int] | None = None

        # The values of all records share one list, because a list for each would cost more.
        self._record_values: list[Any] = []
        self.add: Callable[[Record], None] = self._record_values.extend

        # These lines are formatted, but haven't been passed to the thread yet.
        self._texts: list[bytes] = []
        self._text_bytes = 0
        self._text_lines = 0
        self.share = rule.sample

        # Each of these counters is written either by the loop or by the thread, never by both.
        self._queued = 0
        self._done = 0  # bytes that the thread has processed
        self._written = 0  # lines that the thread wrote
        self._dropped = 0  # lines that the thread dropped
        self._dropped_early = 0  # lines that the loop dropped
        self._published = 0, 0  # written and dropped lines that are counted in the metric
        self._problem = ""  # why the last write failed; the thread sets it
        self._logged_problem = ""  # the problem that was last logged

        self._batches: SimpleQueue[_Batch | None] = SimpleQueue()
        self._file = _LogFile(rule.file)
        self._thread = keep_thread(f"the {name} log", self._write_batches)
        self._loop = asyncio.get_running_loop()
        self._write_at = self._loop.time() + FLUSH_S
        self._timer = self._loop.call_later(FLUSH_S, self._tick)

    # In the event loop

    def _format_batch(self) -> None:
        """Format one batch of records, or drop it if the thread is too far behind."""
        records = min(BATCH_RECORDS, len(self._record_values) // self.lines.width)
        if self._queued - self._done > PENDING_BYTES_MAX:
            self._dropped_early += records
        elif records and not self._format(0, records):
            # A faulty record must not take the others with it.
            for index in range(records):
                if not self._format(index, 1):
                    self._dropped_early += 1
        del self._record_values[: BATCH_RECORDS * self.lines.width]

    def _format(self, first: int, records: int) -> bool:
        """Format consecutive records. If one is faulty, report the error and return False."""
        width = self.lines.width
        text = None
        with Contained(f"formatting the {self.name} log"):
            text = self.lines(self._record_values[first * width : (first + records) * width])
        if text is None:
            return False

        self._texts.append(text)
        self._text_bytes += len(text)
        self._text_lines += records
        if self._text_bytes >= WRITE_BYTES:
            self._hand_over()
        return True

    def _hand_over(self) -> None:
        """Pass the formatted lines to the writer thread."""
        self._write_at = self._loop.time() + FLUSH_S
        if self._texts:
            self._queued += self._text_bytes
            self._batches.put(_Batch(self._texts, self._text_bytes, self._text_lines))
        self._texts = []
        self._text_bytes = 0
        self._text_lines = 0

    def _tick(self) -> None:
        """Format a single batch, so that requests don't wait long. Run again sooner if busy."""
        waiting = len(self._record_values) // self.lines.width
        # If requests arrive faster than they can be formatted, drop the newest records.
        if waiting > WAITING_MAX:
            del self._record_values[WAITING_MAX * self.lines.width :]
            self._dropped_early += waiting - WAITING_MAX

        if waiting > BATCH_RECORDS:
            delay_s = 0.0
        elif waiting:
            delay_s = BUSY_S
        else:
            delay_s = FLUSH_S
        self._timer = self._loop.call_later(delay_s, self._tick)

        self._format_batch()
        if self._loop.time() >= self._write_at:
            self._hand_over()
        self._publish_counts()

        # Log only when writing begins to fail, fails for another reason, or recovers.
        if self._problem != self._logged_problem:
            self._logged_problem = self._problem
            if self._logged_problem:
                log.error(
                    "%s can't be written, its lines are dropped: %s",
                    self._file,
                    self._logged_problem,
                )
            else:
                log.info("%s is writable again", self._file)

    def _publish_counts(self) -> None:
        """Add the lines that were written or dropped since the last call to the metric."""
        written = self._written
        dropped = self._dropped + self._dropped_early
        if self._cells is None or (written, dropped) == self._published:
            return

        cells, written_cell, dropped_cell = self._cells
        published_written, published_dropped = self._published
        cells[written_cell] += written - published_written
        cells[dropped_cell] += dropped - published_dropped
        self._published = written, dropped

    def bind_metrics(self, counters: Counters) -> None:
        """Look up the cells of the log's metric in the counters of a new Plan."""
        written, dropped = (
            counters.index("gslb_log_lines_total", log=self.name, result=result)
            for result in ("written", "dropped")
        )
        self._cells = counters.cells, written, dropped

    def close(self, *, wait: bool = False) -> None:
        """Write the remaining lines, and stop the thread.

        With ``wait``, block for up to `CLOSE_S`. This is for a process that is about to exit.
        """
        self._timer.cancel()
        while self._record_values:
            self._format_batch()
        self._hand_over()
        self._batches.put(None)
        if wait:
            self._thread.join(CLOSE_S)
        self._count_rest(CLOSE_S)

    def _count_rest(self, within_s: float) -> None:
        """Count the lines that the thread is still writing."""
        ended = not self._thread.is_alive()
        self._publish_counts()
        if not ended and within_s > 0:
            self._loop.call_later(FLUSH_S, self._count_rest, within_s - FLUSH_S)

    # In the thread

    def _write_batches(self) -> None:
        """Write batches until `close` sends None."""
        while (batch := self._batches.get()) is not None:
            texts, size, lines = batch
            # If `append` raises an exception, the whole batch counts as lost.
            lost = lines
            try:
                lost = self._file.append(texts)
            finally:
                self._problem = self._file.problem
                self._dropped += lost
                self._written += lines - lost
                self._done += size
        self._file.close()


class _LogFile:
    """The log file, or standard output. Its methods may block."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._descriptor = None if path else _STDOUT
        self._identity: tuple[int, int] | None = None
        self._has_partial_line = False  # whether the file ends in the middle of a line
        self._is_regular = not path and stat.S_ISREG(os.fstat(_STDOUT).st_mode)
        self._checks_at = 0.0  # when to check next whether the file was moved
        self.problem = ""

    def __str__(self) -> str:
        return self._path or "the standard output"

    def append(self, texts: Sequence[bytes]) -> int:
        """Append texts that consist of whole lines, and return how many lines were lost."""
        written_bytes = 0
        data = b""
        try:
            descriptor = self._open()

            # An earlier error has cut a line short. End it, so that the next line stays intact.
            if self._has_partial_line:
                os.write(descriptor, b"\n")
                self._has_partial_line = False

            # Write to a regular file without joining the texts, which would cost more than the
            # write.
            if self._is_regular:
                written_bytes = os.writev(descriptor, texts[:IOV_MAX])

            # Write anything else, or what is left, in whole lines of up to PIPE_BYTES, so that the
            # lines of several workers aren't interleaved.
            if written_bytes < sum(map(len, texts)):
                data = b"".join(texts)
            while written_bytes < len(data):
                end = data.rfind(b"\n", written_bytes, written_bytes + PIPE_BYTES) + 1
                try:
                    written_bytes += os.write(
                        descriptor, data[written_bytes : end or written_bytes + PIPE_BYTES]
                    )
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

    def _open(self) -> int:
        """Return the descriptor, opening a new file if the old one was moved away."""
        now = time.monotonic()
        if self._descriptor is not None and (not self._path or now < self._checks_at):
            return self._descriptor

        # The file was moved if its path is gone, or now leads to another inode.
        self._checks_at = now + MOVED_S
        try:
            status = Path(self._path).stat()
            is_moved = (status.st_dev, status.st_ino) != self._identity
        except FileNotFoundError:
            is_moved = True

        if self._descriptor is None or is_moved:
            self.close()
            flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC
            self._descriptor = os.open(self._path, flags, FILE_MODE)
            status = os.fstat(self._descriptor)
            self._identity = status.st_dev, status.st_ino
            self._has_partial_line = False
            self._is_regular = stat.S_ISREG(status.st_mode)
        return self._descriptor

    def close(self) -> None:
        """Close the file. Standard output stays open."""
        if self._path and self._descriptor is not None:
            os.close(self._descriptor)
            self._descriptor = None


def renewed(
    log: RequestLog[Lines, Record] | None,
    name: str,
    rule: RequestLogRule | None,
    counters: Counters,
    compile_lines: Callable[[str], Lines],
) -> RequestLog[Lines, Record] | None:
    """Return the log for a new Plan: the old one, unless its settings have changed.

    ``compile_lines`` creates the formatter for a format.
    """
    if rule != (None if log is None else log.rule):
        if log is not None:
            log.close()
        log = None if rule is None else RequestLog(name, rule, compile_lines(rule.format))
    if log is not None:
        log.bind_metrics(counters)
    return log
