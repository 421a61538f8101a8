"""The front door before other people's servers."""

import asyncio
from unittest import mock

import pytest
from aiohttp import web

from gslb.control.health.region_monitor import RegionMonitor
from gslb.edge.frontdoor.frontdoor import FrontDoor
from gslb.health.probing.prober import Prober
from tests.simulation.applications import Application, Resolver
from tests.simulation.cluster import address, ipv6_address
from tests.simulation.config_edits import remove_redis
from tests.simulation.helpers import (
    configure,
    node_status,
    region_states,
    reload,
    start,
    use_other_balancer,
)
from tests.simulation.http_clients import client_at, request
from tests.simulation.network import network

DOWNLOADS = "dl.example.org"
MIRRORS = ["m1", "m2", "m3", "m4"]
DETECTION_S = 120  # as docs/howto/mirrors.md says


class Mirror(Application):
    def __init__(self, host):
        super().__init__(host)
        self.requests = []
        self.is_stale = False

    async def respond(self, request):
        self.requests.append((request.host, request.path))
        return web.Response(status=404 if self.is_stale and "TIME" in request.path else 200)


def add_mirror(cluster, name):
    cluster.add(name, Mirror)
    location = {"latitude": 40.7, "longitude": -74.0}
    settings = {"region": name, "location": location, "url": f"http://{address(name)}/pub/"}
    cluster.file(f"{name}.yaml").write(settings)


def mirror_of(cluster, **fields):
    return request(cluster, "edge-1", Host=DOWNLOADS, **fields).headers["x-gslb-region"]


def levels(cluster):
    return {(one.rule, one.component): one.level for one in cluster.status().problems}


def check_often(cluster, *names):
    """For tests that don't depend on the minute between two checks."""
    for name in names:
        cluster.file(f"{name}.yaml").add("check", {"type": "http", "interval": "5s"})


@pytest.fixture
def cluster(new_cluster):
    """One edge, and only mirrors."""
    cluster = new_cluster(edge_count=1, servers_per_region=1)
    configure(cluster)
    remove_redis(cluster)
    for region in cluster.topology.regions:
        use_other_balancer(cluster, region)
        cluster.file(f"{region}.yaml").path.unlink()
    for name in MIRRORS:
        add_mirror(cluster, name)
    service = {"regions": MIRRORS, "steering": ["failover"]}
    cluster.file("gslb.yaml").set("services", {DOWNLOADS: service})
    return cluster


@pytest.fixture
def resolver(cluster):
    """Gives m1 a host name."""
    resolver = cluster.add("resolver", Resolver)
    resolver.records["m1.example.net", "A"] = 6, [address("m1")]
    cluster.file("gslb.yaml").add("probe/resolvers", [address("resolver")])
    cluster.file("m1.yaml").set("url", "http://m1.example.net")
    return resolver


def test_each_check_runs_once_a_minute_below_the_url_of_the_mirror(cluster):
    cluster.file("gslb.yaml").add(f"services/{DOWNLOADS}/check", {"type": "http", "path": "/TIME"})
    start(cluster)
    cluster.wait(150)
    expected = [(address("m1"), "/pub/")] * 3 + [(address("m1"), "/pub/TIME")] * 3
    assert sorted(cluster.programs["m1"].requests) == expected
    assert levels(cluster) == {}


def test_a_dead_mirror_pages_only_if_few_are_left(cluster):
    check_often(cluster, "m2", "m3")
    start(cluster)
    cluster.kill("m1")
    cluster.until(lambda: mirror_of(cluster) == "m2", DETECTION_S, poll_s=1)
    cluster.wait(60)
    assert levels(cluster) == {("region_down", "m1"): "ticket"}
    assert {alert.rule for alert in cluster.trace.notifications} == {"region_down"}
    assert "an earlier redirect may still try m1" in cluster.status().impact.unknown[0]

    cluster.kill("m2", "m3")
    cluster.until(lambda: levels(cluster).get(("region_down", "m3")) == "page", 200, poll_s=5)
    assert mirror_of(cluster) == "m4"


def test_a_live_drill_probes_the_next_mirror_below_its_url(cluster):
    cluster.file("gslb.yaml").add(f"services/{DOWNLOADS}/drill", {"path": "/file"})
    start(cluster)
    result = cluster.gslb("drill", "m1", "--live", "--for", "15s")
    assert "inconclusive: probes only" in result.stdout
    host = address("m2")
    assert set(cluster.programs["m2"].requests) == {(host, "/pub/"), (host, "/pub/file")}


def make_stale(cluster, *names):
    for name in names:
        cluster.programs[name].is_stale = True
    problems = {("service_down", f"{DOWNLOADS}@{name}") for name in names}
    cluster.until(lambda: problems <= levels(cluster).keys(), 200, poll_s=5)


@pytest.mark.long
@pytest.mark.parametrize("are_mirrors", [True, False])
def test_stale_regions_are_preferred_to_a_dead_one_between_slow_probes(cluster, are_mirrors):
    cluster.file("gslb.yaml").add(f"services/{DOWNLOADS}/check", {"type": "http", "path": "/TIME"})
    for name in () if are_mirrors else MIRRORS:
        file = cluster.file(f"{name}.yaml")
        file.set("url", f"http://{address(name)}")
        file.add("targets", [address(name)])
        file.add("check", {"type": "http", "interval": "30s"})
    start(cluster)
    cluster.kill("m1")
    cluster.until(lambda: region_states(cluster)["m1"] == "down", DETECTION_S, poll_s=5)
    make_stale(cluster, "m2", "m3", "m4")
    for _ in range(40):
        cluster.wait(3)
        assert mirror_of(cluster) == "m2"

    cluster.kill("m2")
    cluster.until(lambda: mirror_of(cluster) == "m3", DETECTION_S, poll_s=5)


@pytest.mark.long
def test_the_log_reports_a_recovery_only_when_a_check_passes(cluster):
    cluster.file("gslb.yaml").add(f"services/{DOWNLOADS}/check", {"type": "http", "path": "/TIME"})
    start(cluster)
    make_stale(cluster, *MIRRORS)
    cluster.kill(*MIRRORS)
    cluster.wait(DETECTION_S)
    recovery = f"a region of {DOWNLOADS} is up again"
    assert not cluster.logged("edge-1", recovery)

    cluster.programs["m2"].is_stale = False
    cluster.start("m2")
    cluster.until(lambda: cluster.logged("edge-1", recovery), 200, poll_s=5)


def test_the_status_does_not_say_that_a_stale_mirror_passes_its_checks(cluster):
    cluster.file("gslb.yaml").add(
        f"services/{DOWNLOADS}/check", {"type": "http", "path": "/TIME", "interval": "5s"}
    )
    start(cluster)
    make_stale(cluster, "m1")
    unknown = "the error rate is unknown: gslb doesn't see the requests to download mirrors"
    assert list(cluster.status().impact.unknown) == [
        f"The check of a service fails in m1; {unknown}",
        f"Health checks pass for m2, m3 and m4; {unknown}",
    ]

    make_stale(cluster, *MIRRORS)
    impact = cluster.status().impact
    assert impact.text == f"No healthy region is left for {DOWNLOADS}"
    assert not any("pass" in text for text in impact.unknown)


def test_a_check_with_its_own_url_watches_port_80_of_an_https_mirror(cluster):
    file = cluster.file("m1.yaml")
    file.set("url", f"https://{address('m1')}/pub")
    file.add("keep_scheme", True)
    file.add(
        "check",
        {"type": "http", "url": f"http://{address('m1')}", "path": "/TIME", "interval": "5s"},
    )
    start(cluster)
    assert cluster.programs["m1"].requests[0] == (address("m1"), "/pub/TIME")
    cluster.kill("m1")
    cluster.until(lambda: ("region_down", "m1") in levels(cluster), DETECTION_S, poll_s=5)
    assert mirror_of(cluster) == "m2"


class DualStackMirror(Mirror):
    async def main(self):
        await super().main()
        server = web.Server(self.respond, access_log=None)
        await asyncio.get_running_loop().create_server(server, self.host.ipv6_address, 80)


@pytest.mark.long
def test_clients_get_a_mirror_of_their_address_family_if_one_is_up(cluster, resolver):
    def mirrors_by_family():
        clients = ({"X-Forwarded-For": one} for one in ("203.0.113.7", "2001:db8:7::7"))
        with client_at("11.0.0.1"):
            return [mirror_of(cluster, **fields) for fields in clients]

    cluster.file("gslb.yaml").add("edge/frontdoor/trusted_proxies", ["11.0.0.1/32"])
    for name in ("edge-1", "m2", "m3"):
        network.add_ipv6(network.hosts[name])
    for name in ("m2", "m3"):
        cluster.add(name, DualStackMirror)
    cluster.file("m2.yaml").set("url", "http://m2.example.net")
    resolver.records["m2.example.net", "A"] = 60, [address("m2")]
    resolver.records["m2.example.net", "AAAA"] = 60, [ipv6_address("m2")]
    cluster.file("m3.yaml").set("url", f"http://[{ipv6_address('m3')}]")
    start(cluster)
    assert mirrors_by_family() == ["m1", "m2"]
    assert levels(cluster) == {}
    explanation = cluster.output("explain", DOWNLOADS, "--client", "2001:db8:7::7", "--verbose")
    assert "no working IPv6 address" in explanation
    assert "down for IPv" not in explanation

    with cluster.broken_ipv6("m2"):
        cluster.until(lambda: mirrors_by_family() == ["m1", "m3"], 200, poll_s=5)
    cluster.kill("m1", "m2")
    cluster.until(lambda: mirrors_by_family() == ["m4", "m3"], 200, poll_s=5)
    cluster.kill("m3")
    cluster.until(lambda: mirrors_by_family() == ["m4", "m4"], 200, poll_s=5)


def test_a_reload_adds_a_dead_mirror_and_a_service(cluster):
    start(cluster)
    add_mirror(cluster, "m5")
    cluster.file("gslb.yaml").prepend(f"services/{DOWNLOADS}/regions", "m5")
    cluster.file("gslb.yaml").add("services/iso.example.org", {"regions": ["m2"]})
    reload(cluster, "--accept", f"clients-move/{DOWNLOADS}")
    assert mirror_of(cluster) == "m1"
    explanation = cluster.output("explain", "iso.example.org", "--client", "192.0.2.1")
    assert f"http://{address('m2')}/pub" in explanation


def test_a_mirror_gets_no_forwarded_requests(new_cluster):
    cluster = new_cluster(edge_count=1, servers_per_region=1)
    configure(cluster)
    service = {
        "regions": ["m1", "dublin"],
        "steering": ["failover"],
        "frontdoor": {"mode": "redirect"},
    }
    cluster.file("gslb.yaml").set("services", {DOWNLOADS: service})
    add_mirror(cluster, "m1")
    start(cluster)
    reply = request(cluster, "edge-1", path="/file", Host=DOWNLOADS, Accept="text/*")
    assert reply.headers["location"] == f"http://{address('m1')}/pub/file"

    cluster.kill("dublin-web-1")
    cluster.until(lambda: region_states(cluster)["dublin"] == "down", 30, poll_s=1)
    assert request(cluster, "dublin", path="/file", Host=DOWNLOADS).status >= 500
    assert {path for _, path in cluster.programs["m1"].requests} == {"/pub/"}


def test_mirrors_do_not_delay_the_detection_of_an_isolated_edge(new_cluster):
    cluster = new_cluster(edge_count=1, servers_per_region=1)
    configure(cluster)
    remove_redis(cluster)
    add_mirror(cluster, "m1")
    start(cluster)
    with cluster.partition("edge-1", "dublin", "virginia", "m1"):
        cluster.until(lambda: node_status(cluster)["in_grace_period"], 10, poll_s=1)
        cluster.wait(40)
        assert node_status(cluster)["isolated"]
        assert set(region_states(cluster).values()) == {"up"}


def test_only_a_new_address_of_a_mirror_rebuilds_the_probes(cluster, resolver):
    start(cluster)

    real = RegionMonitor._set_targets
    with mock.patch.object(RegionMonitor, "_set_targets", autospec=True, side_effect=real) as spy:
        resolver.records["m1.example.net", "A"] = 7, [address("m1")]
        cluster.wait(20)
        resolver.records["m1.example.net", "A"] = 7, [address("m2")]
        cluster.until(lambda: ("m1.example.net", "/") in cluster.programs["m2"].requests, 10)
    assert spy.call_count == 1


def statuses_during(cluster, seconds):
    with mock.patch.object(FrontDoor, "swap", autospec=True, side_effect=FrontDoor.swap) as spy:
        cluster.wait(seconds)
    return [call.args[1].status for call in spy.call_args_list]


def test_a_silent_mirror_is_left_and_returns_with_its_full_weight_despite_dead_addresses(
    cluster, resolver
):
    start(cluster)
    resolver.records["m1.example.net", "A"] = 6, [address("m1"), "10.0.0.201", "10.0.0.202"]
    with cluster.partition("m1", "edge-1"):
        cluster.until(lambda: mirror_of(cluster) == "m2", DETECTION_S, poll_s=1)
    statuses = statuses_during(cluster, 120)
    assert {status.regions["m1"].traffic_weight.total for status in statuses} == {1.0}
    assert mirror_of(cluster) == "m1"


def test_new_addresses_of_a_mirror_keep_the_cached_redirects(cluster, resolver):
    start(cluster)
    generations = set()
    for hosts in (["m2"], ["m2", "resolver"], ["m3", "m4"]):
        resolver.records["m1.example.net", "A"] = 6, list(map(address, hosts))
        generations |= {status.generation for status in statuses_during(cluster, 20)}
    assert len(generations) <= 1


def test_a_mirror_with_a_local_address_is_down_without_any_probe(cluster, resolver):
    cluster.file("gslb.yaml").add(
        f"services/{DOWNLOADS}/check", {"type": "http", "path": "/TIME", "interval": "5s"}
    )
    check_often(cluster, "m1")
    with mock.patch.object(Prober, "probe", autospec=True, side_effect=Prober.probe) as spy:
        start(cluster)
        resolver.records.clear()
        resolver.records["m1.example.net", "A"] = 6, ["127.0.0.1"]
        cluster.until(lambda: mirror_of(cluster) == "m2", DETECTION_S, poll_s=1)
        cluster.wait(6)
    targets = [call.args[1] for call in spy.call_args_list]
    assert {one.host for one in targets if "m1.example.net" in one.url} == {address("m1")}

    resolver.records["m1.example.net", "A"] = 6, [address("m1")]
    cluster.until(lambda: mirror_of(cluster) == "m1", 200, poll_s=5)
