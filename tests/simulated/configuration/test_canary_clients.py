"""A node goes back by itself if its clients fare worse with a revision, and only then.

The load scenario "bad-change" has the main case.
"""

import asyncio
import itertools
import re
from dataclasses import replace

import dns.message
import pytest

from gslb.cli import rollout
from tests.simulation.bundles import (
    apply_command,
    configuration,
    interrupted_apply,
    rollback_command,
    versions,
)
from tests.simulation.canaries import (
    CANARY_S,
    HARMLESS,
    apply,
    edit_routes,
    prepare,
    users_of,
    visit,
)
from tests.simulation.cluster import address
from tests.simulation.crowds import Crowd, start_crowds
from tests.simulation.helpers import exchange_dns, reload, start
from tests.simulation.http_clients import client_at, request
from tests.simulation.outcomes import between, error_rate
from tests.simulation.processes import clock
from tests.simulation.trace import NEAREST

DENY = {"allow": ["172.16.0.0/12"]}
# Regions may differ in `deny`, while an `allow` in only one of them is an error.
BAN = {"deny": ["0.0.0.0/1", "128.0.0.0/3", "192.0.0.0/2"]}
FINDING = f"more-errors/{NEAREST}"
FOR_ALL_PATHS = f"'{FINDING}/*'"
WRONG_URLS = {"dublin": "http://192.0.2.1:81", "virginia": "http://192.0.2.2:81"}
DUBLIN = Crowd("dublin", 8, from_s=0)
VIRGINIA = Crowd("virginia", 8, from_s=0)


def later(after_s, action):
    asyncio.get_running_loop().call_later(after_s, action)


def fail_requests(cluster, *regions):
    for region in regions:
        for server in cluster.topology.servers_of(region):
            cluster.servers[server].status = 500


def serial(edge="edge-1"):
    return exchange_dns(dns.message.make_query("example.com", "SOA"), edge).answer[0][0].serial


@pytest.mark.long
def test_a_new_access_rule_is_undone_and_can_then_be_confirmed(new_cluster):
    cluster = visit(prepare(new_cluster, edge_count=2), DUBLIN, VIRGINIA)
    first = versions(cluster)
    edit_routes(cluster, DENY)
    result = apply(cluster, exit_code=1)
    assert sorted(users_of(cluster, result)) == ["dublin-a", "edge-1"]
    assert result["summary"].startswith("Failed on dublin/a. All nodes use the files on the hosts")
    assert f"--accept {FOR_ALL_PATHS}\nThe undo has reopened " in result["summary"]
    assert versions(cluster) == first
    detail = result["nodes"]["dublin/a"]["detail"]
    assert f"{NEAREST}: with the new guard of /*, 100% of the requests from " in detail
    assert "were refused with a 4xx status, compared with 0% before" in detail
    assert cluster.logged("dublin", "were refused with a 4xx status")

    # The errors of that trial excuse none of the next.
    edit_routes(cluster, DENY | HARMLESS)
    assert "virginia-a" not in users_of(cluster, apply(cluster, exit_code=1))
    cluster.wait(3)
    assert error_rate(between(cluster.trace.requests, clock.elapsed_s - 2, clock.elapsed_s)) == 0

    apply(cluster, "--accept", FINDING, exit_code=0)
    assert [cluster.get(region).status for region in ("dublin", "virginia")] == [403, 403]
    cluster.output(*rollback_command(cluster, "--accept", "weaker-access"))
    assert [cluster.get(region).status for region in ("dublin", "virginia")] == [200, 200]


@pytest.mark.long
def test_a_reload_is_a_trial_on_one_node_and_only_another_reload_repeats_it(new_cluster):
    cluster = visit(prepare(new_cluster), DUBLIN)
    edit_routes(cluster, DENY)
    cluster.deploy()
    cluster.nodes["dublin-a"].hang_up()
    cluster.wait(3)
    edit_routes(cluster, DENY | HARMLESS)  # it is compared with the time before both
    output = reload(cluster, on="dublin", exit_code=2)
    assert f"`gslb reload --accept {FOR_ALL_PATHS}`" in " ".join(output.split())
    cluster.stop("dublin")
    cluster.start("dublin")
    cluster.wait(8)
    assert cluster.get("dublin").status == 200
    assert ("config_refused", "configuration") in cluster.problems()

    edit_routes(cluster, HARMLESS)
    began_s = clock.elapsed_s
    reload(cluster, on="dublin")
    assert clock.elapsed_s - began_s >= CANARY_S
    state = configuration(cluster, "dublin")
    assert (state["confirmed"], state["refused"]) == (state["version"], "")


@pytest.mark.long
def test_a_change_with_skip_canary_is_never_undone(new_cluster):
    cluster = visit(prepare(new_cluster), DUBLIN)
    edit_routes(cluster, DENY)
    apply(cluster, "--skip-canary", exit_code=0)
    cluster.wait(CANARY_S)
    assert cluster.get("dublin").status == 403


@pytest.mark.long
def test_the_404_of_a_confirmed_loss_of_a_route_is_no_reason_to_go_back(new_cluster):
    cluster = visit(prepare(new_cluster), DUBLIN)
    edit_routes(cluster, {"match": {"path": "/api/*"}}, "dublin")
    apply(cluster, "--accept", "no-route", exit_code=0)
    cluster.wait(CANARY_S)
    assert cluster.get("dublin").status == 404


@pytest.mark.long
def test_a_canary_with_too_few_clients_says_so_and_the_next_region_watches_its_own(new_cluster):
    cluster = visit(prepare(new_cluster), VIRGINIA)
    edit_routes(cluster, DENY)
    output = cluster.output(*apply_command(cluster), exit_code=1)
    assert "dublin/a: passed: probes only" in output
    assert "Failed on virginia/a." in output
    assert [cluster.get(region).status for region in ("dublin", "virginia")] == [200, 200]


@pytest.mark.long
def test_one_client_cannot_veto_a_change(new_cluster):
    cluster = visit(prepare(new_cluster), replace(DUBLIN, networks=6))
    cluster.servers["dublin-web-1"].statuses["/missing"] = 404
    attack = Crowd("dublin", 40, clock.elapsed_s + 2, networks=1, paths=("/missing",))
    start_crowds(cluster, attack)
    edit_routes(cluster, HARMLESS, "dublin")
    output = cluster.output(*apply_command(cluster))
    assert re.search(r"dublin/a: passed: \d{3} requests from 6 networks\n", output)


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.long
def test_a_wrong_access_rule_is_found_with_two_client_networks(new_cluster, restarts):
    cluster = prepare(new_cluster)
    cluster.nodes["dublin-a"].restarts_in_place = True
    visit(cluster, replace(DUBLIN, networks=2))
    edit_routes(cluster, BAN, "dublin")
    if restarts:
        cluster.file("dublin.yaml").append("balancer/listen", "0.0.0.0:81")
    for _ in range(2):
        assert "rules refuse " in apply(cluster, exit_code=1)["nodes"]["dublin/a"]["detail"]
    seen = apply(cluster, "--accept", FINDING, exit_code=0)["seen"]
    # A simulated restart closes the ports for a moment, so one network may have left by DNS.
    assert seen["dublin/a"]["networks"] in ({1, 2} if restarts else {2})
    assert seen["edge-1"] == {"requests": 0, "networks": 0}


def test_requests_for_denied_paths_cannot_veto_a_change_with_few_clients(new_cluster):
    cluster = prepare(new_cluster, region_count=1)

    def deny(path):
        route = {"match": {"path": path}, "pool": "web", **DENY}
        cluster.file("dublin.yaml").prepend("balancer/routes", route)

    edit_routes(cluster, {})
    deny("/old")
    client = replace(DUBLIN, networks=2)
    visit(cluster, client)
    deny("/new")
    attack = replace(client, from_s=clock.elapsed_s + 3, paths=("/old",))
    start_crowds(cluster, attack, replace(attack, networks=1, paths=("/new",)))
    assert apply(cluster, exit_code=0)["seen"]["dublin/a"]["networks"] >= 2


@pytest.mark.long
def test_a_change_goes_through_during_an_incident_that_began_before_it(new_cluster):
    cluster = visit(prepare(new_cluster, round_trip_s=0.4), DUBLIN, VIRGINIA)
    fail_requests(cluster, "dublin")
    cluster.wait(3)
    edit_routes(cluster, HARMLESS)
    apply(cluster, exit_code=0)


@pytest.mark.long
def test_a_region_that_a_change_does_not_affect_keeps_it_whatever_fails(new_cluster):
    cluster = visit(prepare(new_cluster), DUBLIN, VIRGINIA)
    cluster.file("gslb.yaml").update(
        "zones/example.com", records=[{"name": "new", "type": "TXT", "data": '"1"'}]
    )
    later(5, lambda: fail_requests(cluster, "dublin"))
    apply(cluster, exit_code=0)


@pytest.mark.parametrize("size", [{}, {"edge_count": 2, "round_trip_s": 0.4, "loss": 0.03}])
@pytest.mark.long
def test_a_correction_after_a_refusal_is_watched_like_any_change(new_cluster, size):
    cluster = visit(prepare(new_cluster, region_count=3, **size), DUBLIN, VIRGINIA)
    servers = cluster.file("virginia.yaml").get("balancer/pools/web/servers")
    edit_routes(cluster, HARMLESS)
    cluster.file("virginia.yaml").set("balancer/pools/web/servers/0/host", address("redis"))
    assert apply(cluster, exit_code=1)["findings"][0]["name"] == "no-servers/virginia/web"
    cluster.file("virginia.yaml").set("balancer/pools/web/servers", servers)
    edit_routes(cluster, BAN, "virginia")
    assert apply(cluster, exit_code=1)["nodes"]["virginia/a"]["state"] == "failed"
    assert cluster.get("virginia").status == 200


@pytest.mark.long
def test_an_interrupted_change_is_no_way_back_for_the_next(new_cluster):
    cluster = visit(prepare(new_cluster), DUBLIN, VIRGINIA)
    good = apply(cluster, "--skip-canary", exit_code=0)["version"]
    cluster.wait(5)
    edit_routes(cluster, DENY)
    interrupted_apply(cluster, "dublin-a", KeyboardInterrupt, after_s=3)
    edit_routes(cluster, DENY | HARMLESS)
    assert "virginia-a" not in users_of(cluster, apply(cluster, exit_code=1))
    assert versions(cluster) == {good}


@pytest.mark.long
def test_a_trial_goes_on_after_a_restart_in_place(new_cluster):
    cluster = prepare(new_cluster)
    cluster.nodes["dublin-a"].restarts_in_place = True
    visit(cluster, DUBLIN)
    edit_routes(cluster, BAN, "dublin")
    cluster.file("dublin.yaml").append("balancer/listen", "0.0.0.0:81")
    result = apply(cluster, exit_code=1)
    assert "were refused with a 4xx status" in result["nodes"]["dublin/a"]["detail"]
    assert len(cluster.logged("dublin", "restarting in place")) == 2
    assert cluster.get("dublin").status == 200


@pytest.mark.long
def test_a_node_goes_back_even_if_a_file_of_its_confirmed_revision_is_gone(new_cluster):
    cluster = visit(prepare(new_cluster), DUBLIN)
    for node in cluster.nodes.values():
        (node.config_directory / "cookie.key").rename(node.config_directory / "new.key")
    cluster.file("gslb.yaml").update("secrets", cookie={"file": "new.key"})
    edit_routes(cluster, DENY)
    apply(cluster, exit_code=1)
    assert cluster.get("dublin").status == 200


@pytest.mark.long
def test_a_node_that_catches_up_does_not_undo_an_effect_that_was_confirmed(new_cluster):
    cluster = visit(prepare(new_cluster), VIRGINIA)
    apply(cluster, "--skip-canary", exit_code=0)
    with cluster.partition("virginia-a", "redis"):
        cluster.wait(30)
        for edit in (DENY, DENY | HARMLESS):
            edit_routes(cluster, edit)
            accepted = ["untried/virginia", *([FINDING] if edit is DENY else [])]
            apply(cluster, "--accept", ",".join(accepted), exit_code=0)
    cluster.wait(40)
    assert cluster.get("virginia").status == 403


# New guards


def guard_paths(cluster, *paths, rest=None):
    for region in cluster.topology.regions:
        matches = ({"path": [path.removesuffix("/*"), path]} for path in paths)
        routes = [{"match": match, "pool": "web", **DENY} for match in matches]
        routes.append({"match": {}, "pool": "web", **(rest or {})})
        cluster.file(f"{region}.yaml").set("balancer/routes", routes)


def finding_names(result):
    return sorted({finding["name"] for finding in result["findings"]})


@pytest.mark.long
@pytest.mark.parametrize("networks", [2, 40])
def test_accepting_a_new_guard_leaves_the_rest_of_the_service_watched(new_cluster, networks):
    crowd = replace(DUBLIN, networks=networks, paths=("/", "/admin/users"))
    cluster = visit(prepare(new_cluster, region_count=1), crowd)
    names = [f"{FINDING}{path}" for path in ("/admin", "/admin/*", "/staff", "/staff/*")]
    guard_paths(cluster, "/admin/*", "/staff/*")
    assert finding_names(apply(cluster, exit_code=1)) == names

    accept = "--accept", ",".join(names)
    guard_paths(cluster, "/admin/*", "/staff/*", rest=DENY)
    assert finding_names(apply(cluster, *accept, exit_code=1)) == [f"{FINDING}/*"]
    if networks > 2:
        cluster.wait(15)  # for enough votes to compare with
        cluster.servers["dublin-web-1"].statuses["/broken"] = 500
        guard_paths(cluster, "/admin/*", "/staff/*", rest={"rewrite": {"path": "/broken"}})
        assert finding_names(apply(cluster, *accept, exit_code=1)) == [FINDING]

    guard_paths(cluster, "/admin/*", "/staff/*")
    apply(cluster, *accept, exit_code=0)


@pytest.mark.long
def test_an_edge_that_forwards_requests_leaves_new_guards_to_the_regions(new_cluster):
    cluster = prepare(new_cluster, region_count=1)
    cluster.file("gslb.yaml").update("edge/frontdoor", listen=["0.0.0.0:80"], mode="proxy")
    start(cluster)
    statuses = []

    def wait_with_visitors(duration_s):
        for path in ("/", "/admin/users") * 2:
            with client_at(f"11.0.{len(statuses) % 31}.7"):
                statuses.append(request(cluster, "edge-1", path=path).status)
        cluster.wait(duration_s)

    for _ in range(10):
        wait_with_visitors(0.5)
    rollout.time.sleep = wait_with_visitors
    guard_paths(cluster, "/admin/*")
    cluster.file("gslb.yaml").update(
        f"services/{NEAREST}", ttl="7s"
    )  # so that the edge has a trial
    result = apply(cluster, "--accept", f"{FINDING}/admin/*", exit_code=0)
    assert result["seen"]["edge-1"]["networks"] >= 5
    assert statuses[-2:] == [200, 403]


# A region that joins a service


def join_virginia(new_cluster, crowd, **service):
    cluster = prepare(new_cluster, edge_count=2)
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", regions=["dublin"], **service)
    visit(cluster, replace(crowd, requests_per_s=4))
    cluster.file("gslb.yaml").set(f"services/{NEAREST}/regions", ["dublin", "virginia"])
    return cluster


@pytest.mark.long
@pytest.mark.parametrize("networks", [2, 60])
def test_a_joining_region_is_compared_with_the_others_after_the_first_edge(new_cluster, networks):
    cluster = join_virginia(new_cluster, replace(VIRGINIA, networks=networks))
    edit_routes(cluster, BAN, "virginia")
    result = apply(cluster, "--accept", "clients-move", exit_code=1)
    assert result["nodes"]["virginia/a"]["detail"].endswith("in its other regions")
    assert f"{FINDING}/*'\n" in result["summary"]
    assert "edge-2" not in users_of(cluster, result)


@pytest.mark.long
def test_a_joining_region_may_have_the_errors_that_the_others_have(new_cluster):
    cluster = join_virginia(new_cluster, replace(VIRGINIA, paths=("/", "/missing")))
    for server in cluster.servers.values():
        server.statuses["/missing"] = 404
    cluster.wait(30)
    result = apply(cluster, "--accept", "clients-move", exit_code=0)
    assert result["seen"]["virginia/a"]["networks"] >= 5


@pytest.mark.long
def test_a_joining_standby_passes_after_it_has_waited_for_each_wave_of_edges(new_cluster):
    cluster = join_virginia(new_cluster, VIRGINIA, steering=["failover"], failback="immediate")
    output = cluster.output(*apply_command(cluster))
    assert output.count("virginia/a: trying: waiting for the clients") == 2
    assert output.count("virginia/a: passed: probes only") == 3


# Edges


@pytest.mark.long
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
