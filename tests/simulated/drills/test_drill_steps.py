"""`gslb drill --live` with faults that only the requests of real clients reveal."""

import asyncio
import json
from functools import partial

import pytest

from gslb.admin.client import NodeRefused
from tests.simulation.applications import Shop
from tests.simulation.cluster import address
from tests.simulation.crowds import start_crowds
from tests.simulation.drills import PAGES, prepare, start_with, use_sticky_sessions, users
from tests.simulation.helpers import SPREAD_S, start, use_other_balancer
from tests.simulation.http_clients import Browser
from tests.simulation.network import network
from tests.simulation.processes import clock
from tests.simulation.programs import HTTP_PORT, FiniteServer
from tests.simulation.trace import NEAREST

STANDBY = "virginia-web-1"
EXIT_CODES = {"passed": 0, "failed": 1, "inconclusive": 3}
TTL = {"min": "2s", "max": "4s"}
# With steps of 10 s, that of 50 % begins so long after the start.
AT_50_S = 31
FORWARD = {"target": "dublin", "action": "forward", "for": "20s", "lease": "1" * 16}


@pytest.fixture
def cluster(new_cluster):
    cluster = new_cluster(servers_per_region=1)
    prepare(cluster, ttl=TTL)
    return cluster


def drill(cluster, verdict, *options, step="10s"):
    result = cluster.gslb("drill", "dublin", "--live", "--json", "--for", step, *options)
    report = json.loads(result.stdout)
    assert report.get("verdict") == verdict, report.get("reason", report)
    assert result.exit_code == EXIT_CODES[verdict]
    assert cluster.api("/overrides")["overrides"] == []
    return report


def later(delay_s, function, *arguments):
    asyncio.get_running_loop().call_later(delay_s, function, *arguments)


def failures(cluster):
    return sum(request.result != "200" for request in cluster.trace.requests)


def serving_regions(cluster, after_s=5):
    """Return who serves dublin's clients after some time, by default that of the TTL."""
    since_s = clock.elapsed_s + after_s
    cluster.wait(after_s + 4)
    requests = (one for one in cluster.trace.requests if one.at_s > since_s)
    return {one.served_by for one in requests if one.home == "dublin"}


def step_names(report):
    return [step["name"] for step in report["steps"]]


def start_for_overrides(cluster):
    """An override doesn't wait for the reports that a whole drill needs."""
    start(cluster)
    cluster.wait(SPREAD_S)


# A good standby


@pytest.mark.long
def test_a_good_standby_passes_and_the_sessions_return(new_cluster):
    cluster = new_cluster(servers_per_region=1, nodes_per_region=2)
    prepare(cluster, ttl=TTL)
    use_sticky_sessions(cluster)
    start_with(cluster, users(16, keeps_cookies=True), users(3, "virginia"))
    report = drill(cluster, "passed")

    assert step_names(report) == ["before", "10 %", "50 %", "100 %", "DNS"]
    moved = [step["moved"]["requests"] for step in report["steps"]]
    assert 0 == moved[0] < moved[1] < moved[2] < moved[3]
    requests = cluster.trace.requests
    assert sum(moved) == sum(
        (one.by_dns, one.served_by) == ("dublin", "virginia") for one in requests
    )
    assert report["steps"][-1]["stayed"]["requests"] == 0
    assert report["receiving_regions"] == ["virginia"]
    assert 0.03 < report["services"][NEAREST] < 0.15
    assert serving_regions(cluster) == {"dublin"}
    assert failures(cluster) == 0
    assert report["reason"] in json.dumps(cluster.api("/drill-verdicts"))
    assert cluster.trace.notifications == []


@pytest.mark.long
def test_a_cold_cache_gets_a_second_try(cluster):
    start_with(cluster, users(16))
    later(AT_50_S, setattr, cluster.servers[STANDBY], "delay_s", 3)
    later(AT_50_S + 10, setattr, cluster.servers[STANDBY], "delay_s", 0)
    assert step_names(drill(cluster, "passed"))[2:5] == ["50 %", "warm-up", "50 %"]


# Faults


@pytest.mark.long
@pytest.mark.parametrize(
    ("statuses", "crowd"),
    [
        pytest.param(dict.fromkeys(PAGES[1:], 500), users(50, networks=200), id="errors"),
        pytest.param(dict.fromkeys(PAGES[1:], 403), users(6), id="denied"),
        pytest.param({"/shop": 404}, users(16), id="missing page"),
    ],
)
def test_a_broken_standby_fails_after_few_requests(cluster, statuses, crowd):
    cluster.servers[STANDBY].statuses |= statuses
    start_with(cluster, crowd)
    report = drill(cluster, "failed")
    assert f"with {statuses['/shop']}" in report["reason"]
    assert f"affected {failures(cluster)} requests" in report["reason"]
    assert failures(cluster) <= 40
    assert "DNS" not in step_names(report)


@pytest.mark.long
def test_the_standbys_own_clients_do_not_hide_that_it_is_read_only(cluster):
    cluster.servers[STANDBY].is_read_only = True
    start_with(cluster, users(16), users(16, "virginia", write_share=0))
    result = cluster.gslb("drill", "dublin", "--live", "--for", "10s")
    assert result.stdout.startswith("failed at ")
    assert "%: virginia answers /" in result.stdout
    assert "a hidden dependency on dublin" in result.stdout
    assert "50 %: dublin forwards 50 % of its clients" in result.stderr
    assert failures(cluster) <= 40


@pytest.mark.long
def test_a_drill_judges_rare_writes_apart_from_reads(cluster):
    cluster.servers[STANDBY].is_read_only = True
    start_with(cluster, users(16, write_share=0.02))
    assert f"writes to {NEAREST}" in drill(cluster, "failed", step="20s")["reason"]


def test_a_standby_with_other_content_is_refused(cluster):
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", drill={"body": "dublin"})
    start_with(cluster)
    assert "the body lacks 'dublin'" in cluster.output("drill", "dublin", "--dry-run", exit_code=1)


@pytest.mark.parametrize("forwards_sessions", [True, False], ids=["down", "drain"])
def test_a_session_that_began_at_a_broken_standby_does_not_stay_there(cluster, forwards_sessions):
    use_sticky_sessions(cluster)
    start_for_overrides(cluster)
    step = {"percent": 100, "forwards_sessions": forwards_sessions}
    cluster.api("/overrides", method="POST", body=FORWARD | step)
    cluster.wait(1)
    start_crowds(cluster, users(10, networks=10, keeps_cookies=True))
    assert serving_regions(cluster, after_s=1) == {"virginia"}
    assert "forward dublin 100%" in cluster.gslb("status").stdout
    start_crowds(cluster, users(20, networks=10, keeps_cookies=True))  # they begin as it ends
    cluster.wait(0.2)
    cluster.output("undrain", "dublin")
    assert serving_regions(cluster, after_s=1) == {"dublin"}


@pytest.fixture(params=["cookie", "learned:SID"])
def shops(new_cluster, request):
    cluster = new_cluster()
    prepare(cluster, ttl=TTL)
    for region in cluster.topology.regions:
        cluster.file(f"{region}.yaml").update("balancer/pools/web", sticky={"by": request.param})
    for server in cluster.topology.servers:
        cluster.add(server, Shop)
    start_for_overrides(cluster)
    return cluster


def test_a_login_from_a_drill_that_passed_outlasts_the_next_drill(shops):
    user = Browser(shops)
    shops.api("/overrides", method="POST", body=FORWARD | {"percent": 100})
    shops.wait(1)
    assert user.visit("dublin") == 1
    end = {"target": "dublin", "action": "auto", "lease": FORWARD["lease"], "sequence": 1}
    shops.api("/overrides", method="POST", body=end | {"has_passed": True})
    for _ in range(3):
        assert user.visit("dublin", "virginia") == 1
        shops.wait(3)
    shops.api("/overrides", method="POST", body=FORWARD | {"percent": 0, "lease": "2" * 16})
    shops.wait(1)
    assert user.visit("dublin", "virginia") == 1


@pytest.mark.long
def test_sessions_that_began_in_a_drill_stay_at_the_standby_if_it_passes(cluster):
    use_sticky_sessions(cluster)
    start_with(cluster, users(16, until_s=clock.elapsed_s + 80))
    assert "unless it passes" in cluster.output("drill", "dublin", "--dry-run", "--kind", "drain")
    later(43, start_crowds, cluster, users(2, networks=2, keeps_cookies=True))  # at 100 %
    assert "unless it passes" in drill(cluster, "passed", "--kind", "drain")["logins"]
    assert serving_regions(cluster, after_s=20) == {"virginia"}


def test_a_new_session_keeps_its_server_until_a_killed_drill_expires(shops):
    cluster = shops
    user = Browser(cluster)

    def server_via(region):
        user.visit(region)
        return user.server

    cluster.api("/overrides", method="POST", body=FORWARD | {"percent": 100, "for": "5s"})
    cluster.wait(1)
    [server] = {server_via(region) for region in ("dublin", "dublin", "virginia", "dublin")}
    assert server.startswith("virginia")
    cluster.wait(6)
    [server] = {server_via(region) for region in ("virginia", "dublin", "dublin")}
    assert server.startswith("dublin")

    # The next drain spares it, like any other session.
    cluster.api("/overrides", method="POST", body=FORWARD | {"percent": 100, "lease": "2" * 16})
    cluster.wait(1)
    assert server_via("dublin") == server


@pytest.mark.long
def test_only_the_sessions_that_begin_in_the_dns_step_stay_and_are_reported(cluster):
    use_sticky_sessions(cluster)
    start_with(cluster, users(2, "virginia", networks=2, keeps_cookies=True, write_share=0))
    # With steps of 8 s, that of 100 % begins after 32 s, and that of DNS after 40 s.
    later(36, start_crowds, cluster, users(5, networks=5, keeps_cookies=True))
    without_cookies = users(4, "virginia", until_s=clock.elapsed_s + 45, write_share=1)
    later(42, start_crowds, cluster, without_cookies)
    result = cluster.gslb("drill", "dublin", "--live", "--kind", "drain", "--for", "8s")
    began = sum((one.home, one.method) == ("virginia", "POST") for one in cluster.trace.requests)
    assert f" {began} responses of other regions set a new sticky cookie" in result.stdout
    assert "`gslb override force down virginia`" in result.stdout
    assert {one.served_by for one in cluster.trace.requests} == {"virginia"}
    assert serving_regions(cluster, after_s=2) == {"dublin"}


@pytest.mark.long
def test_a_drill_fails_if_the_standby_is_too_small(cluster):
    cluster.add(STANDBY, partial(FiniteServer, workers=2))
    start_with(cluster, users(16), users(4, "virginia"))
    assert "virginia" in drill(cluster, "failed")["reason"]


@pytest.mark.long
def test_a_drill_fails_if_users_lose_their_logins(cluster):
    start_with(cluster, users(16, has_logins=True))
    assert "with 302" in drill(cluster, "failed", step="5s")["reason"]


@pytest.mark.long
def test_a_drill_can_accept_lost_logins(cluster):
    start_with(cluster, users(16, has_logins=True))
    [accepted] = drill(cluster, "passed", "--accept", "redirects")["accepted"]
    assert accepted.startswith("redirects: virginia answers")


@pytest.mark.long
def test_a_firewall_that_admits_only_gslb_fails_when_dns_changes(cluster):
    network.firewalls["virginia-a", HTTP_PORT] = ["dublin-a", "edge-1"]
    start_with(cluster, users(16))
    report = drill(cluster, "failed")
    assert report["step"] == "DNS"
    assert f"no client has reached {address('virginia-a')} (virginia)" in report["reason"]


@pytest.mark.long
def test_a_standby_that_dies_fails_the_drill_but_hardly_any_request(cluster):
    start_with(cluster, users(10))
    later(16, cluster.kill, STANDBY)
    drill(cluster, "failed", step="5s")
    assert failures(cluster) <= 3


def test_the_errors_of_a_deployment_at_the_standby_do_not_end_the_lease(cluster):
    start_with(cluster, users(8, "virginia"))
    renewals = ({**FORWARD, "percent": 10, "sequence": number} for number in range(12))
    later(1, setattr, cluster.servers[STANDBY], "error_share", 1)
    later(6, setattr, cluster.servers[STANDBY], "error_share", 0)
    for body in renewals:
        assert cluster.api("/overrides", method="POST", body=body)["overrides"]
        cluster.wait(1)


def test_a_standby_that_fails_its_own_clients_first_fails_the_drill(cluster):
    start_with(cluster, users(1, networks=40), users(5, "virginia", networks=20))
    later(35, setattr, cluster.servers[STANDBY], "delay_s", 30)
    assert "where their requests fail" in drill(cluster, "failed", step="30s")["reason"]


# Too little evidence


@pytest.mark.rule(32)
def test_the_drill_of_a_quiet_site_is_inconclusive(cluster):
    start_with(cluster, users(2))
    result = cluster.gslb("drill", "dublin", "--live", "--for", "5s")
    assert result.exit_code == EXIT_CODES["inconclusive"]
    assert result.stdout.startswith("inconclusive: too few clients moved")
    assert result.stderr.index("use --for") < result.stderr.index("10 %: dublin forwards")
    assert f"the content of the responses of {NEAREST}" in result.stdout


@pytest.mark.long
def test_a_drill_with_errors_that_also_occur_at_home_is_inconclusive(cluster):
    start_with(cluster, users(16))
    for server in cluster.servers.values():
        later(AT_50_S, setattr, server, "error_share", 0.4)
    assert "but so does dublin" in drill(cluster, "inconclusive")["reason"]


@pytest.mark.long
def test_sessions_stay_in_a_drain_and_the_report_says_so(cluster):
    use_sticky_sessions(cluster)
    start_with(cluster, users(10, networks=10, keeps_cookies=True))
    report = drill(cluster, "inconclusive", "--kind", "drain", step="5s")
    assert any("stayed in dublin (--kind drain)" in text for text in report["not_tested"])
    assert {request.served_by for request in cluster.trace.requests} == {"dublin"}


@pytest.mark.long
def test_a_drill_whose_requests_cannot_leave_is_inconclusive(cluster):
    for region in cluster.topology.regions:
        file = cluster.file(f"{region}.yaml")
        local = {"match": {"path": "/shop", "listener": "public"}, "pool": "web"}
        file.update("balancer", listen=[{"address": f"0.0.0.0:{HTTP_PORT}", "name": "public"}])
        file.update("balancer", routes=[local, *file.get("balancer/routes")])
    start_with(cluster, users(10, paths=("/", "/shop")))
    report = drill(cluster, "inconclusive", step="5s")
    assert "dublin still served" in report["reason"]
    assert "DNS" not in step_names(report)


@pytest.mark.long
def test_dns_is_not_changed_for_less_than_the_ttl(cluster):
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", ttl={"min": "1h", "max": "1h"})
    start_with(cluster, users(2))
    report = drill(cluster, "inconclusive", step="3s")
    assert "the TTL of 3600 s" in report["reason"]
    assert "DNS" not in step_names(report)


@pytest.mark.long
def test_a_drill_stops_when_the_counts_no_longer_arrive(cluster):
    start_with(cluster, users(6))
    later(16, cluster.kill, "redis")
    assert "no counts from" in drill(cluster, "inconclusive", step="5s")["reason"]
    assert serving_regions(cluster, after_s=1) == {"dublin"}


def test_a_drill_only_probes_external_balancers(cluster):
    for region in cluster.topology.regions:
        use_other_balancer(cluster, region)
    start_with(cluster, users(6))
    report = drill(cluster, "inconclusive")
    assert report["reason"].startswith("probes only, because dublin has an external")
    assert cluster.trace.requests[-1].served_by == "virginia"

    cluster.wait(5)
    later(12, setattr, cluster.servers[STANDBY], "status", 500)
    assert "status 500" in drill(cluster, "failed")["reason"]


@pytest.mark.parametrize("url", [None, "https://gslb.example.org"])
def test_the_link_to_the_timeline_has_no_wildcard_address(cluster, url):
    file = cluster.file("gslb.yaml")
    local = file.get("edge/admin/listen")
    file.set("edge/admin/listen", local.replace("127.0.0.1", "0.0.0.0"))
    if url:
        file.update("", admin={"url": url})
    start_with(cluster)
    link = drill(cluster, "inconclusive", step="3s")["dashboard_url"]
    assert link.startswith(url or f"http://{local}/")


# The override


@pytest.mark.long
def test_a_drill_forwards_no_client_out_of_its_fence(new_cluster):
    cluster = new_cluster(servers_per_region=1, region_count=3)
    farthest = cluster.topology.regions[2]
    prepare(cluster, steering=[{"fence": {"countries": {"IE": ["dublin", farthest]}}}, "nearest"])
    start_with(cluster, users(6))
    cluster.api("/overrides", method="POST", body=FORWARD | {"percent": 100})
    assert serving_regions(cluster, after_s=1) == {farthest}
    assert serving_regions(cluster, after_s=17) == {"dublin"}  # nobody has renewed it

    for invalid in ({"lease": None}, {"percent": 101}, {"target": "dub*"}):
        with pytest.raises(NodeRefused, match="`forward` needs"):
            cluster.api("/overrides", method="POST", body=FORWARD | invalid)


def test_a_host_with_a_route_of_its_own_is_not_forwarded(cluster):
    file = cluster.file("dublin.yaml")
    wiki = {"match": {"host": "wiki.example.org"}, "pool": "web"}
    file.update("balancer", routes=[wiki, *file.get("balancer/routes")])
    start_for_overrides(cluster)
    cluster.api("/overrides", method="POST", body=FORWARD | {"percent": 100})
    cluster.wait(1)
    assert cluster.get("dublin").body.decode() == STANDBY
    assert cluster.get("dublin", host="wiki.example.org").body == b"dublin-web-1"
