"""Starts the helper processes of a node, and ends commands that were started with asyncio."""

import asyncio
import contextlib
import os
import signal
import sys

# The event loop resets the signals of a child. They are ignored again before the slow imports.
_RUN_HELPER = (
    "from gslb.common import node_signals; node_signals.ignore_in_child(); "
    "from gslb.common import standard_error; standard_error.install(); "
    "import runpy; runpy.run_module({module!r}, run_name='__main__')"
)


async def start_helper(module: str, *arguments: str) -> asyncio.subprocess.Process:
    """Run a module of gslb as a process of this node, with pipes for its input and output."""
    return await asyncio.create_subprocess_exec(
        sys.executable,
        "-P",  # import nothing from the current folder, in which others may write
        "-c",
        _RUN_HELPER.format(module=module),
        *arguments,
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
    )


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
