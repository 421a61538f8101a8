"""Ends commands that were started with asyncio."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal


async def kill_process(process: asyncio.subprocess.Process) -> None:
    """Kill a command unless it has ended, wait for its end, and close its pipes."""
    if process.returncode is None:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
    await _wait_and_close(process)


async def kill_process_group(process: asyncio.subprocess.Process) -> None:
    """Kill a command with its child processes, wait for its end, and close its pipes.

    The command must have been started with `start_new_session`. The id of its process group isn't
    reused while the group has members.
    """
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    await _wait_and_close(process)


async def _wait_and_close(process: asyncio.subprocess.Process) -> None:
    try:
        await asyncio.shield(process.wait())
    finally:
        # Otherwise the pipes stay open as long as any descendant has their other ends. asyncio has
        # no public method for this.
        process._transport.close()  # type: ignore[attr-defined]  # noqa: SLF001 - see above
