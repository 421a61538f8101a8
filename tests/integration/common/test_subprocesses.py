"""A command may end, or be killed, before it has read its input."""

import asyncio
import gc
import subprocess

import pytest

from gslb.common.subprocesses import kill_process, kill_process_group, start_helper
from gslb.control.hooks import _run_command
from gslb.model import Hook

MORE_THAN_A_PIPE_HOLDS = bytes(1 << 20)


@pytest.fixture
async def errors():
    """Returns the errors that the event loop would have logged."""
    contexts = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: contexts.append(context))

    def collect():
        gc.collect()  # a future reports its exception when it is freed
        return [context["message"] for context in contexts]

    return collect


@pytest.mark.parametrize("kill", [kill_process, kill_process_group])
async def test_killing_a_command_with_unread_input_logs_no_error(errors, kill):
    process = await asyncio.create_subprocess_exec(
        "sleep", "60", stdin=subprocess.PIPE, start_new_session=True
    )
    process.stdin.write(MORE_THAN_A_PIPE_HOLDS)
    await kill(process)
    del process
    await asyncio.sleep(0)  # the callbacks of its pipes
    assert errors() == []


async def test_a_hook_that_does_not_read_its_input_logs_no_error(errors, tmp_path):
    hook = Hook(exec=("echo", "done"))
    assert await _run_command(hook, MORE_THAN_A_PIPE_HOLDS, tmp_path) == b"done\n"
    await asyncio.sleep(0)  # the callbacks of its pipes
    assert errors() == []


async def test_a_helper_ignores_the_operators_signals_and_queues_its_errors(tmp_path, monkeypatch):
    """This holds from the first line of its module, whose imports may take a second."""
    (tmp_path / "helper.py").write_text(
        "import os, signal, sys\n"
        "for name in sys.argv[1:]:\n"
        "    os.kill(os.getpid(), signal.Signals[name])\n"
        "print(type(sys.stderr.buffer).__module__)\n"
    )
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")
    process = await start_helper("helper", "SIGHUP", "SIGINT", "SIGQUIT", "SIGUSR1", "SIGUSR2")
    output, _ = await process.communicate()
    assert (process.returncode, output) == (0, b"gslb.common.standard_error\n")
