"""Builds the prefix tables (client prefix → class and scope) in a process with low priority.

Reading a whole city database takes seconds of CPU time, which would delay control's probes and the
workers' answers. Control calls `build`, which runs this module as a program: it reads a pickled
request from standard input, and writes the tables to standard output.
"""

from __future__ import annotations

import asyncio
import os
import pickle
import signal
import sys

from gslb.common.linux import end_with_parent
from gslb.common.subprocesses import kill_process
from gslb.errors import GslbError, NodeError
from gslb.model import Plan
from gslb.steering.geo.prefix_image import pack

TIMEOUT_S = 300.0
NICENESS = 10


async def build(plan: Plan) -> bytes:
    """Return the image of the tables for all services of `plan`. Raises NodeError."""
    # Not in a session of its own, where the kernel's autogroups would cancel its niceness.
    process = await asyncio.create_subprocess_exec(
        # -P: import nothing from the current folder, in which others may write
        sys.executable,
        "-P",
        "-m",
        __name__,
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
    )
    request = pickle.dumps(
        (plan.geo, dict(plan.services), dict(plan.corrections), plan.asn), pickle.HIGHEST_PROTOCOL
    )
    try:
        async with asyncio.timeout(TIMEOUT_S):
            image, _ = await process.communicate(request)
    except TimeoutError:
        raise NodeError(
            f"building the GeoIP lookup tables took longer than {TIMEOUT_S:.0f} s"
        ) from None
    finally:
        await kill_process(process)
    if process.returncode:
        raise NodeError(
            f"building the GeoIP lookup tables failed with exit code {process.returncode}"
        )
    return image


def main() -> int:
    """Run the builder process, and return its exit code."""
    from gslb.steering.geo.build_tables import build_tables  # noqa: PLC0415 - control does not need it

    # `systemctl kill -s HUP` sends the signal to all processes of a node, including this one.
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    end_with_parent()
    os.nice(NICENESS)
    request = pickle.load(sys.stdin.buffer)
    try:
        image = pack(build_tables(*request))
    except GslbError as error:
        sys.stderr.write(f"{error}\n")
        return 1
    try:
        sys.stdout.buffer.write(image)
        sys.stdout.flush()
    except BrokenPipeError:  # control has exited
        # Discard the unwritten output. Otherwise Python reports the error again when it exits.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 1
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
