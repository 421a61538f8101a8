"""A node goes back by itself if its clients fare worse with a revision, and only then.

The load scenario "bad-change" has the main case.
"""

import asyncio
import itertools
import json
from dataclasses import replace

import dns.message
import pytest

from gslb.cli import rollout
from tests.simulation.bundle_operations import BundleOperator
from tests.simulation.bundles import apply_command, configuration
from tests.simulation.crowds import Crowd, locate_crowds, start_crowds
from tests.simulation.helpers import exchange_dns, share_cookie_key, start
from tests.simulation.http_clients import client_at, request
from tests.simulation.outcomes import between, failed_share
from tests.simulation.processes import clock
from tests.simulation.trace import NEAREST

pytestmark = pytest.mark.slow

CANARY_S = 12
DENY = {"allow": ["172.16.0.0/12"]}
HARMLESS = {"response_headers": {"set": {"X-Release": "2"}}}
FINDING = f"more-errors/{NEAREST}"
WRONG_URLS = {"dublin": "http://192.0.2.1:81", "virginia": "http://192.0.2.2:81"}
DUBLIN = Crowd("dublin", 8, from_s=0)
VIRGINIA = Crowd("virginia", 8, from_s=0)


def prepare(new_cluster, **topology):
    cluster = new_cluster(servers_per_region=1, **topology)
    locate_crowds(cluster)
    share_cookie_key(cluster)
    cluster.file("gslb.yaml").set("services", {NEAREST: {"regions": cluster.topology.regions}})
    cluster.file("gslb.yaml").add("reload", {"canary": f"{CANARY_S}s"})
    BundleOperator(cluster, cluster.wait)  # it records the bundles that nodes use
    return cluster


def visit(cluster, *crowds):
    start(cluster)
    start_crowds(cluster, *crowds)
    cluster.wait(8)
    return cluster


def edit_routes(cluster, edit, *regions):
    for region in regions or cluster.topology.regions:
        route = {"match": {}, "pool": "web", **edit}
        cluster.file(f"{region}.yaml").set("balancer/routes", [route])


def apply(cluster, *options, exit_code):
    result = cluster.gslb(*apply_command(cluster, "--json", *options))
    assert result.exit_code == exit_code, result.output
    return json.loads(result.stdout)


def users_of(cluster, result):
    return [use.node for use in cluster.trace.used_bundles if use.version == result["version"]]


def later(after_s, action):
    asyncio.get_running_loop().call_later(after_s, action)


def fail_requests(cluster, *regions):
    for region in regions:
        for server in cluster.topology.servers_of(region):
            cluster.servers[server].status = 500


def serial(edge="edge-1"):
    return exchange_dns(dns.message.make_query("example.com", "SOA"), edge).answer[0][0].serial


def test_a_new_access_rule_is_undone_and_can_then_be_confirmed(new_cluster):
    cluster = visit(prepare(new_cluster, edge_count=2), DUBLIN, VIRGINIA)
    first_version = configuration(cluster)["version"]
    edit_routes(cluster, DENY)
    result = apply(cluster, exit_code=1)
    assert sorted(users_of(cluster, result)) == ["dublin-a", "edge-1"]
    assert result["summary"].startswith("Undone, because the clients of dublin/a fared worse.")
    assert {configuration(cluster, node)["version"] for node in cluster.nodes} == {first_version}
    detail = result["nodes"]["dublin/a"]["detail"]
    assert f"{NEAREST}: 100% of the requests from " in detail
    assert "were refused with a 4xx status, against 0% before" in detail
    assert f"`gslb apply --accept {FINDING}`" in detail
    assert "the clients of dublin/a have fared worse" in result["nodes"]["edge-2"]["detail"]
    assert cluster.logged("dublin", "were refused with a 4xx status")

    # It goes back once, and doesn't try again after a restart.
    cluster.stop("dublin")
    cluster.start("dublin")
    cluster.wait(2 * CANARY_S)
    assert users_of(cluster, result).count("dublin-a") == 1
    assert failed_share(between(cluster.trace.requests, clock.elapsed_s - 5, clock.elapsed_s)) == 0

    apply(cluster, "--accept", FINDING, exit_code=0)
    cluster.wait(CANARY_S)
    assert [cluster.get(region).status for region in ("dublin", "virginia")] == [403, 403]
    cluster.output("rollback", "--yes")
    assert [cluster.get(region).status for region in ("dublin", "virginia")] == [200, 200]


def test_a_change_with_skip_canary_is_never_undone(new_cluster):
    cluster = visit(prepare(new_cluster), DUBLIN)
    edit_routes(cluster, DENY)
    apply(cluster, "--skip-canary", exit_code=0)
    cluster.wait(CANARY_S)
    assert cluster.get("dublin").status == 403


def test_the_404_of_a_confirmed_loss_of_a_route_is_no_reason_to_go_back(new_cluster):
    cluster = visit(prepare(new_cluster), DUBLIN)
    edit_routes(cluster, {"match": {"path": "/api/*"}}, "dublin")
    apply(cluster, "--accept", "no-route", exit_code=0)
    cluster.wait(CANARY_S)
    assert cluster.get("dublin").status == 404


def test_a_canary_with_too_few_clients_says_so_and_the_next_region_watches_its_own(new_cluster):
    cluster = visit(prepare(new_cluster), replace(DUBLIN, networks=2), VIRGINIA)
    edit_routes(cluster, DENY)
    nodes = apply(cluster, exit_code=1)["nodes"]
    assert nodes["dublin/a"]["state"] == "done"
    assert "too few requests to tell" in nodes["dublin/a"]["detail"]
    assert nodes["virginia/a"]["state"] == "undone"


def test_one_client_cannot_veto_a_change(new_cluster):
    cluster = visit(prepare(new_cluster), replace(DUBLIN, networks=6))
    cluster.servers["dublin-web-1"].statuses["/missing"] = 404
    attack = Crowd("dublin", 40, clock.elapsed_s + 2, networks=1, paths=("/missing",))
    start_crowds(cluster, attack)
    edit_routes(cluster, HARMLESS, "dublin")
    assert apply(cluster, exit_code=0)["nodes"]["dublin/a"]["detail"] == ""


@pytest.mark.parametrize(
    ("regions", "after_s"),
    [
        pytest.param(["dublin"], -3, id="before the change"),
        pytest.param(["dublin", "virginia"], 5, id="everywhere, during the canary"),
        pytest.param(["dublin", "virginia"], CANARY_S + 8, id="everywhere, after the canary"),
    ],
)
def test_a_change_goes_through_during_an_incident(new_cluster, regions, after_s):
    cluster = visit(prepare(new_cluster, round_trip_s=0.4), DUBLIN, VIRGINIA)
    later(max(0, after_s), lambda: fail_requests(cluster, *regions))
    cluster.wait(max(0, -after_s))
    edit_routes(cluster, HARMLESS)
    apply(cluster, exit_code=0)


def test_an_old_incident_in_another_region_excuses_no_change(new_cluster):
    cluster = prepare(new_cluster)
    for region in cluster.topology.regions:
        cluster.file(f"{region}.yaml").update("balancer", region_failover="refuse")
    fail_requests(cluster, "virginia")
    visit(cluster, DUBLIN, VIRGINIA)
    edit_routes(cluster, DENY)
    assert apply(cluster, exit_code=1)["nodes"]["dublin/a"]["state"] == "undone"


def test_a_region_that_a_change_does_not_affect_keeps_it_whatever_fails(new_cluster):
    cluster = visit(prepare(new_cluster), DUBLIN, VIRGINIA)
    cluster.file("gslb.yaml").update(
        "zones/example.com", records=[{"name": "new", "type": "TXT", "data": '"1"'}]
    )
    later(5, lambda: fail_requests(cluster, "dublin"))
    apply(cluster, exit_code=0)


def test_a_correction_that_is_still_bad_goes_back_to_the_last_good_revision(new_cluster):
    cluster = visit(prepare(new_cluster, region_count=3), VIRGINIA)
    for edit in (DENY, DENY | HARMLESS):  # most nodes have no clients, and keep the first one
        edit_routes(cluster, edit)
        result = apply(cluster, "--timeout", "5s", exit_code=1)  # so it rolls nothing back
        cluster.wait(3 * CANARY_S)
        assert "virginia-a" in users_of(cluster, result)
    assert cluster.get("virginia").status == 200


def test_a_canary_that_cannot_go_back_says_so_and_still_stops_the_others(new_cluster):
    cluster = prepare(new_cluster)
    for name in ("old", "new"):
        cluster.file(f"{name}.key").path.write_text(name * 12)
    cluster.file("gslb.yaml").update("secrets", cookie={"file": "old.key"})
    visit(cluster, DUBLIN, VIRGINIA)
    (cluster.nodes["dublin-a"].config_directory / "old.key").unlink()
    cluster.file("gslb.yaml").update("secrets", cookie={"file": "new.key"})
    edit_routes(cluster, DENY)
    result = apply(cluster, exit_code=1)
    assert result["summary"].startswith("The clients of dublin/a fare worse, and it can't go back.")
    assert "old.key" in result["nodes"]["dublin/a"]["detail"]
    cluster.wait(CANARY_S)
    assert "virginia-a" not in users_of(cluster, result)


def test_a_node_that_catches_up_does_not_undo_an_effect_that_was_confirmed(new_cluster):
    cluster = visit(prepare(new_cluster), VIRGINIA)
    apply(cluster, "--skip-canary", exit_code=0)
    with cluster.partition("virginia-a", "redis"):
        cluster.wait(30)
        for edit in (DENY, DENY | HARMLESS):
            edit_routes(cluster, edit)
            apply(cluster, *(["--accept", FINDING] if edit is DENY else []), exit_code=0)
    cluster.wait(40)
    assert cluster.get("virginia").status == 403


# Edges


def test_an_edge_goes_back_if_a_service_gets_servfail_and_its_serial_rises(new_cluster):
    cluster = visit(prepare(new_cluster, edge_count=2))
    serials = [serial()]
    service = {"steering": ["leader"], "check": {"type": "http", "path": "/primary"}}
    for server in cluster.servers.values():
        server.statuses["/primary"] = 503
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", **service)
    cluster.file("gslb.yaml").update(
        "zones/example.com", records=[{"name": "new", "type": "TXT", "data": '"1"'}]
    )

    def wait_and_query(duration_s):
        cluster.wait(duration_s)
        serials.append(serial())

    rollout.time.sleep = wait_and_query
    result = apply(cluster, "--accept", "clients-move", exit_code=1)
    assert f"{NEAREST}: resolvers get SERVFAIL" in result["nodes"]["edge-1"]["detail"]
    assert "edge-2" not in users_of(cluster, result)
    assert cluster.resolve()
    assert serials == sorted(serials)
    assert len(set(serials)) == 3


def test_an_edge_goes_back_if_its_front_door_refuses_clients(new_cluster):
    cluster = prepare(new_cluster)
    cluster.file("gslb.yaml").update("edge/frontdoor", listen=["0.0.0.0:80"])
    start(cluster)
    statuses = []

    def wait_with_visitors(duration_s):
        for _ in range(4):
            with client_at(f"11.0.{len(statuses) % 30}.7"):
                statuses.append(request(cluster, "edge-1").status)
        cluster.wait(duration_s)

    for _ in range(10):
        wait_with_visitors(0.5)
    rollout.time.sleep = wait_with_visitors
    cluster.file("gslb.yaml").update(
        f"services/{NEAREST}", frontdoor={"mode": "proxy"}, urls=WRONG_URLS
    )
    result = apply(cluster, "--accept", "new-addresses", exit_code=1)
    assert "client networks failed" in result["nodes"]["edge-1"]["detail"]
    wait_with_visitors(0.5)
    assert [status for status, _ in itertools.groupby(statuses)] == [302, 502, 302]
