"""Starts processes that exit with this one, even if it is killed with SIGKILL.

Run as a script, this file sets PR_SET_PDEATHSIG and then executes the command. `preexec_fn` could
do the same, but it isn't safe in a program with threads.
"""

import ctypes
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Sequence
from typing import Any

_PR_SET_PDEATHSIG = 1


def start(command: Sequence[str], **options: Any) -> subprocess.Popen[bytes]:
    """Start a process like `subprocess.Popen`. The command must begin with the program's path."""
    if threading.current_thread() is not threading.main_thread():
        # With PR_SET_PDEATHSIG, the kernel would kill the child as soon as this thread ends.
        return subprocess.Popen(command, **options)
    return subprocess.Popen(
        [sys.executable, "-I", "-S", __file__, str(os.getpid()), *command], **options
    )


def _exec_child(parent: int, command: list[str]) -> None:
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    if os.getppid() == parent:  # otherwise it has already exited, and no signal would arrive
        os.execv(command[0], command)  # noqa: S606 - the parent's own command


if __name__ == "__main__":
    _exec_child(int(sys.argv[1]), sys.argv[2:])
