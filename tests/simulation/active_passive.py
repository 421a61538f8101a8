"""Helpers for a cluster with two edges, in which Dublin is the primary and Virginia the standby."""

import contextlib

from tests.simulation.helpers import dns_regions

PRIMARY, STANDBY = ["dublin"] * 2, ["virginia"] * 2


def set_health(cluster, region, status):
    cluster.servers[f"{region}-web-1"].statuses["/health"] = status


@contextlib.contextmanager
def cut(cluster, ours, theirs):
    """Cut the links between two groups of hosts. A region stands for its server, too."""

    def hosts(names):
        return [*names, *(f"{name}-web-1" for name in names if name in cluster.topology.regions)]

    with contextlib.ExitStack() as links:
        for host in hosts(ours):
            links.enter_context(cluster.partition(host, *hosts(theirs)))
        yield


def stays(cluster, regions, for_s):
    """Assert that each edge answers only with its region of these, for some time."""
    for _ in range(int(4 * for_s)):
        assert dns_regions(cluster) == regions
        cluster.wait(0.25)


def waiting(cluster, on="edge-1"):
    return [override.target for override in cluster.status(on).overrides]
