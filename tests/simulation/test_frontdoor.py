"""The front door of whole nodes: a service outside our zones, and headers on redirects to HTTPS."""

import dns.message
import dns.rcode

from gslb.tools.demo.clients import get
from tests.simulation.cluster import address
from tests.simulation.config_edits import remove_redis
from tests.simulation.helpers import (
    FAILOVER_S,
    configure,
    exchange_dns,
    redirect_region,
    start,
)
from tests.simulation.http_clients import request
from tests.simulation.trace import NEAREST

SHOP = "shop.example.org"


def test_a_service_outside_our_zones_is_served_and_fails_over(new_cluster):
    cluster = new_cluster(edge_count=1, servers_per_region=1)
    configure(cluster)
    remove_redis(cluster)
    regions = cluster.topology.regions
    shop = {"regions": regions, "steering": [{"failover": {"order": regions}}]}
    cluster.file("gslb.yaml").add(f"services/{SHOP}", shop)
    start(cluster)

    assert redirect_region(cluster, SHOP) == regions[0]
    assert request(cluster, "edge-1", "POST", Host=SHOP).status == 200
    assert exchange_dns(dns.message.make_query(SHOP, "A")).rcode() == dns.rcode.REFUSED
    assert "only the front door" in cluster.output("explain", SHOP, "--client", "192.0.2.1")
    assert cluster.problems() == set()

    cluster.kill(regions[0])
    cluster.until(lambda: redirect_region(cluster, SHOP) == regions[1], within_s=FAILOVER_S)


def test_a_redirect_to_https_has_the_headers_for_all_routes(new_cluster):
    cluster = new_cluster(edge_count=1, servers_per_region=1)
    remove_redis(cluster)
    file = cluster.file("dublin.yaml")
    file.append("balancer/listen", {"address": "0.0.0.0:81", "redirect_to_https": True})
    file.add("balancer/response_headers", {"set": {"X-By": "{region} {scheme}://{host}"}})
    cluster.start("dublin")

    reply = cluster.until(lambda: get(f"http://{address('dublin-a')}:81/", host=NEAREST), 5)
    assert (reply.status, reply.headers["x-by"]) == (301, f"dublin http://{NEAREST}")
