"""Runs something as another account of this host, in a child process. Needs root."""

import contextlib
import io
import os
import warnings
from collections.abc import Callable

from gslb.cli import check, explain, nodes_in_files, overrides, reload, servers
from gslb.cli.main import cli

# The other account may not be able to read them.
LOADED = check, explain, nodes_in_files, overrides, reload, servers

NOBODY = 65534


def as_account(uid: int, gid: int, call: Callable[[], object]) -> tuple[int, str]:
    """The exit code of `call` and what it printed."""
    reader, writer = os.pipe()
    # A new interpreter may be unreadable for the other account. The threads of pytest hold no lock
    # that the child needs: it prints to its own buffer, and ends without cleaning up.
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", ".* is multi-threaded", DeprecationWarning)
        pid = os.fork()
    if pid == 0:
        code = 99
        output = io.StringIO()
        try:
            os.close(reader)
            os.setgroups([])
            os.setresgid(gid, gid, gid)
            os.setresuid(uid, uid, uid)
            with contextlib.redirect_stdout(output), contextlib.redirect_stderr(output):
                try:
                    call()
                    code = 0
                except SystemExit as error:
                    code = int(error.code or 0)
                except BaseException as error:  # noqa: BLE001 - the test reads it
                    print(repr(error))
        finally:
            os.write(writer, output.getvalue().encode()[:60_000])
            os._exit(code)
    os.close(writer)
    with os.fdopen(reader, "rb") as file:
        text = file.read().decode()
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]), text


def gslb_as(uid: int, gid: int, *args: str) -> tuple[int, str]:
    """Runs a gslb command as this account."""
    return as_account(uid, gid, lambda: cli(args, prog_name="gslb"))
