"""`pytest --forks N` collects the tests once, and runs them in N forks of itself.

With pytest-xdist each process collects all tests again: a tenth of the CPU time of `make test`. A fork takes one file
after another, so the tests of a file share their fixtures. Tests that mostly wait run beside tests that mostly
compute: else the processors are first overloaded by clusters, and then idle.

Tests of real processes depend on real time. So, as with `make -l`, only three forks start such files at any load. The
others start one only while few processes wait for a CPU: a slow or busy machine runs fewer clusters at a time.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import signal
import sys
import termios
import time
import traceback
import warnings
from collections.abc import Iterable, Iterator
from itertools import groupby
from multiprocessing import Pipe
from multiprocessing.connection import Connection, wait
from pathlib import Path

import pytest

NUMBER = "GSLB_TEST_FORK"  # in the environment of a fork, from 0
WAITING = ("chaos", "size", "e2e", "sessions", "judge", "bench")  # folders, in their order: long tests first
STEADY_FORKS, COMPUTING_FORKS = range(3), range(3, 4)  # by their numbers; the others share what is left at the end
RUNNABLE_MAX = len(COMPUTING_FORKS) + 1.5 * (os.cpu_count() or 1)
SAMPLES, SAMPLE_S = 20, 0.05


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--forks", type=int, default=0, metavar="N", help="run the tests in N processes")


class Files:
    """Lists of tests, each of which one fork takes. Their numbers wait in a pipe."""

    def __init__(self, files: list[list[pytest.Item]]) -> None:
        self._files = files
        self._left, writing = os.pipe()
        os.write(writing, b"".join(number.to_bytes(2) for number in range(len(files))))
        os.close(writing)

    def __iter__(self) -> Iterator[list[pytest.Item]]:
        while number := os.read(self._left, 2):
            yield self._files[int.from_bytes(number)]

    def at_low_load(self, lock: Path) -> Iterator[list[pytest.Item]]:
        """The same, but each one only when the machine has room. One fork at a time looks, so they start in turn."""
        files = iter(self)
        while any(fcntl.ioctl(self._left, termios.FIONREAD, bytes(4))):
            with lock.open("w") as turn:
                fcntl.flock(turn, fcntl.LOCK_EX)
                has_room = _runnable() <= RUNNABLE_MAX
            if has_room and (tests := next(files, None)):
                yield tests


def _runnable() -> float:
    """How many other processes want a CPU, in the mean of a second. The load average follows too slowly."""
    total = 0
    for _ in range(SAMPLES):
        time.sleep(SAMPLE_S)
        total += int(Path("/proc/loadavg").read_text().split()[3].partition("/")[0]) - 1
    return total / SAMPLES


class Reporter:
    """A plug-in of a fork: sends the reports of each test to the first process, which shows them."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._connection.send(report._to_json())

    def pytest_warning_recorded(self, warning_message: warnings.WarningMessage, nodeid: str) -> None:
        one = warning_message  # its objects may not be picklable
        text = f"{one.category.__name__}: {one.message}"
        if nodeid:  # the first process has those of the collection
            self._connection.send((warnings.WarningMessage(text, Warning, one.filename, one.lineno), nodeid))


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session: pytest.Session) -> bool | None:
    config = session.config
    if not config.option.forks or config.option.collectonly or session.testsfailed:
        return None
    lock = config._tmp_path_factory.getbasetemp() / "forks.lock"  # one folder for all
    waiting, computing = queues = _queues(session.items)
    forks = {}
    for number in range(config.option.forks):
        receiving, sending = Pipe(duplex=False)
        if (pid := os.fork()) == 0:
            os.environ[NUMBER] = str(number)
            for other in (receiving, *forks):  # so that a fork ends if the first process is killed
                other.close()
            os.setsid()  # Linux shares the CPUs among sessions: a fork that computes must not delay the others
            if number in COMPUTING_FORKS:
                _run(session, (computing, waiting.at_low_load(lock)), sending)
            _run(session, (waiting if number in STEADY_FORKS else waiting.at_low_load(lock), computing), sending)
        sending.close()
        forks[receiving] = pid
    try:
        ended = _show_reports(session, list(forks), queues)
    except KeyboardInterrupt:
        for pid in forks.values():  # the terminal doesn't reach other sessions
            with contextlib.suppress(ProcessLookupError):
                os.killpg(pid, signal.SIGINT)
        raise
    finally:  # after Ctrl-C, too: they stop their clusters
        for receiving in forks:
            receiving.close()
        codes = [os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) for pid in forks.values()]
    if session.shouldfail:
        raise session.Failed(session.shouldfail)
    if (lost := [one.nodeid for one in session.items if one.nodeid not in ended]) or any(codes):
        raise session.Interrupted(f"the forks ended with {codes}; {len(lost)} tests have no result: {lost[:3]}")
    return True


def _queues(items: list[pytest.Item]) -> tuple[Files, Files]:
    """The files that mostly wait, and the others. Each test of `make guards` counts as a file: all are in one."""
    by_file = groupby(items, lambda one: one if one.get_closest_marker("guards") else one.path)
    files = [list(tests) for _, tests in by_file]
    folders = [tests[0].nodeid.partition("/")[2].partition("/")[0] for tests in files]
    waiting = [tests for name in WAITING for tests, folder in zip(files, folders, strict=True) if folder == name]
    return Files(waiting), Files([tests for tests, folder in zip(files, folders, strict=True) if folder not in WAITING])


def _run(session: pytest.Session, queues: Iterable[Iterable[list[pytest.Item]]], connection: Connection) -> None:
    """The life of a fork. It never returns: the end of the session belongs to the first process."""
    code, plugins = 1, session.config.pluginmanager
    try:
        capture = plugins.get_plugin("capturemanager")
        capture.stop_global_capturing()  # it needs files of its own
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.__stdout__.fileno())
        capture.start_global_capturing()
        capture.suspend_global_capture()
        plugins.register(Reporter(connection))
        try:
            for tests in (one for queue in queues for one in queue):
                for test, following in zip(tests, [*tests[1:], session], strict=True):  # fixtures of the session stay
                    session.config.hook.pytest_runtest_protocol(item=test, nextitem=following)
        finally:
            session._setupstate.teardown_exact(None)
        connection.send(None)  # a process that a test has forked may keep the pipe open
        code = 0
    except Exception:  # noqa: BLE001 - it is shown, and the run fails
        traceback.print_exc()
    finally:
        os._exit(code)


def _show_reports(session: pytest.Session, running: list[Connection], queues: tuple[Files, Files]) -> set[str]:
    """Gives the reports to the plug-ins of this process until all forks have ended. Returns the finished tests."""
    hook, ended = session.config.hook, set()
    while running:
        for connection in wait(running):
            try:
                message = connection.recv()
            except EOFError:
                message = None
            if message is None:
                running.remove(connection)
            elif isinstance(message, tuple):
                found = {"warning_message": message[0], "nodeid": message[1], "when": "runtest", "location": None}
                hook.pytest_warning_recorded.call_historic(kwargs=found)
            else:
                report = pytest.TestReport._from_json(message)
                hook.pytest_runtest_logreport(report=report)
                if report.when == "teardown":
                    ended.add(report.nodeid)
        if session.shouldfail:  # by -x: no further file begins
            for queue in queues:
                list(queue)
    return ended
