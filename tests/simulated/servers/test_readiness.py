"""`/readyz` waits for a node's first discovery and health checks, within a time limit."""

import dns.rcode
import pytest

from gslb.node.first_checks import FIRST_CHECKS_MAX_S
from gslb.tools.installation import _waiting_for
from tests.simulation.applications import Resolver
from tests.simulation.cluster import address, admin_url
from tests.simulation.config_edits import remove_redis
from tests.simulation.helpers import configure, node_status, waiting_for
from tests.simulation.programs import HTTP_PORT

POOL = "balancer/pools/web"
NAME = "app.example.com"
FIRST, SECOND = "dublin-web-1", "dublin-web-2"
DISCOVERY = "the discovery of the servers of web"
LIMIT_LOGGED = "readiness no longer waits"


@pytest.fixture
def cluster(new_cluster):
    cluster = new_cluster(region_count=2, servers_per_region=2)
    configure(cluster)
    remove_redis(cluster)
    return cluster


@pytest.fixture
def resolver(cluster):
    """Has the servers of dublin, but fails."""
    resolver = cluster.add("resolver", Resolver)
    resolver.records[NAME, "A"] = 1, [address(FIRST), address(SECOND)]
    resolver.rcode = dns.rcode.SERVFAIL
    discover = {"name": NAME, "port": HTTP_PORT, "resolvers": [address("resolver")]}
    cluster.file("dublin.yaml").remove(f"{POOL}/servers")
    cluster.file("dublin.yaml").update(POOL, discover=discover)
    return resolver


def wait_for_reasons(cluster, node, *reasons):
    cluster.until(lambda: waiting_for(cluster, node) == [*reasons], FIRST_CHECKS_MAX_S, poll_s=0.2)


def server_states(cluster):
    return sorted(server["state"] for server in node_status(cluster, "dublin")["servers"].values())


def test_the_limit_allows_for_a_failed_lookup_and_a_distant_server_that_is_silent(
    cluster, resolver
):
    cluster.set_links(round_trip_s=0.3)
    with cluster.partition("dublin", SECOND):
        cluster.start("resolver", "dublin", FIRST)
        cluster.wait(3)
        assert waiting_for(cluster, "dublin") == [DISCOVERY]
        resolver.rcode = dns.rcode.NOERROR
        wait_for_reasons(
            cluster, "dublin", f"the health checks of web/{address(SECOND)}:{HTTP_PORT}"
        )
        wait_for_reasons(cluster, "dublin")
        assert server_states(cluster) == ["down", "up"]
    assert not cluster.logged("dublin", LIMIT_LOGGED)


def test_a_node_is_ready_at_the_limit_and_stays_ready(cluster, resolver):
    cluster.start("resolver", "dublin")
    cluster.wait(FIRST_CHECKS_MAX_S - 1)
    assert waiting_for(cluster, "dublin") == [DISCOVERY]
    cluster.wait(3)
    assert waiting_for(cluster, "dublin") == []
    assert cluster.logged("dublin", f"{LIMIT_LOGGED} for {DISCOVERY} after 30 s")


def test_an_edge_with_an_outdated_state_is_ready_when_it_knows_that_a_region_is_down(cluster):
    cluster.start()
    wait_for_reasons(cluster, "edge-1")
    cluster.stop("edge-1")
    with cluster.partition("edge-1", "dublin"):
        cluster.start("edge-1")
        wait_for_reasons(cluster, "edge-1", "the health checks of dublin")
        wait_for_reasons(cluster, "edge-1")
        assert node_status(cluster, "edge-1")["regions"]["dublin"]["state"] == "down"


def test_install_waits_for_what_readyz_lists(cluster, resolver):
    def install_waits_for():
        with cluster.on("dublin") as node:
            return _waiting_for(admin_url(node))

    cluster.start("resolver", "dublin")
    cluster.wait(1)
    assert install_waits_for() == DISCOVERY
    resolver.rcode = dns.rcode.NOERROR
    cluster.until(lambda: install_waits_for() == "", FIRST_CHECKS_MAX_S, poll_s=1)
