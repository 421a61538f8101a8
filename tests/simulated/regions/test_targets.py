"""Regions that another load balancer serves."""

import dns.message
import dns.rdatatype
import pytest
from aiohttp import web

from tests.simulation.applications import Application, Resolver
from tests.simulation.cluster import address
from tests.simulation.config_edits import remove_redis
from tests.simulation.helpers import (
    FAILOVER_S,
    NEW_YORK,
    alert_at_once,
    configure,
    dns_region,
    exchange_dns,
    explain,
    node_report,
    node_status,
    query,
    region_states,
    region_status,
    reload,
    run_json,
    start,
    use_other_balancer,
)
from tests.simulation.http_clients import client_at
from tests.simulation.trace import NEAREST

BALANCER_NAME = "lb.us.example.net"


@pytest.fixture
def cluster(new_cluster):
    """A cluster that isn't started yet, in which virginia-web-1 plays the balancer of virginia."""
    cluster = new_cluster()
    configure(cluster)
    remove_redis(cluster)
    use_other_balancer(cluster, "virginia")
    return cluster


def add_resolver(cluster):
    resolver = cluster.add("resolver", Resolver)
    cluster.file("gslb.yaml").add("probe/resolvers", [address("resolver")])
    return resolver


def test_a_reload_with_which_a_healthy_region_would_be_down_is_refused(cluster):
    start(cluster)
    file = cluster.file("virginia.yaml")
    good = file.get()
    for change, reason in (
        ({"check": good["check"] | {"expect": 201}}, "status 200, expected 201"),
        ({"url": f"{good['url']}:1"}, "Connection refused"),
    ):
        file.write(good | change)
        refusal = reload(cluster, exit_code=2)
        assert f"it is up, but not with this configuration: {reason}" in refusal
    file.write(good)
    reload(cluster)


def test_a_drain_reports_the_logins_that_it_costs_and_waits_for_the_resolvers(cluster):
    ttl = {"min": "5s", "max": "5s"}
    shop = {
        "regions": ["virginia", "dublin"],
        "steering": ["failover"],
        "failback": "immediate",
        "ttl": ttl,
    }
    cluster.file("gslb.yaml").update("services", **{"shop.example.com": shop})
    cluster.file("gslb.yaml").add(f"services/{NEAREST}/ttl", ttl)
    start(cluster)
    assert dns_region(cluster, NEW_YORK) == "virginia"
    for number in range(9):
        with client_at(f"10.1.{number}.1"):
            exchange_dns(dns.message.make_query("shop.example.com", "A"))
    cluster.wait(10)  # a worker reports the networks of its clients this often

    [cost] = run_json(cluster, "drain", "virginia", "--dry-run")["edge-1"]["lost_logins"]
    assert (cost["region"], cost["networks"]) == ("virginia", 10)
    assert node_status(cluster)["overrides"] == []
    output = cluster.output(
        "drain", "virginia", "--reason", "a test", "--wait", "100ms", exit_code=1
    )
    assert output.startswith(
        "virginia: users from about 10 networks will have to log in again: "
        "another balancer serves virginia"
    )
    assert "resolvers may send clients for another" in output
    assert "DNS answers have expired" in cluster.output("drain", "virginia", "--wait", "20s")
    assert dns_region(cluster, NEW_YORK) == "dublin"
    repeated = run_json(cluster, "drain", "virginia", "--reason", "a test")["edge-1"]
    assert (repeated["lost_logins"], repeated["overrides"][0]["action"]) == ([], "drain")
    cluster.output("undrain", "virginia")
    assert dns_region(cluster, NEW_YORK) == "virginia"


@pytest.fixture
def resolver(cluster):
    """Starts the cluster with a host name as the target of virginia."""
    resolver = add_resolver(cluster)
    resolver.records[BALANCER_NAME, "A"] = 6, [address("virginia-web-1")]
    cluster.file("virginia.yaml").set("targets", [BALANCER_NAME])
    alert_at_once(cluster, "address_down")
    start(cluster)
    assert query(subnet=NEW_YORK)[:2] == ([address("virginia-web-1")], 6)  # the shorter TTL
    return resolver


def test_answers_have_only_those_addresses_of_a_host_name_that_are_up(cluster, resolver):
    alive, dead = address("virginia-web-2"), address("clients")
    resolver.records[BALANCER_NAME, "A"] = 6, [alive, dead]
    states = {alive: "up", dead: "down"}
    cluster.until(lambda: region_status(cluster, "virginia")["targets"] == states, 10, poll_s=1)
    assert query(subnet=NEW_YORK)[0] == [alive]
    assert query(subnet=NEW_YORK, record_type="AAAA")[0] == []
    reason = f"{dead} is excluded: Connection refused"
    assert reason in node_report(cluster)
    assert reason in str(explain(cluster, NEW_YORK))
    cluster.until(lambda: "address_down" in cluster.firing(), within_s=3)


def test_the_answer_can_be_a_cname_to_the_host_name(cluster, resolver):
    cluster.file("virginia.yaml").add("answer", "cname")
    reload(cluster, "--skip-canary")
    with client_at("128.112.0.7"):
        [record] = exchange_dns(dns.message.make_query(NEAREST, "A")).answer
    assert (record.rdtype, record[0].to_text()) == (dns.rdatatype.CNAME, f"{BALANCER_NAME}.")


def test_an_edge_that_restarts_without_a_resolver_uses_the_last_known_addresses(cluster, resolver):
    cluster.wait(2)
    cluster.freeze("resolver")
    cluster.kill("edge-1")
    cluster.start("edge-1")
    cluster.wait(1)
    assert dns_region(cluster, NEW_YORK) == "virginia"
    known = node_status(cluster)["targets"][BALANCER_NAME]["addresses"]
    assert known == [address("virginia-web-1")]
    assert set(region_states(cluster).values()) == {"up"}
    cluster.kill("virginia-web-1")
    cluster.until(lambda: dns_region(cluster, NEW_YORK) == "dublin", FAILOVER_S)


class Redirector(Application):
    async def respond(self, request):
        return web.Response(status=301, headers={"Location": f"https://{NEAREST}/"})


def test_a_region_whose_target_leads_nowhere_is_down_with_the_reason(new_cluster):
    cluster = new_cluster(region_count=5, servers_per_region=1)
    configure(cluster)
    remove_redis(cluster)
    cluster.add("virginia-web-1", Redirector)
    use_other_balancer(cluster, "virginia")
    use_other_balancer(cluster, "mumbai", "nowhere.example.net")
    use_other_balancer(cluster, "tokyo", "local.example.net")
    use_other_balancer(cluster, "sydney", "circle.example.net")
    add_resolver(cluster).records = {
        ("local.example.net", "A"): (60, ["127.0.0.1", "0.0.0.0"]),
        ("circle.example.net", "CNAME"): (60, [f"{NEAREST}."]),
    }
    cluster.start()
    cluster.wait(FAILOVER_S)
    for region, reason in {
        "virginia": f'the check got a redirect (301) to "https://{NEAREST}/": ',
        "mumbai": "nowhere.example.net: it has no address",
        "tokyo": "local.example.net has no address that clients can use",
        "sydney": f"circle.example.net: it points back to the service {NEAREST}",
    }.items():
        assert reason in region_status(cluster, region)["reason"]
