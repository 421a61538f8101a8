"""Sets up a simulated cluster whose nodes try revisions on clients."""

import json

from tests.simulation.bundle_operations import BundleOperator
from tests.simulation.bundles import (
    apply_command,
)
from tests.simulation.crowds import locate_crowds, start_crowds
from tests.simulation.helpers import share_cookie_key, start
from tests.simulation.trace import NEAREST

CANARY_S = 12
HARMLESS = {"response_headers": {"set": {"X-Release": "2"}}}


def prepare(new_cluster, **topology):
    cluster = new_cluster(servers_per_region=1, **topology)
    locate_crowds(cluster)
    share_cookie_key(cluster)
    cluster.file("gslb.yaml").set("services", {NEAREST: {"regions": cluster.topology.regions}})
    cluster.file("gslb.yaml").add("reload", {"canary": f"{CANARY_S}s"})
    BundleOperator(cluster, cluster.wait)  # it records the bundles that nodes use
    return cluster


def visit(cluster, *crowds):
    start(cluster)
    start_crowds(cluster, *crowds)
    cluster.wait(8)
    return cluster


def edit_routes(cluster, edit, *regions):
    for region in regions or cluster.topology.regions:
        route = {"match": {}, "pool": "web", **edit}
        cluster.file(f"{region}.yaml").set("balancer/routes", [route])


def apply(cluster, *options, exit_code):
    result = cluster.gslb(*apply_command(cluster, "--json", *options))
    assert result.exit_code == exit_code, result.output
    return json.loads(result.stdout)


def users_of(cluster, result):
    return [use.node for use in cluster.trace.used_bundles if use.version == result["version"]]
