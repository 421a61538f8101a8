"""Services whose regions differ in their address families, through a failover and back."""

import pytest

from tests.simulation.cluster import address, ipv6_address
from tests.simulation.http_clients import request
from tests.simulation.trace import NEAREST


def start_with_ipv6_in(new_cluster, region, **service):
    cluster = new_cluster(region_count=2, servers_per_region=1, is_dual_stack=True)
    own = {name: [address(f"{name}-a")] for name in cluster.topology.regions}
    own[region].append(ipv6_address(f"{region}-a"))
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", addresses=own, **service)
    cluster.file("gslb.yaml").update("probe", rise=2)
    cluster.start()
    cluster.wait_ready()
    return cluster


def answers(cluster):
    return cluster.resolve(), cluster.resolve(kind="AAAA")


def test_the_ipv6_address_of_a_standby_is_answered_only_while_it_serves(new_cluster):
    cluster = start_with_ipv6_in(
        new_cluster, "virginia", steering=["failover"], failback="immediate"
    )
    assert answers(cluster) == (["dublin"], [])
    with cluster.firewall("dublin"):
        cluster.until(lambda: answers(cluster) == (["virginia"], ["virginia"]), 20)
    cluster.until(lambda: answers(cluster) == (["dublin"], []), 120, poll_s=1)


def test_the_only_region_with_ipv6_leaves_the_answers_when_it_dies(new_cluster):
    cluster = start_with_ipv6_in(new_cluster, "dublin")
    assert answers(cluster) == (["dublin"], ["dublin"])
    cluster.kill("dublin")
    cluster.until(lambda: answers(cluster) == (["virginia"], []), 20)


@pytest.mark.parametrize("policy", ["nearest", "failover"])
def test_the_only_region_with_ipv6_keeps_it_in_a_drain_until_it_stops(new_cluster, policy):
    cluster = start_with_ipv6_in(new_cluster, "dublin", steering=[policy], failback="immediate")
    assert cluster.gslb("drain", "dublin").exit_code == 0
    cluster.wait(5)
    assert answers(cluster) == (["virginia"], ["dublin"])
    assert request(cluster, "dublin").body.startswith(b"virginia")
    cluster.kill("dublin")
    cluster.until(lambda: answers(cluster) == (["virginia"], []), 20)
