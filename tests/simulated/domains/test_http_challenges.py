"""The CA is told of an HTTP challenge only when every node that it may reach answers."""

from tests.simulation.certificate_authority import served_serial, use_automatic_certificates
from tests.simulation.helpers import region_states
from tests.simulation.network import network
from tests.simulation.programs import HTTP_PORT
from tests.simulation.trace import NEAREST

SHOP = "shop.customer.example"
CHALLENGE = "/.well-known/acme-challenge/"


def started(new_cluster, **topology):
    """Return a cluster with front doors and a waiting domain, and its CA."""
    cluster = new_cluster(servers_per_region=1, **topology)
    ca = use_automatic_certificates(cluster)
    ca.add_customer_dns()
    file = cluster.file("gslb.yaml")
    file.update(f"services/{NEAREST}", customer_domains=True)
    file.update("probe", rise=2)
    file.set("edge/frontdoor/listen", [f"0.0.0.0:{HTTP_PORT}"])
    cluster.start()
    cluster.wait_ready()
    add(cluster)
    return cluster, ca


def add(cluster):
    """Add the domain. If it exists, it is checked again."""
    cluster.output("domains", "add", SHOP, "--service", NEAREST)


def set_cname(cluster, ca):
    ca.dns.records[SHOP, "CNAME"] = [NEAREST]
    add(cluster)


def told(ca):
    return [order for order in ca.orders_for(SHOP) if order.is_answered]


def answers(cluster, host, order):
    reply = cluster.get(host, CHALLENGE + order.token, host=SHOP)
    return reply.body.decode() == order.text


def test_the_ca_is_told_only_after_a_slow_drained_region_and_front_door_answer(new_cluster):
    cluster, ca = started(new_cluster, region_count=3, edge_count=2, round_trip_s=0.02)
    cluster.output("drain", "mumbai")
    ca.validation_s = 20
    network.hosts["mumbai-a"].delay_s = network.hosts["edge-2"].delay_s = 0.2
    set_cname(cluster, ca)
    [order] = cluster.until(lambda: told(ca), 20, poll_s=0.01)
    assert all(node._control.publisher.status.challenges for node in cluster.nodes.values())
    network.hosts["mumbai-a"].delay_s = network.hosts["edge-2"].delay_s = 0.0

    # An outage of Redis doesn't end the challenge, but the end of the order does.
    with cluster.partition("redis"):
        cluster.wait(12)
        assert all(answers(cluster, node, order) for node in cluster.nodes)
    cluster.until(lambda: served_serial(cluster, "mumbai", SHOP), 60, poll_s=1)
    assert not any(answers(cluster, node, order) for node in cluster.nodes)
    assert (order.asked, ca.failed_validations) == (["dublin-a", "virginia-a"], [])


def test_a_region_without_redis_delays_an_order_until_it_is_down(new_cluster):
    cluster, ca = started(new_cluster, round_trip_s=0.02)
    ca.validation_s = 20
    with cluster.partition("virginia", "redis"):
        set_cname(cluster, ca)
        cause = "DNS may lead to virginia, but none of its nodes reports"
        cluster.until(lambda: cluster.logged("edge-1", cause), 30)
        assert "a fault on our side" in cluster.output("domains")
        assert (region_states(cluster, "edge-1")["virginia"], told(ca)) == ("up", [])
        cluster.kill("virginia")
    [order] = cluster.until(lambda: told(ca), 120)

    # It returns while the CA may still ask, and answers before it gets clients again.
    cluster.start("virginia")
    cluster.until(lambda: region_states(cluster, "edge-1")["virginia"] == "up", 15, poll_s=0.05)
    assert answers(cluster, "virginia", order)
    cluster.until(lambda: served_serial(cluster, "virginia", SHOP), 30, poll_s=1)
    assert ca.failed_validations == []


def test_a_silent_node_behind_a_balancer_delays_an_order_only_while_it_serves(new_cluster):
    cluster, ca = started(new_cluster, region_count=1, nodes_per_region=2, has_balancers=True)
    with cluster.partition("dublin-b", "redis"):
        set_cname(cluster, ca)
        cause = "a node of the region dublin doesn't report"
        cluster.until(lambda: cluster.logged("edge-1", cause), 30)
        assert told(ca) == []
        cluster.kill("dublin-b")
    cluster.until(lambda: served_serial(cluster, "dublin-a", SHOP), 120, poll_s=1)
    assert ca.failed_validations == []
