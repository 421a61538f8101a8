"""Restarts in place: the supervisor `exec`s the new program, keeping its sockets and process id.

First a child does a dry run: it starts the new program with the new configuration, up to the point
where it would serve. Only if that succeeds does anything change: control exits, the supervisor
calls `exec`, and the old workers serve until the new ones are ready (old_workers.py). The
supervisor polls; it waits for nothing but the exit of control, and briefly for its last log lines.
"""

import logging
import os
import signal
import subprocess
import sys

from gslb.common import linux, standard_error
from gslb.common.events import RESTART_REFUSED, emit
from gslb.errors import hide_secrets
from gslb.runtime import handover
from gslb.runtime.context import NodeContext
from gslb.runtime.stall_timer import StallTimer

# The timeout of a dry run. It is measured by StallTimer, which doesn't count the time spent waiting
# for a CPU, because an overloaded node may be the one that needs the restart most.
DRY_RUN_MAX_S = 30.0
OUTPUT_BYTES_MAX = 65_536  # of a dry run that has failed

log = logging.getLogger("gslb.supervisor")


class InPlaceRestart:
    """Carries out the restarts in place of one node.

    The supervisor calls `start` when it gets SIGUSR2, and then polls `ready`. Once that returns
    True, it stops control and calls `execute`.

    Attributes:
        refused: The number of restarts that have failed. They have changed nothing.
    """

    def __init__(self, context: NodeContext) -> None:
        self._context = context
        self._dry_run: subprocess.Popen[bytes] | None = None
        self._stall_timer = StallTimer(0.0)
        self._output = linux.memfd_create("gslb-dry-run")  # unlike a pipe, it never fills up
        self.refused = 0

    def start(self, now: float) -> None:
        """Start the dry run, unless one is running."""
        if self._dry_run is not None:
            return
        log.info("restarting in place: starting a dry run of the new program")
        environment = self._environment((), dry_run=True)
        os.ftruncate(self._output, 0)
        os.lseek(self._output, 0, os.SEEK_SET)
        try:
            self._dry_run = subprocess.Popen(  # noqa: S603 - this program's own command line
                _command(),
                env=environment,
                stdin=subprocess.DEVNULL,
                stderr=self._output,
                pass_fds=handover.descriptors(self._context),
            )
        except OSError as error:
            self._refuse(str(error))
        self._stall_timer = StallTimer(now)

    def ready(self, now: float) -> bool:
        """Poll the dry run, and return True once when it has succeeded."""
        if self._dry_run is None:
            return False
        code = self._dry_run.poll()
        if (
            code is None
            and self._stall_timer.look(self._dry_run.pid, "running", now) > DRY_RUN_MAX_S
        ):
            self._dry_run.kill()
            self._dry_run.wait()
            code = -signal.SIGKILL.value
        if code is None:
            return False
        self._dry_run = None
        if code:
            output = os.pread(self._output, OUTPUT_BYTES_MAX, 0).decode(errors="replace")
            *lines, last = output.splitlines() or [""]
            for line in (*lines, last):
                log.error("the dry run: %s", line)
            self._refuse(f"{hide_secrets(last)} (the dry run ended with {code})")
        return code == 0

    def abandon(self) -> None:
        """Stop a dry run, since the node stops."""
        if self._dry_run is not None:
            self._dry_run.kill()
            self._dry_run.wait()
            self._dry_run = None

    def execute(self, old_workers: list[int]) -> None:
        """Replace this process with the new program. This returns only if `exec` fails."""
        standard_error.wait_until_written()
        for descriptor in handover.descriptors(self._context):
            os.set_inheritable(descriptor, True)
        try:
            command = _command()
            environment = self._environment(tuple(old_workers), dry_run=False)
            os.execve(command[0], command, environment)  # noqa: S606 - the same
        except OSError as error:
            self._refuse(str(error))
        for descriptor in handover.descriptors(self._context):
            os.set_inheritable(descriptor, False)

    def _environment(self, old_workers: tuple[int, ...], *, dry_run: bool) -> dict[str, str]:
        return {
            **self._context.environment,
            handover.VARIABLE: handover.pack(self._context, old_workers, dry_run=dry_run),
        }

    def _refuse(self, reason: str) -> None:
        self.refused += 1
        text = f"the restart is refused; {self._context.node} continues as before"
        emit(
            log,
            "node",
            self._context.node,
            RESTART_REFUSED,
            text,
            level=logging.ERROR,
            reason=reason,
        )


def _command() -> list[str]:
    """The command line that started this program, with the interpreter that is installed now."""
    is_script = sys.argv == sys.orig_argv[1:]
    if is_script and os.access(sys.argv[0], os.X_OK):
        # After an upgrade, its first line names the interpreter of another virtual environment.
        return sys.argv
    return [sys.executable, *sys.orig_argv[1:]]
