"""The old workers after a restart in place, which serve until the new ones are ready, then drain.

They remain children of the supervisor across `exec`, so they die with it like all others. Each
needs as much memory as a new one, so their number is limited, even if a node is restarted ten times
in a row.
"""

import contextlib
import logging
import os
import signal
import time
from collections.abc import Sequence

from gslb.runtime.old_worker_table import BEATS, ENDS_MS, PID, OldWorkerTable
from gslb.runtime.stall_timer import StallTimer

OLD_PER_NEW_MAX = 4  # old workers for each new one; if there are more, the oldest ones end
SURPLUS_S = 10.0  # surplus old workers end after this time, as when the node stops
LATE_S = 5.0  # a worker that still runs this long after its deadline is killed
HANG_S = 65.0  # a worker without a heartbeat for this time is killed

log = logging.getLogger("gslb.supervisor")


class OldWorkers:
    """Drains and reaps the workers that were started before a restart in place.

    The supervisor calls `check` in each iteration of its loop.

    Args:
        pids: The process ids of the old workers, the oldest first.
        table: The shared memory with each draining worker's deadline and heartbeat.
        workers: The number of new workers.
        serve_s: How long old workers may drain once the new ones are ready.
    """

    def __init__(
        self, pids: Sequence[int], table: OldWorkerTable, *, workers: int, serve_s: float
    ) -> None:
        self.pids = list(pids)
        self._table = table
        self._old_workers_max = OLD_PER_NEW_MAX * workers
        self._serve_s = serve_s
        self._heartbeats: dict[int, StallTimer] = {}

    def check(self, now: float, *, relieved: bool) -> None:
        """Reap the old workers that have exited, and kill those that are overdue.

        Args:
            now: The time on the monotonic clock.
            relieved: Whether the new workers are serving. If so, the old ones are told to drain.
        """
        self._reap()
        if relieved:
            self._start_draining(now)
        late = []
        for pid in self.pids:
            row = self._table.row(pid)
            if row is not None and self._is_late(row, now):
                late.append(pid)
        if late:
            log.warning("%d old workers did not exit in time; killing them", len(late))
            self._signal(signal.SIGKILL, late)

    def _start_draining(self, now: float) -> None:
        """Give the old workers that still serve a deadline, and signal them to drain.

        A worker for which the table has no room is killed. If there are too many old workers, the
        deadlines of the oldest ones are brought forward.
        """
        serving = [pid for pid in self.pids if self._table.row(pid) is None]
        if not serving:
            return
        log.info(
            "the new workers are serving; %d old workers are draining",
            len(serving),
            extra={"within_s": self._serve_s},
        )
        listed = [pid for pid in serving if self._table.add(pid, now + self._serve_s)]
        self._signal(signal.SIGUSR2, listed)
        self._signal(signal.SIGKILL, [pid for pid in serving if pid not in listed])
        for pid in self.pids[: -max(self._old_workers_max, len(serving))]:
            if (row := self._table.row(pid)) is not None:
                row[ENDS_MS] = min(row[ENDS_MS], int((now + SURPLUS_S) * 1000))

    def _is_late(self, row: memoryview, now: float) -> bool:
        """Return whether a draining worker has missed its deadline, or hangs."""
        heartbeat = self._heartbeats.setdefault(row[PID], StallTimer(now))
        return (
            row[ENDS_MS] < (now - LATE_S) * 1000
            or heartbeat.look(row[PID], row[BEATS], now) > HANG_S
        )

    def stop(self) -> None:
        """Tell all old workers to drain and exit, because the whole node is stopping."""
        self._signal(signal.SIGTERM, self.pids)
        self._signal(signal.SIGCONT, self.pids)

    def await_end(self, deadline: float) -> None:
        """Wait until all old workers have exited. Those that are left at `deadline` are killed."""
        while self.pids:
            self._reap()
            if self.pids and time.monotonic() > deadline:
                self._signal(signal.SIGKILL, self.pids)
            if self.pids:
                signal.sigtimedwait({signal.SIGCHLD}, 0.02)

    def _signal(self, number: signal.Signals, pids: Sequence[int]) -> None:
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def _reap(self) -> None:
        for pid in tuple(self.pids):
            try:
                ended, _ = os.waitpid(pid, os.WNOHANG)
            except ChildProcessError:
                ended = pid
            if ended:
                self.pids.remove(pid)
                self._heartbeats.pop(pid, None)
                if (row := self._table.row(pid)) is not None:
                    row[PID] = 0
