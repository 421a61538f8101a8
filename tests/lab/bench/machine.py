"""Starts processes, and measures their CPU time and memory.

CPU time is the scheduler's own (/proc/PID/task/*/schedstat): it holds on a noisy machine where a rate does not.
"""

import contextlib
import ctypes
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from types import FrameType, TracebackType
from typing import Self

SERVER_CORE, LOAD_CORE = 0, 1
STOP_S = 12.0
PR_SET_PDEATHSIG = 1


class NotMeasuredError(Exception):
    """A figure that could not be had, and why."""


def wait_for(
    what: str, ready: Callable[[], object], timeout_s: float = 20.0, interval_s: float = 0.05
) -> None:
    """Polls until `ready()` is true; NotMeasuredError names `what` after `timeout_s`."""
    deadline = time.monotonic() + timeout_s
    while not ready():
        if time.monotonic() > deadline:
            raise NotMeasuredError(f"{what}: not there after {timeout_s:g} s")
        time.sleep(interval_s)


def accepts(port: int, host: str = "127.0.0.1") -> bool:
    """Something listens on this TCP port."""
    with contextlib.suppress(OSError), socket.create_connection((host, port), timeout=0.5):
        return True
    return False


def die_with_parent() -> None:
    """Ends this process when its parent has ended."""
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGTERM)


class Processes:
    """Starts processes on one core each and ends them all, also when the bench is interrupted or killed."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._running: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        for process in self._running:
            process.terminate()
        for process in tuple(self._running):
            self.stop(process)

    def group(self, name: str) -> Processes:
        """Returns a separate set of processes, in a new subfolder."""
        folder = self.folder / name
        folder.mkdir()
        folder.chmod(0o755)  # nginx's worker is another user
        return Processes(folder)

    def start(
        self, name: str, command: Sequence[str], core: int | str = SERVER_CORE
    ) -> subprocess.Popen[bytes]:
        """Runs `command` in a session of its own; its output goes to `NAME.log` in the folder."""
        with (self.folder / f"{name}.log").open("ab") as log:
            process = subprocess.Popen(
                ["taskset", "-c", str(core), *command],
                # an operator's shell has no PYTHONDONTWRITEBYTECODE, which makes every start compile all anew
                env={
                    key: value for key, value in os.environ.items() if not key.startswith("PYTHON")
                },
                cwd=self.folder,  # `python -m` must not find this checkout when another is measured
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                preexec_fn=die_with_parent,  # noqa: PLW1509 - the bench has one thread
            )
        self._running.append(process)
        return process

    def stop(self, process: subprocess.Popen[bytes]) -> None:
        """TERM, and KILL to its whole group if it outlives STOP_S."""
        process.terminate()
        try:
            process.wait(STOP_S)
        except subprocess.TimeoutExpired:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
        if process in self._running:
            self._running.remove(process)

    def log_tail(self, name: str) -> str:
        """The last lines that `name` wrote."""
        path = self.folder / f"{name}.log"
        return (
            " | ".join(path.read_text(errors="replace").splitlines()[-4:]) if path.exists() else ""
        )


def children(pid: int) -> list[int]:
    """The direct children of a process."""
    found: list[int] = []
    with contextlib.suppress(OSError):
        for task in Path(f"/proc/{pid}/task").iterdir():
            found += [int(child) for child in (task / "children").read_text().split()]
    return found


def tree(pid: int) -> list[int]:
    """A process and everything below it."""
    return [pid, *(below for child in children(pid) for below in tree(child))]


def cpu_seconds(pids: Iterable[int]) -> float:
    """Time on a CPU of every thread of `pids` so far."""
    total_ns = 0
    for pid in pids:
        for task in Path(f"/proc/{pid}/task").iterdir():
            # a thread may end meanwhile
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                total_ns += int((task / "schedstat").read_text().split()[0])
    return total_ns / 1e9


def settle(pid: int, timeout_s: float = 180.0) -> None:
    """Waits until a process tree is nearly idle: what it builds at its start is not what a query costs."""

    def idle() -> bool:
        pids = tree(pid)
        try:
            # This process has a low priority, so it looks idle on a busy machine.
            if any("table_builder" in Path(f"/proc/{each}/cmdline").read_text() for each in pids):
                return False
            before = cpu_seconds(pids)
            time.sleep(0.4)
            if any("\nState:\tR" in Path(f"/proc/{each}/status").read_text() for each in pids):
                return False  # it may only be waiting for a core
            return cpu_seconds(pids) - before < 0.04 and tree(pid) == pids
        except OSError:  # one of them ended: it is not yet what it will be
            return False

    wait_for("an idle moment after the start", idle, timeout_s)


def memory_mib(pids: Iterable[int]) -> float:
    """The memory of these processes, with their share of the pages that several map (PSS)."""
    total_kib = 0
    for pid in pids:
        words = Path(f"/proc/{pid}/smaps_rollup").read_text().split()
        total_kib += int(words[words.index("Pss:") + 1])
    return total_kib / 1024


def interrupted(number: int, frame: FrameType | None) -> None:
    """TERM unwinds as Ctrl-C does, so that everything started is ended."""
    del frame
    sys.exit(128 + number)
