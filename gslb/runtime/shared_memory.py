"""The shared memory of a node: each process has a row with its heartbeat and its counters.

The supervisor creates the scoreboard (Apache's term) before it forks. Row 0 belongs to control;
then come the workers and, if the node has one, the prober. Each row has one writer, so no lock is
needed; control sums the counters for the metrics. The successor of a replaced worker continues in
its row, so totals never go back.
"""

import contextlib
import mmap
import os
from collections.abc import Sequence
from dataclasses import dataclass

from gslb.balancer.limits.table import SECRET_BYTES, SIZE_BYTES, CounterTable
from gslb.common import linux
from gslb.common.telemetry import MAX_SERIES
from gslb.runtime.old_worker_table import OldWorkerTable

HEADER_CELLS = 24
# The indexes of the cells in a row's header. `Row` describes who writes them.
(
    BEATS,
    PID,
    PLAN_GENERATION,
    STATUS_NUMBER,
    STATUS_GENERATION,
    READY,
    EXITED,
    HUNG,
    SUPERVISOR_BEATS,
    REFUSED,
    HUPS,
    HUPS_ANSWERED,
    CPU_MS,
    CLOCK_WRONG_MS,
    LOG_WRITTEN,
    LOG_DROPPED,
    SUPERVISOR_LOG_WRITTEN,
    SUPERVISOR_LOG_DROPPED,
) = range(18)
_CELL_BYTES = 8
# The values of Row.serves.
DNS = "DNS"
HTTP = "HTTP"
PROBER = "prober"


@dataclass(frozen=True, slots=True)
class Row:
    """One process's part of the scoreboard.

    The supervisor writes EXITED and HUNG (how often it has replaced this process, by reason) and
    CPU_MS (the CPU time of the replaced processes). In control's row, it also writes
    SUPERVISOR_BEATS (its own heartbeat; 0 without a supervisor), REFUSED (failed restarts in place)
    and HUPS (requests to reload). Control writes HUPS_ANSWERED (the last request with an outcome,
    for its successor) and CLOCK_WRONG_MS (how far the node's clock is ahead of Unix time: see
    clock.py). Each process counts the lines of its standard error in LOG_WRITTEN and LOG_DROPPED.
    The supervisor, or the only process of a node, has SUPERVISOR_LOG_* in control's row for that.

    Attributes:
        header: 64-bit integers, indexed by the constants above.
        cells: The counters, as 64-bit integers, indexed by the slots of common/telemetry.py.
        event: An eventfd with which other workers wake this one.
        slot: The index of this row.
        serves: DNS or HTTP for the workers of an edge, PROBER for the prober; otherwise "".
    """

    header: memoryview
    cells: memoryview
    event: int
    slot: int = 0
    serves: str = ""

    @property
    def title(self) -> str:
        """The name of the process, for people."""
        if self.serves == PROBER:
            return PROBER
        if not self.slot:
            return "control"
        return f"{self.serves} worker {self.slot}".lstrip()

    @property
    def name(self) -> str:
        """The name for `top` and `ps -A`, which show 15 bytes: gslb-control, gslb-dns-1."""
        if self.slot and self.serves != PROBER:
            return f"gslb-{self.serves.lower() or 'worker'}-{self.slot}"
        return f"gslb-{self.title}"

    def beat(self) -> None:
        """Count a heartbeat; the supervisor replaces a process whose heartbeats stop."""
        self.header[BEATS] += 1

    def enter(self) -> None:
        """Make the current process the writer of this row."""
        self.header[PID] = os.getpid()
        self.header[READY] = 0

    def wake(self) -> None:
        """Make `event` readable in the process of this row."""
        with contextlib.suppress(BlockingIOError):  # it is readable already
            os.eventfd_write(self.event, 1)


def behind(control: Row, worker: Row) -> tuple[int, int] | None:
    """Return a header cell in which a worker lags behind control, with its value; or None."""
    if not control.header[READY]:  # it has published nothing yet
        return None
    cells = [READY]
    if worker.serves != PROBER:
        cells += [PLAN_GENERATION, STATUS_NUMBER]
    for cell in cells:
        if worker.header[cell] != control.header[cell]:
            return cell, worker.header[cell]
    return None


class RateLimitMemory:
    """The table of a node's rate limits, in a memory file that survives a restart in place."""

    def __init__(self, descriptor: int | None = None) -> None:
        """Create a table, or map the predecessor's if it has the same layout."""
        if descriptor is not None and os.fstat(descriptor).st_size != SIZE_BYTES:
            os.close(descriptor)
            descriptor = None
        if descriptor is None:
            descriptor = linux.memfd_create("gslb-rate-limits")
            os.pwrite(descriptor, os.urandom(SECRET_BYTES), SIZE_BYTES - SECRET_BYTES)
        os.set_inheritable(descriptor, False)
        self.descriptor = descriptor
        self.table = CounterTable(mmap.mmap(descriptor, SIZE_BYTES))


class Scoreboard:
    """Anonymous shared memory, which lives as long as a process of the node has it mapped."""

    def __init__(
        self,
        rows: int,
        counter_cells: int = MAX_SERIES,
        serves: Sequence[str] = (),
        old_workers: OldWorkerTable | None = None,
        rate_limits: RateLimitMemory | None = None,
    ) -> None:
        """`serves` has Row.serves of each worker. The two tables come from the predecessor."""
        self.rate_limits = rate_limits or RateLimitMemory()
        self.old_workers = old_workers or OldWorkerTable()
        row_cells = HEADER_CELLS + counter_cells
        self._map = mmap.mmap(-1, rows * row_cells * _CELL_BYTES)
        whole = memoryview(self._map).cast("q")
        all_rows = []
        for slot in range(rows):
            cells = whole[slot * row_cells : (slot + 1) * row_cells]
            row = Row(
                header=cells[:HEADER_CELLS],
                cells=cells[HEADER_CELLS:],
                event=os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC),
                slot=slot,
                serves=serves[slot - 1] if slot and serves else "",
            )
            all_rows.append(row)
        self.rows = tuple(all_rows)
        self.counters = tuple(row.cells for row in all_rows)

    @property
    def workers(self) -> tuple[Row, ...]:
        return tuple(row for row in self.rows[1:] if row.serves != PROBER)

    @property
    def replaced(self) -> int:
        """How many processes of this node have died or hung."""
        return sum(row.header[cell] for row in self.rows for cell in (EXITED, HUNG))
