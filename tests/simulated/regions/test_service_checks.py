"""Services are checked one by one: only the one that is dead in a region leaves that region.

Dublin has gslb's balancer, and virginia has another one.
"""

from gslb.balancer.primary_wait import RESTART_TIMEOUT_S
from gslb.tools.demo.clients import get
from tests.simulation.applications import VirtualHosts
from tests.simulation.cluster import address, admin_url
from tests.simulation.config_edits import remove_redis
from tests.simulation.helpers import (
    BERLIN,
    FAILOVER_S,
    RETURN_S,
    SPREAD_S,
    alert_at_once,
    configure,
    dns_region,
    explain,
    node_report,
    node_status,
    query,
    redirect_region,
    region_status,
    start,
    use_other_balancer,
)
from tests.simulation.programs import HTTP_PORT
from tests.simulation.trace import NEAREST as WEBSITE

API = "api.example.com"
APEX = "example.com"
SHOPS = "*.shops.example.com"
REGIONS = ["dublin", "virginia"]
CHECK = {"type": "http", "path": "/healthz", "expect": 200}


def prepare(new_cluster, edge_count=1):
    """Return a cluster that isn't started, and the sites in dublin and virginia."""
    cluster = new_cluster(edge_count=edge_count, servers_per_region=1)
    configure(cluster, check=CHECK)
    if edge_count == 1:
        remove_redis(cluster)
    cluster.file("gslb.yaml").add(f"services/{API}", {"regions": REGIONS, "check": CHECK})
    use_other_balancer(cluster, "virginia", check={"type": "tcp"})
    return cluster, *(cluster.add(f"{region}-web-1", VirtualHosts) for region in REGIONS)


def answers(cluster):
    return {service: dns_region(cluster, service=service) for service in (WEBSITE, API)}


def service_states(cluster, on="edge-1"):
    """Return the states of the services that aren't up, by `service@region`."""
    return {key: entry["state"] for key, entry in node_status(cluster, on)["services"].items()}


def test_only_the_dead_service_leaves_its_region(new_cluster):
    cluster, dublin, _ = prepare(new_cluster)
    alert_at_once(cluster, "service_down")
    start(cluster)
    assert answers(cluster) == {WEBSITE: "dublin", API: "dublin"}

    dublin.statuses[API] = 503
    cluster.wait(FAILOVER_S)
    assert answers(cluster) == {WEBSITE: "dublin", API: "virginia"}
    assert (redirect_region(cluster), redirect_region(cluster, API)) == ("dublin", "virginia")
    assert region_status(cluster, "dublin")["state"] == "up"
    assert "status 503" in node_report(cluster)
    explained = {region["name"]: region for region in explain(cluster, BERLIN, API)["regions"]}
    assert explained["dublin"]["region_state"] == "up"
    assert cluster.metric(f'gslb_service_regions_up{{service="{API}"}}') == 1
    assert f"{API} would have no region left" in cluster.output("drain", "virginia", exit_code=2)
    firing = f'gslb_alert_firing{{level="page",rule="service_down",subject="{API}@dublin"}}'
    cluster.until(lambda: cluster.metric(firing) == 1, within_s=2)

    dublin.statuses = {WEBSITE: 503}
    cluster.until(lambda: answers(cluster) == {WEBSITE: "virginia", API: "dublin"}, RETURN_S)


def test_a_service_that_is_dead_everywhere_is_steered_as_if_it_were_up(new_cluster):
    cluster, dublin, virginia = prepare(new_cluster)
    start(cluster)
    dublin.statuses[WEBSITE] = 503
    cluster.until(lambda: dns_region(cluster) == "virginia", FAILOVER_S)
    virginia.statuses[WEBSITE] = 503
    cluster.wait(FAILOVER_S)
    assert service_states(cluster) == {f"{WEBSITE}@{region}": "down" for region in REGIONS}
    assert answers(cluster) == {WEBSITE: "dublin", API: "dublin"}
    assert redirect_region(cluster) == "dublin"

    dublin.statuses.clear()
    cluster.until(lambda: service_states(cluster) == {f"{WEBSITE}@virginia": "down"}, RETURN_S)
    assert answers(cluster) == {WEBSITE: "dublin", API: "dublin"}
    # Checks aren't counted as the requests of clients.
    with cluster.on("dublin") as node:
        lines = get(f"{admin_url(node)}/metrics").body.decode().splitlines()
    counts = {line.split()[-1] for line in lines if line.startswith("gslb_http_requests_total{")}
    assert counts == {"0.0"}


def test_edges_agree_on_a_service_and_wait_for_its_manual_failback(new_cluster):
    cluster, dublin, _ = prepare(new_cluster, edge_count=2)
    edges = cluster.topology.edges
    key = f"{API}@dublin"
    cluster.file("gslb.yaml").update(f"services/{API}", failback="manual", failover_delay="0s")
    cluster.file("gslb.yaml").update("probe", witnesses=[])
    start(cluster)
    dublin.statuses[API] = 503
    cluster.wait(FAILOVER_S + SPREAD_S)
    for edge in edges:
        assert (
            "2 of 2 observers see it down" in node_status(cluster, edge)["services"][key]["reason"]
        )
    cluster.kill("edge-1")
    cluster.start("edge-1")
    cluster.until(lambda: service_states(cluster) == {key: "down"}, FAILOVER_S)
    assert dns_region(cluster, service=API) == "virginia"

    dublin.statuses.clear()
    cluster.wait(RETURN_S)
    for edge in edges:
        assert service_states(cluster, edge) == {key: "draining"}
    assert dns_region(cluster, service=API) == "virginia"
    cluster.output("undrain", key)
    assert dns_region(cluster, service=API) == "dublin"


def test_a_region_that_forwards_the_requests_of_a_service_has_lost_that_service(new_cluster):
    """Its balancer answers with the servers of the other region, which is a detour for clients."""
    cluster, _, _ = prepare(new_cluster)
    server = {"host": cluster.add("dublin-api", VirtualHosts).host.address, "port": HTTP_PORT}
    cluster.file("dublin.yaml").prepend("balancer/routes", {"match": {"host": API}, "pool": "api"})
    cluster.file("dublin.yaml").add("balancer/pools/api", {"servers": [server]})
    start(cluster)
    assert answers(cluster) == {WEBSITE: "dublin", API: "dublin"}
    cluster.kill("dublin-api")
    cluster.until(lambda: answers(cluster) == {WEBSITE: "dublin", API: "virginia"}, 2 * FAILOVER_S)
    reason = node_status(cluster)["services"][f"{API}@dublin"]["reason"]
    assert "the region has no server for it" in reason
    assert cluster.get("dublin", host=API).body == b"virginia-web-1"


def test_the_apex_and_wildcards_are_steered_like_other_services(new_cluster):
    cluster, dublin, virginia = prepare(new_cluster)
    urls = {"dublin": "http://*.eu.example.com", "virginia": "http://*.us.example.com"}
    services = {
        APEX: {"regions": REGIONS},
        SHOPS: {"regions": REGIONS, "check": CHECK | {"host": "www.shops.example.com"}},
        "*.blogs.example.com": {"regions": REGIONS, "urls": urls},
    }
    cluster.file("gslb.yaml").set("services", services)
    start(cluster)
    for name in (APEX, "a.shops.example.com"):
        assert dns_region(cluster, service=name) == redirect_region(cluster, name) == "dublin"
        assert cluster.get("dublin", "/page", host=name).status == 200
    assert dublin.visited == {APEX, "a.shops.example.com"}

    redirect = cluster.get("edge-1", "/page", host="a.blogs.example.com")
    assert redirect.headers["location"] == "http://a.eu.example.com/page"
    for name in ("a.eu.example.com", "a.blogs.example.com"):
        assert dns_region(cluster, service=name) == "dublin"
    assert cluster.get("dublin", "/page", host="a.eu.example.com").status == 200

    dublin.statuses["www.shops.example.com"] = 503
    cluster.wait(FAILOVER_S)
    assert dns_region(cluster, service="b.shops.example.com") == "virginia"
    assert dns_region(cluster, service=APEX) == "dublin"
    explanation = cluster.output("explain", "b.shops.example.com", "--client", BERLIN)
    assert SHOPS in explanation and "status 503" in explanation

    cluster.kill("dublin-web-1")
    cluster.until(
        lambda: cluster.get("dublin", "/page", host="c.shops.example.com").status == 200,
        3 + RESTART_TIMEOUT_S,
    )
    assert "c.shops.example.com" in virginia.visited


def test_a_service_with_an_address_of_its_own_is_checked_there(new_cluster):
    cluster, _, _ = prepare(new_cluster)
    own_site = cluster.add("virginia-api", VirtualHosts)
    cluster.file("gslb.yaml").update(
        f"services/{API}",
        regions=["virginia", "dublin"],
        steering=["failover"],
        failback="immediate",
        addresses={"virginia": [address("virginia-api")]},
    )
    start(cluster)
    assert query(API)[0] == [address("virginia-api")]
    own_site.statuses[API] = 503
    cluster.wait(FAILOVER_S)
    assert dns_region(cluster, service=API) == "dublin"
    assert region_status(cluster, "virginia")["state"] == "up"


def test_a_check_passes_access_rules_that_refuse_its_node(new_cluster):
    cluster, _, _ = prepare(new_cluster)
    cluster.file("gslb.yaml").update("", secrets={"cookie": {"env": "COOKIE"}})
    for node in cluster.nodes.values():
        node.environment["COOKIE"] = "c" * 64
    cluster.file("dublin.yaml").add("balancer/allow", ["203.0.113.77"])
    start(cluster)
    cluster.wait(FAILOVER_S)
    assert cluster.get("dublin-a", "/healthz", host=API).status == 403
    assert service_states(cluster) == {}
    assert answers(cluster) == {WEBSITE: "dublin", API: "dublin"}


def test_edges_and_region_nodes_read_each_others_results(new_cluster):
    cluster, _, virginia = prepare(new_cluster, edge_count=2)
    start(cluster)
    virginia.statuses[API] = 503
    cluster.wait(FAILOVER_S + SPREAD_S)
    assert (
        "3 of 3 observers see it down"
        in node_status(cluster)["services"][f"{API}@virginia"]["reason"]
    )
