"""Writes an access log or a query log without blocking the event loop.

The event loop collects records and formats them in batches, and a `LogWriter` writes the lines. If
the disk is full or the reader of a pipe is too slow, lines are dropped and counted.
"""

import asyncio
import logging
from collections.abc import Callable
from typing import Any, Protocol

from gslb.common.log_writer import WRITE_BYTES, Batch, LineCells, LogFile, LogWriter
from gslb.common.tasks import Contained
from gslb.common.telemetry import Counters
from gslb.model import RequestLogRule

# This many records are formatted together, which takes a fraction of a millisecond.
BATCH_RECORDS = 256

# At most this many records wait to be formatted. Each may have a target of 8 KiB.
WAITING_MAX = 8_192

# A line is written after at most about twice this time.
FLUSH_S = 0.25

# While records keep arriving, a batch is formatted at this interval.
BUSY_S = 0.01

# Records are dropped while more than this is formatted but not yet written.
PENDING_BYTES_MAX = 8 << 20

log = logging.getLogger("gslb.worker")


class Formatter(Protocol):
    """Formats records."""

    @property
    def width(self) -> int:
        """How many values a record has."""

    def __call__(self, values: list[Any]) -> bytes:
        """Format records whose values are concatenated in one list, which may be modified."""


class RequestLog[Lines: Formatter, Record: tuple[object, ...]]:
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

        # The values of all records share one list, because a list for each would cost more.
        self._record_values: list[Any] = []
        self.add: Callable[[Record], None] = self._record_values.extend

        # These lines are formatted, but haven't been passed to the thread yet.
        self._texts: list[bytes] = []
        self._text_bytes = 0
        self._text_lines = 0
        self.share = rule.sample

        self.writer = LogWriter(f"the {name} log", LogFile(rule.file))
        self._logged_problem = ""  # the writer's problem that was last logged

        self._loop = asyncio.get_running_loop()
        self._write_at = self._loop.time() + FLUSH_S
        self._timer = self._loop.call_later(FLUSH_S, self._tick)

    def _format_batch(self) -> None:
        """Format one batch of records, or drop it if the thread is too far behind."""
        records = min(BATCH_RECORDS, len(self._record_values) // self.lines.width)
        if self.writer.pending_bytes > PENDING_BYTES_MAX:
            self.writer.drop(records)
        elif records and not self._format(0, records):
            # A faulty record must not take the others with it. One of the wrong length would shift
            # all later values, which only the type of `add` prevents.
            for index in range(records):
                if not self._format(index, 1):
                    self.writer.drop(1)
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
        # Each batch wakes the thread, which briefly blocks the loop, so batches are large.
        if self._text_bytes >= WRITE_BYTES:
            self._pass_to_writer()
        return True

    def _pass_to_writer(self) -> None:
        """Pass the formatted lines to the writer thread."""
        self._write_at = self._loop.time() + FLUSH_S
        if self._texts:
            self.writer.put(Batch(self._texts, self._text_bytes, self._text_lines))
        self._texts = []
        self._text_bytes = 0
        self._text_lines = 0

    def _tick(self) -> None:
        """Format a single batch, so that requests don't wait long. Run again sooner if busy."""
        waiting = len(self._record_values) // self.lines.width
        # If requests arrive faster than they can be formatted, drop the newest records.
        if waiting > WAITING_MAX:
            del self._record_values[WAITING_MAX * self.lines.width :]
            self.writer.drop(waiting - WAITING_MAX)

        if waiting > BATCH_RECORDS:
            delay_s = 0.0
        elif waiting:
            delay_s = BUSY_S
        else:
            delay_s = FLUSH_S
        self._timer = self._loop.call_later(delay_s, self._tick)

        self._format_batch()
        if self._loop.time() >= self._write_at:
            self._pass_to_writer()

        # Log only when writing begins to fail, fails for another reason, or recovers.
        if self.writer.problem != self._logged_problem:
            self._logged_problem = self.writer.problem
            if self._logged_problem:
                log.error(
                    "%s can't be written, its lines are dropped: %s",
                    self.writer.file,
                    self._logged_problem,
                )
            else:
                log.info("%s is writable again", self.writer.file)

    def bind_metrics(self, counters: Counters) -> None:
        """Look up the cells of the log's metric in the counters of a new Plan."""
        written, dropped = (
            counters.index("gslb_log_lines_total", log=self.name, result=result)
            for result in ("written", "dropped")
        )
        self.writer.metric = LineCells(counters.cells, written, dropped)

    def close(self, *, wait: bool = False) -> None:
        """Write the remaining lines, and stop the thread.

        With ``wait``, block for up to a second. This is for a process that is about to exit.
        """
        self._timer.cancel()
        while self._record_values:
            self._format_batch()
        self._pass_to_writer()
        self.writer.close()
        if wait:
            self.writer.wait_until_written()


def renewed[Lines: Formatter, Record: tuple[object, ...]](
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
