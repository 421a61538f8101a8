"""The front door of whole nodes: a service outside our zones, loops, and redirects to HTTPS."""

from urllib.parse import urlsplit

import dns.message
import dns.rcode
import pytest
from aiohttp import web

from gslb.tools.demo.clients import get
from tests.simulation.applications import Application, VirtualHosts
from tests.simulation.cluster import address
from tests.simulation.config_edits import remove_redis
from tests.simulation.helpers import (
    FAILOVER_S,
    configure,
    exchange_dns,
    redirect_region,
    reload,
    start,
    use_other_balancer,
)
from tests.simulation.http_clients import request
from tests.simulation.trace import NEAREST

SHOP = "shop.example.org"


def test_a_service_outside_our_zones_is_served_and_fails_over(new_cluster):
    cluster = new_cluster(edge_count=1, servers_per_region=1)
    configure(cluster)
    remove_redis(cluster)
    regions = cluster.topology.regions
    shop = {
        "regions": regions,
        "steering": [{"failover": {"order": regions}}],
        "failback": "immediate",
    }
    cluster.file("gslb.yaml").add(f"services/{SHOP}", shop)
    start(cluster)

    assert redirect_region(cluster, SHOP) == regions[0]
    assert request(cluster, "edge-1", "POST", Host=SHOP).status == 200
    assert exchange_dns(dns.message.make_query(SHOP, "A")).rcode() == dns.rcode.REFUSED
    assert "only the front door" in cluster.output("explain", SHOP, "--client", "192.0.2.1")
    assert cluster.problems() == set()

    cluster.kill(regions[0])
    cluster.until(lambda: redirect_region(cluster, SHOP) == regions[1], within_s=FAILOVER_S)


class CanonicalSite(Application):
    async def respond(self, request):
        if request.host == NEAREST or request.path != "/page":
            return web.Response()
        return web.Response(status=301, headers={"Location": f"http://{NEAREST}{request.path_qs}"})


@pytest.mark.parametrize(
    ("mode", "status", "problems"), [("auto", 200, set()), ("redirect", 302, {"redirect_loop"})]
)
def test_only_a_loop_that_cannot_be_ended_is_reported(new_cluster, mode, status, problems):
    cluster = new_cluster(edge_count=1, servers_per_region=1)
    configure(cluster, frontdoor={"mode": mode})
    remove_redis(cluster)
    cluster.add("dublin-web-1", CanonicalSite)
    start(cluster)

    # A stranger sends the mark for a page that isn't redirected.
    region = urlsplit(cluster.file("dublin.yaml").get()["url"]).netloc
    assert request(cluster, "dublin", path="/?gslb=proxy", Host=region).status == 200

    marked = request(cluster, "dublin", path="/page", Host=region).headers["location"]
    assert marked == f"http://{NEAREST}/page?gslb=proxy"
    reply = request(cluster, "edge-1", path="/page?gslb=proxy")
    assert reply.status == status
    if "location" in reply.headers:
        request(cluster, "dublin", path="/page?gslb=proxy", Host=region)
    cluster.wait(2)
    assert {rule for rule, _ in cluster.problems("dublin-a")} == problems


def test_a_redirect_to_https_has_the_headers_for_all_routes(new_cluster):
    cluster = new_cluster(edge_count=1, servers_per_region=1)
    remove_redis(cluster)
    file = cluster.file("dublin.yaml")
    file.append("balancer/listen", {"address": "0.0.0.0:81", "redirect_to_https": True})
    file.add("balancer/response_headers", {"set": {"X-By": "{region} {scheme}://{host}"}})
    cluster.start("dublin")

    reply = cluster.until(lambda: get(f"http://{address('dublin-a')}:81/", host=NEAREST), 5)
    assert (reply.status, reply.headers["x-by"]) == (301, f"dublin http://{NEAREST}")


def start_with_external_region(new_cluster, statuses):
    cluster = new_cluster(edge_count=1, servers_per_region=1)
    configure(cluster, regions=["virginia", "dublin"], steering=["failover"])
    remove_redis(cluster)
    use_other_balancer(cluster, "virginia", url="http://us.example.net")
    cluster.add("virginia-web-1", VirtualHosts).statuses = statuses
    start(cluster)
    cluster.wait(3)
    return cluster


def test_a_region_that_refuses_the_name_of_forwarded_requests_is_reported(new_cluster):
    cluster = start_with_external_region(new_cluster, {NEAREST: 404})
    [problem] = cluster.status().problems
    assert (problem.rule, problem.level) == ("host_refused", "ticket")
    assert "mode: redirect" in problem.text
    assert request(cluster, "edge-1").headers["x-gslb-region"] == "virginia"

    cluster.file("gslb.yaml").add(f"services/{NEAREST}/frontdoor", {"mode": "redirect"})
    reload(cluster)
    cluster.until(lambda: not cluster.problems(), 5)


@pytest.mark.parametrize("status", [200, 302, 401, 503])
def test_other_responses_for_that_name_are_no_refusal(new_cluster, status):
    assert start_with_external_region(new_cluster, {NEAREST: status}).problems() == set()


def test_a_region_that_refuses_its_own_name_too_is_only_down(new_cluster):
    cluster = start_with_external_region(new_cluster, {NEAREST: 404})
    cluster.programs["virginia-web-1"].statuses["us.example.net"] = 404
    cluster.until(lambda: cluster.problems() == {("region_down", "virginia")}, 10)
