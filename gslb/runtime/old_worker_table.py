"""A table in shared memory of the old workers that finish requests after a restart in place.

The table outlives the programs that share it, so other versions of gslb read it, too: its layout
must not change. The supervisor adds and removes workers, and sets how long each may serve. A worker
writes its number of connections, and counts its heartbeats, so that a hung one is detected.
"""

import mmap
import os
from dataclasses import dataclass
from typing import Annotated

from gslb.common import linux
from gslb.model.keys import doc

ROWS = 1024
# The cells of a row. ENDS_MS is on the monotonic clock; CONNECTIONS is -1 until it is known.
PID, ENDS_MS, CONNECTIONS, BEATS = range(4)
_CELLS = 4
_CELL_BYTES = 8
TABLE_BYTES = ROWS * _CELLS * _CELL_BYTES  # old_worker_channel.py uses the rest of the file


@dataclass(frozen=True, slots=True)
class OldWorker:
    """A worker from before a restart in place that is finishing its requests."""

    pid: int
    connections: Annotated[int | None, doc("null until the worker has counted them")]
    ends_in_s: Annotated[float, doc("the time until it is stopped")]


class OldWorkerTable:
    """One node's table of old workers, which the supervisor, control and all workers map.

    Each row is a memoryview of 64-bit integers, indexed by PID, ENDS_MS, CONNECTIONS and BEATS.
    """

    def __init__(self, descriptor: int | None = None) -> None:
        """Create a table, or map the predecessor's.

        Raises:
            OSError, ValueError: `descriptor` is not a table.
        """
        if descriptor is None:
            descriptor = linux.memfd_create("gslb-old-workers")
            os.truncate(descriptor, TABLE_BYTES)
        self.descriptor = descriptor
        cells = memoryview(mmap.mmap(descriptor, TABLE_BYTES)).cast("q")
        self._rows = [cells[start : start + _CELLS] for start in range(0, len(cells), _CELLS)]

    def row(self, pid: int) -> memoryview | None:
        """Return the row of a worker, or None if it has none. The pid 0 finds a free row."""
        return next((row for row in self._rows if row[PID] == pid), None)

    def rows(self) -> list[memoryview]:
        """Return the rows that are in use."""
        return [row for row in self._rows if row[PID]]

    def indexes(self) -> dict[int, int]:
        """Return the index of each worker's row, by its pid."""
        return {pid: index for index, row in enumerate(self._rows) if (pid := row[PID])}

    def add(self, pid: int, ends_at: float) -> bool:
        """Add a worker that may serve until `ends_at` (monotonic seconds); False if it is full."""
        row = self.row(0)
        if row is None:
            return False
        row[ENDS_MS] = int(ends_at * 1000)
        row[CONNECTIONS] = -1
        row[PID] = pid
        return True

    def describe(self, now: float) -> list[OldWorker]:
        """Return the workers for `/status`. `now` is on the monotonic clock."""
        return [
            OldWorker(
                pid=row[PID],
                connections=row[CONNECTIONS] if row[CONNECTIONS] >= 0 else None,
                ends_in_s=max(0.0, round(row[ENDS_MS] / 1000 - now, 1)),
            )
            for row in self.rows()
        ]

    @property
    def connections(self) -> int:
        """The number of connections that all old workers still have open."""
        return sum(max(0, row[CONNECTIONS]) for row in self.rows())
