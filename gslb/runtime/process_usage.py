"""CPU, memory and open files of the node's processes. Control exports them as metrics."""

import asyncio
import errno
import logging
import os
import resource

lazy from prometheus_client import ProcessCollector

from gslb.common.metrics import METRICS
from gslb.common.tasks import record_failure
from gslb.errors import NodeError

LOOK_S = 1.0

log = logging.getLogger("gslb.tasks")


def usage(pid: int) -> dict[str, float]:
    """Return the memory, CPU time and open files of a process by metric, or {} if it is gone."""
    metrics = ProcessCollector("gslb", lambda: pid, registry=None).collect()
    return {
        sample.name: sample.value
        for metric in metrics
        for sample in metric.samples
        if sample.name in METRICS
    }


async def watch_descriptors() -> None:
    """Record a failure while this process has no free file descriptor.

    In that state, the event loop silently resets new clients.
    """
    is_exhausted = False
    while True:
        try:
            os.close(os.eventfd(0))
            if is_exhausted:
                log.warning("file descriptors are available again")
            is_exhausted = False
        except OSError as error:
            limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
            whose = f"this process's {limit}" if error.errno == errno.EMFILE else "this machine's"
            reason = f"all of {whose} file descriptors are in use: raise the limit"
            record_failure("opening connections", NodeError(reason))
            is_exhausted = True
        await asyncio.sleep(LOOK_S)
