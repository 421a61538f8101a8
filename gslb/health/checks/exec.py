"""exec: a server is up if a program exits with status 0. It runs without a shell."""

from dataclasses import dataclass
from typing import Annotated

from gslb.common.text import one_line, quoted
from gslb.health.check import CHECKS, Command, ProbeAction, ProbeReply, Result
from gslb.model.keys import CommandLine

ARGUMENTS_MAX = 32
ARGUMENT_LENGTH_MAX = 1024
LINE_MAX = 120


@CHECKS.register("exec")
@dataclass(frozen=True, slots=True)
class ExecCheck:
    """Runs a program.

    Its environment contains only PATH, the server's address in GSLB_HOST and GSLB_PORT, and its URL
    in GSLB_URL.

    Attributes:
        command: the absolute path of the program, and its arguments.
    """

    command: Annotated[tuple[str, ...], CommandLine()] = ()

    def __post_init__(self) -> None:
        if not self.command or not self.command[0].startswith("/"):
            raise ValueError(
                "command names no program: write it as [/usr/local/bin/check, argument]"
            )
        if len(self.command) > ARGUMENTS_MAX or max(map(len, self.command)) > ARGUMENT_LENGTH_MAX:
            raise ValueError(
                f"command has more than {ARGUMENTS_MAX} arguments, "
                f"or one of over {ARGUMENT_LENGTH_MAX} characters"
            )
        if any("\0" in argument for argument in self.command):
            raise ValueError("command has an argument that contains a NUL character")

    def request(self) -> ProbeAction:
        return Command(self.command)

    def evaluate(self, reply: ProbeReply) -> Result:
        """Evaluate the exit status. The reason includes the first line of the output."""
        line = reply.body.decode("utf-8", "replace").partition("\n")[0].strip()
        # The program may print what the server has sent.
        output = quoted(one_line(line[:LINE_MAX]).strip())
        tail = f": {output}" if output else ""
        return Result(not reply.status, f"exit status {reply.status}{tail}")
