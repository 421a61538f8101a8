"""The process that builds prefix tables leaves nothing behind if it is stopped early."""

import asyncio
import os
import signal
import sys

import pytest

from gslb.control.plans import prefix_table_builder
from gslb.model import Plan

# Its child inherits the pipes, so they don't end with the process. Both end when the test closes
# the other end of the descriptor in argv.
STALLED = """
import os, sys
if os.fork():
    os.write(1, b"x")
os.read(int(sys.argv[1]), 1)
"""


async def test_a_cancelled_build_ends_the_process_and_closes_its_pipes(monkeypatch):
    create = asyncio.create_subprocess_exec
    started = asyncio.get_running_loop().create_future()
    read_end, write_end = os.pipe()

    async def create_stalled(*_command, **options):
        command = sys.executable, "-c", STALLED, str(read_end)
        process = await create(*command, pass_fds=[read_end], **options)
        await process.stdout.readexactly(1)
        started.set_result(process)
        return process

    monkeypatch.setattr(asyncio, "create_subprocess_exec", create_stalled)
    build = asyncio.create_task(prefix_table_builder.build(Plan("test", 1, {}, {}, {})))
    try:
        process = await started
        build.cancel()
        with pytest.raises(asyncio.CancelledError):
            await build
        assert process.returncode == -signal.SIGKILL
        assert process._transport.get_pipe_transport(1).is_closing()
    finally:
        os.close(read_end)
        os.close(write_end)
