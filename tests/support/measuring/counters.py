"""Counters in private memory."""

import mmap

from gslb.balancer.server_stats import ServerStats, stats_of
from gslb.common.telemetry import MAX_SERIES, Counters, SeriesTable
from gslb.model import Plan


def local_counters(plan: Plan) -> Counters:
    """Counters for `plan` and its servers, as a worker has them in shared memory."""
    pools = plan.balancer.pools.values() if plan.balancer is not None else ()
    servers = [f"{pool.name}/{server.id}" for pool in pools for server in pool.servers]
    # only pages that are used cost time
    cells = memoryview(mmap.mmap(-1, 8 * MAX_SERIES, mmap.MAP_PRIVATE)).cast("q")
    return Counters(cells, SeriesTable().assign(plan, servers))


def server_stats(counters: Counters, server: str) -> ServerStats:
    """What was counted for a server, `pool/id`."""
    return stats_of([counters.cells], counters.slots[server])
