"""What /proc says of a process, and one that has no file descriptor left."""

import asyncio
import os
import resource
import subprocess
import sys

from gslb.common.tasks import BackgroundTasks, current_tasks
from gslb.runtime import process_usage
from gslb.runtime.process_usage import usage


def test_our_own_usage_is_plausible():
    before = usage(os.getpid())
    assert 5e6 < before["gslb_process_resident_memory_bytes"] < 5e9
    with open("/dev/null"):  # noqa: PTH123 - a bare descriptor is what is counted
        assert usage(os.getpid())["gslb_process_open_fds"] == before["gslb_process_open_fds"] + 1
    times = os.times()
    assert (
        abs(usage(os.getpid())["gslb_process_cpu_seconds_total"] - times.user - times.system) < 0.5
    )


def test_a_process_that_is_gone_has_none():
    process = subprocess.Popen([sys.executable, "-c", ""])
    process.wait()
    assert usage(process.pid) == {}


async def test_a_process_without_free_descriptors_says_so_once_and_when_there_are_some_again(
    monkeypatch, caplog
):
    monkeypatch.setattr(process_usage, "LOOK_S", 0.01)
    current_tasks.set(BackgroundTasks())
    failures = current_tasks.get().failures
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    free = os.dup(0)
    os.close(free)
    task = asyncio.create_task(process_usage.watch_descriptors())
    await asyncio.sleep(0.05)
    assert not failures.recent()
    resource.setrlimit(resource.RLIMIT_NOFILE, (free, before[1]))
    try:
        async with asyncio.timeout(60):
            while sum(failure.count for failure in failures.recent()) < 3:
                await asyncio.sleep(0.01)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, before)
    (failure,) = failures.recent()
    assert (
        failure.error
        == f"NodeError: all of this process's {free} file descriptors are in use: raise the limit"
    )
    async with asyncio.timeout(60):
        while "file descriptors are available again" not in caplog.text:
            await asyncio.sleep(0.01)
    task.cancel()
    assert [line.getMessage() for line in caplog.records].count("opening connections failed") == 1
