"""A lost sign-on pool moves clients and pages. Clients who can't log in do neither."""

import json
from dataclasses import replace

import pytest

from gslb.balancer.primary_wait import RESTART_TIMEOUT_S
from tests.simulation.canaries import HARMLESS, apply, prepare, visit
from tests.simulation.crowds import Crowd, locate_crowds, start_crowds
from tests.simulation.helpers import (
    SERVERS_LOST_S,
    alert_at_once,
    configure,
    dns_region,
    share_cookie_key,
    start,
)
from tests.simulation.http_clients import serving_region
from tests.simulation.trace import NEAREST

REGIONS = "dublin", "virginia"
FORWARD = {"pool": "sso", "path": "/oauth2/auth", "sign_in": "/oauth2/start"}
SIGN_ON = {"forward": FORWARD | {"allow_anonymous": True}}
ROUTES = [
    {"match": {"path": "/oauth2/*"}, "pool": "sso", "auth": "none"},
    {"match": {"path": "/health"}, "pool": "web", "auth": "none"},
    {"match": {}, "pool": "web", "auth": SIGN_ON},
]


def with_sign_on(new_cluster, *, in_service=True, **service):
    """The second server of each region plays its sign-on pool, and admits everybody."""
    cluster = new_cluster(region_count=2, edge_count=1)
    configure(cluster, **service, **({"http": {"routes": ROUTES}} if in_service else {}))
    share_cookie_key(cluster)
    for region in REGIONS:
        file = cluster.file(f"{region}.yaml")
        web = file.get("balancer/pools/web")
        file.set("balancer/pools/web/servers", web["servers"][:1])
        file.add("balancer/pools/sso", web | {"servers": web["servers"][1:]})
        file.update("balancer", routes=[] if in_service else ROUTES)
    return cluster


def page_requests(cluster, server):
    return [head for head in cluster.servers[server].requests if head.startswith("GET / ")]


@pytest.mark.parametrize("in_service", [True, False])
def test_a_lost_sign_on_pool_fails_over_pages_and_admits_nobody(new_cluster, in_service):
    cluster = with_sign_on(new_cluster, in_service=in_service)
    alert_at_once(cluster, "servers_down", "region_down")
    start(cluster)
    assert serving_region(cluster, "dublin") == dns_region(cluster) == "dublin"

    cluster.kill("dublin-web-2")
    cluster.until(lambda: dns_region(cluster) == "virginia", RESTART_TIMEOUT_S + SERVERS_LOST_S)
    assert serving_region(cluster, "dublin") == "virginia"
    cluster.until(lambda: any(one.level == "page" for one in cluster.trace.notifications), 30)

    cluster.kill("virginia-web-2")
    assert all(cluster.get(region, timeout_s=60).status >= 500 for region in REGIONS)
    assert [len(page_requests(cluster, f"{region}-web-1")) for region in REGIONS] == [1, 1]

    cluster.start("dublin-web-2", "virginia-web-2")
    cluster.until(lambda: serving_region(cluster, "dublin") == "dublin", within_s=30)


@pytest.mark.long
def test_a_sign_on_pool_that_only_fails_its_requests_moves_the_clients(new_cluster):
    cluster = with_sign_on(new_cluster)
    locate_crowds(cluster)
    visit(cluster, Crowd("dublin", 10, from_s=0))
    assert "move to virginia" in cluster.output("drain", "dublin/sso", "--dry-run")
    cluster.servers["dublin-web-2"].status = 500
    cluster.until(lambda: len(page_requests(cluster, "virginia-web-1")) > 100, within_s=40)

    refused = cluster.gslb("drain", "virginia/sso")  # the clients would return to dublin
    assert refused.exit_code != 0
    assert "--break-glass" in refused.output


@pytest.mark.parametrize(("lost", "remaining"), [("dublin-web-1", "sso"), ("dublin-web-2", "web")])
def test_the_open_routes_do_not_prevent_a_manual_failback(new_cluster, lost, remaining):
    cluster = with_sign_on(
        new_cluster, steering=["failover"], failback="manual", failover_delay="2s"
    )
    # Another service keeps the region up.
    other = {"regions": list(REGIONS), "http": {"routes": [{"match": {}, "pool": "other"}]}}
    cluster.file("gslb.yaml").update("services", **{"other.example.com": other})
    for region in REGIONS:
        file = cluster.file(f"{region}.yaml")
        file.add("balancer/pools/other", file.get(f"balancer/pools/{remaining}"))
    start(cluster)
    assert serving_region(cluster, "dublin") == "dublin"
    cluster.kill(lost)
    cluster.until(lambda: dns_region(cluster) == "virginia", within_s=30)
    assert dns_region(cluster, service="other.example.com") == "dublin"


@pytest.mark.long
def test_login_challenges_move_nobody_and_page_nobody(new_cluster):
    cluster = with_sign_on(new_cluster, spillover="always")
    locate_crowds(cluster)
    alert_at_once(cluster, "error_rate", "latency")
    programs = Crowd("dublin", 5, from_s=0, is_measured=False)
    visit(cluster, programs, replace(programs, accept="text/html"))
    cluster.servers["dublin-web-2"].status = 401
    cluster.wait(40)
    assert cluster.get("dublin").status == 401
    assert dns_region(cluster) == "dublin"
    assert not [head for head in cluster.servers["virginia-web-2"].requests if "/oauth2/" in head]
    assert not cluster.trace.notifications
    assert not cluster.problems()


def test_a_drill_reports_a_login_as_not_checked(new_cluster):
    cluster = with_sign_on(new_cluster)
    start(cluster)
    for status in (200, 401):
        for region in REGIONS:
            cluster.servers[f"{region}-web-2"].status = status
        result = json.loads(cluster.output("drill", "dublin", "--dry-run", "--json"))
        assert f"{NEAREST}/ in virginia: it needs a login" in result["unchecked"][0]
        assert not [text for text in result["checked"] if "serves" in text]


@pytest.mark.parametrize(("networks", "pages"), [(1, False), (10, True)])
def test_a_failing_callback_pages_only_with_many_networks(new_cluster, networks, pages):
    cluster = with_sign_on(new_cluster)
    locate_crowds(cluster)
    alert_at_once(cluster, "error_rate")
    callbacks = Crowd("dublin", 5, from_s=0, networks=networks, paths=("/oauth2/callback",))
    visit(cluster, Crowd("dublin", 1, from_s=0), replace(callbacks, is_measured=False))
    cluster.servers["dublin-web-2"].statuses["/oauth2/callback"] = 500
    cluster.wait(20)
    assert any(one.level == "page" for one in cluster.trace.notifications) == pages


def protect(cluster, *paths, **settings):
    login = {"auth": {"forward": SIGN_ON["forward"] | {"pool": "web"}}}
    routes = [{"match": {"path": list(paths)}, "pool": "web"} | login, {"match": {}, "pool": "web"}]
    cluster.file("dublin.yaml").set("balancer/routes", [route | settings for route in routes])
    cluster.servers["dublin-web-1"].statuses["/oauth2/auth"] = 401


def test_a_login_that_is_added_by_mistake_is_undone(new_cluster):
    cluster = prepare(new_cluster, region_count=1)
    visit(cluster, Crowd("dublin", 4, from_s=0, networks=2, accept="text/html"))
    protect(cluster, "/")
    detail = apply(cluster, exit_code=1)["nodes"]["dublin/a"]["detail"]
    assert "refuse 2 of 2 client networks served before" in detail
    assert cluster.get("dublin").status == 200


def test_challenges_that_are_not_new_cannot_veto_a_revision(new_cluster):
    cluster = prepare(new_cluster, region_count=1)
    protect(cluster, "/admin")
    visit(cluster, Crowd("dublin", 4, from_s=0, networks=2))
    protect(cluster, "/admin", "/other", **HARMLESS)
    guesses = Crowd("dublin", 10, from_s=0, networks=2, paths=("/admin",), is_measured=False)
    start_crowds(cluster, guesses)
    apply(cluster, exit_code=0)
    assert cluster.get("dublin", "/other").status == 401
