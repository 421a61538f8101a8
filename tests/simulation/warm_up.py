"""Runs a small cluster once before the forks, and then forgets it.

Python specializes code while it runs, and gslb and its libraries compile patterns and schemas on
first use. Each fork would otherwise pay for that again. The nodes of a simulation share a process
anyway, so gslb keeps nothing in its modules that one node could learn from another.
"""

import asyncio
import contextvars
import logging
import tempfile
from pathlib import Path

from tests.simulation.cluster import Cluster
from tests.simulation.network import network
from tests.simulation.processes import clock
from tests.simulation.topology import Topology


def run() -> None:
    handlers = list(logging.getLogger().handlers)
    contextvars.Context().run(_play)
    logging.getLogger().handlers[:] = handlers
    asyncio._set_running_loop(None)
    network.__init__()
    clock.__init__()


def _play() -> None:
    with tempfile.TemporaryDirectory(prefix="gslb-simulation-") as folder:
        cluster = Cluster(Topology(), Path(folder))
        cluster.start()
        cluster.wait_ready()
        cluster.resolve()
        cluster.get("dublin")
        cluster.gslb("status")
        cluster.gslb("drain", "dublin", "--dry-run")
        cluster.kill(*cluster.programs)
