"""Builds the prefix tables (client prefix → class and scope) in a process with low priority.

Reading a whole city database takes seconds of CPU time, which would delay control's probes and the
workers' answers. Control calls `build`, which runs this module as a program: it reads a pickled
request from standard input, and writes the tables to standard output.

An edge works without the tables, so they must never take memory that serving needs. A host without
swap rarely kills a process when it runs out. Instead it drops the pages of running programs and
reads them again, which freezes all of them. So the builder starts only if there is room for it, and
control stops it if memory runs short meanwhile, for example because a second node is restarting.
"""

import asyncio
import contextlib
import logging
import os
import pickle
import signal
import sys
from pathlib import Path

from gslb.common.events import emit
from gslb.common.linux import end_with_parent
from gslb.common.subprocesses import kill_process, start_helper
from gslb.common.tasks import run_once
from gslb.errors import GslbError, NodeError
from gslb.health.resources import can_spare
from gslb.model import Plan
from gslb.runtime.host_limits import memory_supplies
from gslb.steering.geo.prefix_image import pack
lazy from gslb.steering.geo.build_tables import build_tables  # control does not need it

NICENESS = 10  # a tenth of a busy core; with less, a busy edge would wait many minutes for relief
TIMEOUT_S = 300.0
OOM_SCORE = 1000  # if the kernel has to kill a process, it chooses this one
# An estimate of the builder's memory. With the shipped database of 9 MiB, it takes 52 MiB.
BASE_BYTES = 24 << 20
BYTES_PER_DATABASE_BYTE = 4
WATCH_INTERVAL_S = 0.25
# The pause after a lack of memory doubles each time, because an attempt may waste CPU time.
PAUSE_MIN_S = 15.0
PAUSE_MAX_S = 3600.0

log = logging.getLogger("gslb.control")


async def build(plan: Plan) -> bytes:
    """Return the image of the tables for all services of `plan`, as soon as memory allows.

    Raises:
        NodeError: The builder has failed for another reason.
    """
    needed_bytes = _estimate_bytes(plan)
    pause_s = PAUSE_MIN_S
    while True:
        if can_spare(memory_supplies(), needed_bytes) and (image := await _run_builder(plan)):
            return image
        if pause_s == PAUSE_MIN_S:
            text = (
                "the GeoIP lookup tables are postponed, because memory is short: building them "
                f"takes about {needed_bytes >> 20} MiB. Until then, each query takes more CPU "
                "time, and signed answers with `limit` may have fewer regions"
            )
            emit(log, "process", "GeoIP table builder", "postponed", text)
        await asyncio.sleep(pause_s)
        pause_s = min(2 * pause_s, PAUSE_MAX_S)


def _estimate_bytes(plan: Plan) -> int:
    database_bytes = 0
    for source in filter(None, (plan.geo, plan.asn)):
        with contextlib.suppress(OSError):  # the builder reports it
            database_bytes += Path(source.path).stat().st_size
    return BASE_BYTES + BYTES_PER_DATABASE_BYTE * database_bytes


async def _run_builder(plan: Plan) -> bytes | None:
    """Return the image, or None if control or the kernel has killed the builder to free memory."""
    # Not in a session of its own, where the kernel's autogroups would cancel its niceness.
    process = await start_helper(__name__)
    request = pickle.dumps(
        (plan.geo, dict(plan.services), dict(plan.corrections), plan.asn), pickle.HIGHEST_PROTOCOL
    )
    watcher = run_once("the memory of the GeoIP table builder", _kill_if_memory_is_short(process))
    try:
        async with asyncio.timeout(TIMEOUT_S):
            image, _ = await process.communicate(request)
    except TimeoutError:
        raise NodeError(
            f"building the GeoIP lookup tables took longer than {TIMEOUT_S:.0f} s"
        ) from None
    finally:
        watcher.cancel()
        await kill_process(process)
    if process.returncode == -signal.SIGKILL:
        return None
    if process.returncode:
        raise NodeError(
            f"building the GeoIP lookup tables failed with exit code {process.returncode}"
        )
    return image


async def _kill_if_memory_is_short(process: asyncio.subprocess.Process) -> None:
    """The builder can't do this itself: on a busy host, it hardly runs."""
    while can_spare(memory_supplies(), 0):
        await asyncio.sleep(WATCH_INTERVAL_S)
    with contextlib.suppress(ProcessLookupError):
        process.kill()


def main() -> int:
    """Run the builder process, and return its exit code."""
    end_with_parent()
    os.nice(NICENESS)
    with contextlib.suppress(OSError):  # some sandboxes forbid it
        Path("/proc/self/oom_score_adj").write_text(str(OOM_SCORE))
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
