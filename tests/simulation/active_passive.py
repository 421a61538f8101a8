"""Helpers for a cluster with two edges, in which Dublin is the primary and Virginia the standby."""

import contextlib

from gslb.control.failback.proof import SETTLED_S
from tests.simulation.config_edits import use_node_keys
from tests.simulation.helpers import (
    SILENT_FAILOVER_S,
    SPREAD_S,
    configure,
    dns_regions,
    share_cookie_key,
    start,
)
from tests.simulation.network import network

PRIMARY, STANDBY = ["dublin"] * 2, ["virginia"] * 2
DELAY_S = 5
DECIDED_S = SILENT_FAILOVER_S + DELAY_S + SETTLED_S


def configured(new_cluster, *, has_witness=True, service=None, other_services=None, **size):
    """Return a cluster with a manual failback, and with an edge and a Redis at each site."""
    cluster = new_cluster(**{"edge_count": 2, "store_count": 2, "servers_per_region": 1} | size)
    settings = {"failback": "manual", "failover_delay": f"{DELAY_S}s"} | (service or {})
    configure(cluster, steering=["failover"], **settings)
    cluster.file("gslb.yaml").update("services", **(other_services or {}))
    share_cookie_key(cluster)
    if size.get("shares_hosts"):
        use_node_keys(cluster)
    if not has_witness:
        cluster.file("gslb.yaml").update("probe", witnesses=[])
    return cluster


def started(new_cluster, **options):
    cluster = configured(new_cluster, **options)
    start(cluster)
    cluster.wait(SPREAD_S)
    return cluster


def site(name):
    return [one for one, host in network.hosts.items() if host.site == name]


def uplink_lost(cluster, name):
    return cut(cluster, site(name), sorted(network.hosts.keys() - {*site(name), "clients"}))


def link_lost(cluster):
    return cut(cluster, site("dublin"), site("virginia"))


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
