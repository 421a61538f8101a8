"""Logs on a full disk, on a pipe that nobody reads, and after logrotate: the event loop never waits."""

import asyncio
import gzip
import os
import subprocess
import sys
from contextlib import suppress
from dataclasses import replace

import pytest

from gslb.common.request_logs import request_log
from gslb.common.request_logs.request_log import RequestLog
from gslb.common.tasks import BackgroundTasks, current_tasks
from gslb.model import RequestLogRule
from tests.support.clocks.async_wait import until
from tests.support.clusters.sandbox import ROOT
from tests.support.measuring.counters import local_counters
from tests.support.proxy.proxy_harness import plan_of, pool_of


class Lines:
    """Formats records of one value."""

    width = 1

    def __call__(self, values: list[bytes]) -> bytes:
        return b"".join(value + b"\n" for value in values)


@pytest.fixture
async def opened():
    """Opens logs; closed with the test."""
    logs = []

    def open_log(path) -> RequestLog:
        logs.append(RequestLog("access", RequestLogRule(str(path)), Lines()))
        return logs[-1]

    yield open_log
    for log in logs:
        log.close(wait=True)


async def test_lines_of_two_workers_stay_whole_over_a_rotation(opened, tmp_path):
    file = tmp_path / "access.log"
    old = tmp_path / "access.log.1"
    logs = [opened(file), opened(file)]
    for number in range(2000):
        for log, letter in zip(logs, (b"a", b"b"), strict=True):
            log.add((letter * (number % 300) + b"%d" % number,))
        if number % 100 == 0:
            await asyncio.sleep(0.01)
        if number == 1000:
            await until(file.exists)
            file.rename(old)  # as logrotate does; nobody gets a signal
    await until(lambda: sum(log.writer.written for log in logs) == 4000)
    all_lines = (old.read_bytes() + file.read_bytes()).splitlines()
    assert len(file.read_bytes()) > 0
    for letter in (b"a", b"b"):
        wanted = [letter * (number % 300) + b"%d" % number for number in range(2000)]
        assert [line for line in all_lines if line[:1] == letter] == [
            line for line in wanted if line[:1] == letter
        ]
    assert oct(file.stat().st_mode & 0o777) == "0o640"


async def test_no_line_is_written_to_a_file_that_was_moved_away(opened, tmp_path):
    """A script may compress the old file directly after its SIGUSR1."""
    file = tmp_path / "access.log"
    log = opened(file)
    log.add((b"before",))
    await until(lambda: log.writer.written == 1)
    old = file.rename(tmp_path / "access.log.1")
    log.add((b"after",))
    log.close()
    await until(lambda: log.writer.written == 2)
    assert (old.read_bytes(), file.read_bytes()) == (b"before\n", b"after\n")


async def test_a_file_that_was_moved_away_is_reopened_without_a_new_line(opened, tmp_path):
    file = tmp_path / "access.log"
    log = opened(file)
    log.add((b"before",))
    await until(lambda: log.writer.written == 1)
    file.rename(tmp_path / "access.log.1")
    await until(file.exists)


@pytest.mark.needs("logrotate")
@pytest.mark.parametrize("node", ["gslb-edge-edge-1", "gslb-region-eu-west"])
async def test_the_shipped_logrotate_file_loses_no_line(opened, tmp_path, node):
    folder = tmp_path / "private" / node  # as systemd arranges it for a DynamicUser
    folder.mkdir(mode=0o750, parents=True)
    (tmp_path / node).symlink_to(folder)
    rules = tmp_path / "rules"
    rules.touch(0o644)
    rules.write_text(
        (ROOT / "deploy/logrotate/gslb").read_text().replace("/var/log", str(tmp_path))
    )

    log = opened(tmp_path / node / "access.log")
    for count, line in enumerate((b"first", b"second", b"third"), 1):
        subprocess.run(["logrotate", "--force", "--state", tmp_path / "state", rules], check=True)
        log.add((line,))
        await until(lambda count=count: log.writer.written == count)
    assert gzip.decompress((folder / "access.log.2.gz").read_bytes()) == b"first\n"
    assert (folder / "access.log.1").read_bytes() == b"second\n"
    assert (folder / "access.log").read_bytes() == b"third\n"


async def test_a_pipe_that_nobody_reads_costs_lines_and_no_time(opened, tmp_path, monkeypatch):
    monkeypatch.setattr(request_log, "PENDING_BYTES_MAX", 500_000)
    fifo = tmp_path / "pipe"
    os.mkfifo(fifo)
    reader = os.open(fifo, os.O_RDONLY | os.O_NONBLOCK)
    log = opened(fifo)
    for _ in range(100):
        for _ in range(256):
            log.add((b"x" * 100,))
        log._format_batch()
        await asyncio.sleep(0)
    assert log.writer.dropped > 0
    assert log.writer.pending_bytes < 1_000_000
    written = b""
    # the reader comes back: all that is left is whole
    while not written.endswith(b"x\n") or log.writer.pending_bytes:
        with suppress(BlockingIOError):
            written += os.read(reader, 65_536)
        await asyncio.sleep(0)
    with suppress(BlockingIOError):
        written += os.read(reader, 1 << 20)
    assert set(written.splitlines()) == {b"x" * 100}
    assert written.count(b"\n") + log.writer.dropped == 25_600
    os.close(reader)


async def test_records_that_wait_are_limited(opened, tmp_path):
    log = opened(tmp_path / "access.log")
    waiting_max = request_log.WAITING_MAX
    for _ in range(2 * waiting_max):
        log.add((b"x",))
    await until(lambda: log.writer.written == waiting_max)
    assert log.writer.dropped == waiting_max


async def test_a_faulty_record_costs_only_its_own_line(opened, tmp_path, caplog):
    file = tmp_path / "access.log"
    current_tasks.set(BackgroundTasks())  # without the failures of other tests
    log = opened(file)
    plan = replace(plan_of(pool_of([])), access_log=log.rule)
    log.bind_metrics(counters := local_counters(plan))
    for number in range(1000):
        log.add((b"%d" % number,))
        log.add(("not bytes",))
    await until(
        lambda: counters.read("gslb_log_lines_total", log="access", result="written") == 1000
    )

    assert file.read_bytes().split() == [b"%d" % number for number in range(1000)]
    assert counters.read("gslb_log_lines_total", log="access", result="dropped") == 1000
    assert caplog.messages == ["formatting the access log failed"]


async def test_a_full_disk_is_reported_and_recovered_from(opened, tmp_path, caplog):
    caplog.set_level("INFO", "gslb.worker")
    file = tmp_path / "access.log"
    file.symlink_to("/dev/full")
    log = opened(file)
    log.add((b"lost",))
    await until(lambda: log.writer.dropped == 1)
    await until(lambda: "No space left" in caplog.text)
    file.unlink()
    log.add((b"kept",))
    await until(lambda: file.is_file() and file.read_bytes() == b"kept\n")
    await until(lambda: "is writable again" in caplog.text)


async def test_a_line_that_was_cut_by_a_full_disk_is_ended(tmp_path):
    """The next line starts on a line of its own."""
    file = tmp_path / "access.log"
    code = (
        "import resource, signal, sys; from gslb.common.log_writer import LogFile\n"
        "signal.signal(signal.SIGXFSZ, signal.SIG_IGN)\n"
        "resource.setrlimit(resource.RLIMIT_FSIZE, (10, resource.RLIM_INFINITY))\n"
        "log = LogFile(sys.argv[1]); print(log.append([b'first\\nsecond\\n', b'third\\n']), log.problem)\n"
        "resource.setrlimit(resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY,) * 2)\n"
        "print(log.append([b'fourth\\n']), log.problem)"
    )
    done = await asyncio.to_thread(
        subprocess.run, [sys.executable, "-c", code, str(file)], capture_output=True
    )
    assert done.stdout.splitlines() == [b"2 File too large", b"0 "], done.stderr
    assert file.read_bytes() == b"first\nseco\nfourth\n"


async def test_an_unexpected_error_costs_its_lines_and_not_the_log(opened, tmp_path):
    log = opened(tmp_path / "access.log")
    append = log.writer.file.append

    def broken(texts):
        log.writer.file.append = append
        raise ValueError("a bug")

    log.writer.file.append = broken
    log.add((b"lost",))
    await until(lambda: log.writer.dropped == 1)
    log.add((b"written",))
    await until(lambda: log.writer.written == 1)
    await until(lambda: not log.writer.pending_bytes)
    assert (tmp_path / "access.log").read_bytes() == b"written\n"
