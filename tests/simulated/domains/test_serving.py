"""An added domain reaches the workers of whole nodes, without a new Plan."""

from tests.simulation.certificate_authority import use_automatic_certificates
from tests.simulation.helpers import FAILOVER_S, SPREAD_S, node_status, share_cookie_key, start
from tests.simulation.programs import HTTP_PORT
from tests.simulation.trace import NEAREST

SHOP = "shop.customer.example"


def test_a_front_door_that_redirects_its_service_forwards_a_domain_until_it_is_removed(new_cluster):
    cluster = new_cluster(edge_count=1, servers_per_region=1)
    share_cookie_key(cluster)
    use_automatic_certificates(cluster).add_customer_dns()
    file = cluster.file("gslb.yaml")
    file.update("secrets", cookie={"file": "cookie.key"})
    file.update(f"services/{NEAREST}", customer_domains=True)
    file.set("edge/frontdoor", {"listen": [f"0.0.0.0:{HTTP_PORT}"], "mode": "redirect"})
    start(cluster)

    def generations():
        return [node_status(cluster, node)["plan_generation"] for node in cluster.nodes]

    def region():
        return cluster.topology.region_of(cluster.get("edge-1", host=SHOP).body.decode())

    before = generations()
    assert cluster.get("edge-1", host=SHOP).status == 421
    cluster.output("domains", "add", SHOP, "--service", NEAREST)
    first = cluster.until(region, within_s=2 * SPREAD_S)
    assert cluster.get("edge-1").status == 302
    assert generations() == before

    cluster.kill(first)
    cluster.until(lambda: region() not in {first, ""}, within_s=FAILOVER_S)
    cluster.output("domains", "remove", SHOP)
    cluster.until(lambda: cluster.get("edge-1", host=SHOP).status == 421, within_s=SPREAD_S)
