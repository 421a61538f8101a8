"""No command sends all clients to a region that passes its checks, but fails requests (rule 37)."""

import re
from functools import partial

import pytest

from tests.simulation.cluster import HTTP_PORT, address
from tests.simulation.config_edits import remove_redis
from tests.simulation.crowds import Crowd, locate_crowds, start_crowds
from tests.simulation.helpers import BERLIN, configure, start
from tests.simulation.processes import clock
from tests.simulation.programs import FiniteServer
from tests.simulation.trace import NEAREST

OUTAGE_S = 25  # an outage takes 10 s, and is then reported
REFUSED_S = 12  # the refusal doesn't wait for that report
RETURN_S = 400  # a quiet region keeps few requests, which take long to show that it is repaired
REFUSAL = f"clients of {NEAREST} would be left with virginia, where their requests fail"
WARNING = f"warning: virginia gets clients, and fails the requests for {NEAREST}"
WEB_1, WEB_2 = "dublin/web/dublin-web-1", "dublin/web/dublin-web-2"
TAKE_OUT_DUBLIN = [
    "drain dublin",
    f"drain {NEAREST}@dublin",
    "override force down dublin",
    "override weight dublin 0",
]


def serve(
    new_cluster, *, region_count=2, networks=10, homes=(), edit=None, has_redis=True, **service
):
    cluster = new_cluster(region_count=region_count, edge_count=1, servers_per_region=2)
    locate_crowds(cluster)
    if not has_redis:
        remove_redis(cluster)
    regions = cluster.topology.regions
    cluster.file("gslb.yaml").set("services", {NEAREST: {"regions": regions, **service}})
    for name in cluster.topology.servers:
        cluster.servers[name] = cluster.add(name, partial(FiniteServer, workers=100))
    if edit:
        edit(cluster)
    start(cluster)
    start_crowds(cluster, *(Crowd(one, 4, from_s=0, networks=networks) for one in homes or regions))
    cluster.wait(15)
    return cluster


def fail(cluster, region, share=1):
    for name in cluster.topology.servers_of(region):
        cluster.programs[name].error_share = share


def run(cluster, command, on="edge-1"):
    """Return the exit code, and the output without its line breaks."""
    result = cluster.gslb(*command.split(), on=on)
    return result.exit_code, " ".join(result.output.split())


def preview(cluster, **change):
    return cluster.api("/overrides", method="POST", body=change, dry_run="yes")


def may_drain(cluster):
    return preview(cluster, target="dublin", action="drain")["allowed"]


def failures_in(cluster, duration_s):
    began_s = clock.elapsed_s
    cluster.wait(duration_s)
    requests = [one for one in cluster.trace.requests if one.at_s > began_s]
    assert requests
    return sum(one.result != "200" for one in requests) / len(requests)


@pytest.mark.rule(37)
def test_the_last_region_that_serves_its_requests_is_not_taken_out(new_cluster):
    cluster = serve(new_cluster)
    fail(cluster, "virginia")
    cluster.wait(OUTAGE_S)
    partly = ["override weight dublin 50%", "drain dublin/web", "override force down dublin/*/*"]
    for command in (*TAKE_OUT_DUBLIN, *partly, "drain dublin --dry-run"):
        for host in ("edge-1", "dublin", "virginia"):
            exit_code, output = run(cluster, command, host)
            assert exit_code == 2, f"{command} on {host}: {output}"
            assert REFUSAL in output
    assert run(cluster, "drain dublin/web/dublin-web-1")[0] == 0
    assert failures_in(cluster, 10) < 0.1

    exit_code, output = run(cluster, "drain dublin --break-glass")
    assert (exit_code, WARNING in output) == (0, True), output


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "error_share"),
    [
        ({}, 1),
        ({}, 0.4),
        ({"has_redis": False}, 1),
        ({"spillover": "off"}, 1),
        ({"networks": 3, "outage": {"min_networks": 2}}, 1),
        ({"networks": 3, "outage": {"min_networks": 2}, "spillover": "off"}, 1),
    ],
    ids=["all", "some", "no Redis", "no spillover", "three offices", "offices, no spillover"],
)
def test_the_refusal_lasts_as_long_as_the_outage(new_cluster, options, error_share):
    cluster = serve(new_cluster, **options)
    fail(cluster, "virginia", error_share)
    cluster.until(lambda: not may_drain(cluster), 60, poll_s=2)
    for _ in range(20):
        cluster.wait(3)
        assert not may_drain(cluster)
    fail(cluster, "virginia", 0)
    cluster.until(lambda: may_drain(cluster), RETURN_S, poll_s=5)
    # DNS may have moved all of the few networks, and only their return shows that requests succeed.
    preview = "drain dublin --dry-run"
    cluster.until(lambda: "Not checked" not in run(cluster, preview)[1], RETURN_S, poll_s=5)
    exit_code, output = run(cluster, "drain dublin")
    assert (exit_code, "warning" in output) == (0, False), output


@pytest.mark.long
def test_the_early_refusal_holds_between_the_bursts_of_a_quiet_service(new_cluster):
    cluster = serve(new_cluster, homes=["dublin"], spillover="off", outage={"for": "1m"})
    offices = (
        Crowd("virginia", 0.2, from_s=0, networks=1, first_network=number, is_periodic=True)
        for number in range(8)
    )
    start_crowds(cluster, *offices)
    cluster.wait(20)
    fail(cluster, "virginia")
    cluster.until(lambda: not may_drain(cluster), 15, poll_s=1)
    for _ in range(12):
        cluster.wait(1)
        assert not may_drain(cluster)


@pytest.mark.long
@pytest.mark.parametrize("spillover", ["outage", "off"])
def test_the_refusal_does_not_wait_for_the_duration_of_an_outage(new_cluster, spillover):
    cluster = serve(new_cluster, spillover=spillover, outage={"for": "30s"})
    fail(cluster, "virginia")
    cluster.wait(8)
    for _ in range(15):
        assert not may_drain(cluster)
        cluster.wait(2)


@pytest.mark.long
@pytest.mark.parametrize(
    ("networks", "error_share"), [(10, 0.05), (3, 1)], ids=["everyday errors", "strangers"]
)
def test_errors_that_are_no_outage_of_many_clients_refuse_nothing(
    new_cluster, networks, error_share
):
    cluster = serve(new_cluster, networks=networks)
    fail(cluster, "virginia", error_share)
    for _ in range(20):
        cluster.wait(3)
        assert may_drain(cluster)


@pytest.mark.long
@pytest.mark.parametrize("first", ["drain", "override force down", "kill", "maintenance"])
def test_the_last_usable_server_is_kept_like_its_pool(new_cluster, first):
    cluster = serve(new_cluster)
    fail(cluster, "virginia")
    cluster.wait(OUTAGE_S)
    if first == "kill":
        cluster.kill("dublin-web-1")
        cluster.wait(15)
    elif first == "maintenance":
        assert run(cluster, "servers set web/dublin-web-1 --status MAINTENANCE", "dublin")[0] == 0
    else:
        assert run(cluster, f"{first} {WEB_1}")[0] == 0
        cluster.wait(2)  # until dublin has it
    for command in (f"drain {WEB_2}", f"override force down {WEB_2}", f"override weight {WEB_2} 0"):
        for host in ("edge-1", "dublin"):
            exit_code, output = run(cluster, command, host)
            assert (exit_code, REFUSAL in output) == (2, True), f"{command} on {host}: {output}"
    assert failures_in(cluster, 10) < 0.1
    for command in (
        f"override weight {WEB_2} 50%",
        f"drain {WEB_1}",
        f"drain {WEB_2} --break-glass",
    ):
        assert run(cluster, command)[0] == 0, command


@pytest.mark.long
@pytest.mark.parametrize("wait", ["", "--wait 1m"])
def test_rolling_deployments_go_on_in_both_regions_during_an_outage(new_cluster, wait):
    cluster = serve(new_cluster)
    fail(cluster, "virginia")
    cluster.wait(OUTAGE_S)
    for server in (WEB_1, WEB_2, WEB_1):
        assert run(cluster, f"drain {server} {wait}")[0] == 0
        cluster.wait(5)
        assert run(cluster, f"undrain {server} {wait}")[0] == 0
    began_s = clock.elapsed_s
    for server in cluster.topology.servers_of("virginia"):
        assert run(cluster, f"drain virginia/web/{server}")[0] == 0
    assert clock.elapsed_s - began_s < 1, "the servers of the failing region are taken out at once"


@pytest.mark.long
def test_a_server_that_was_added_at_run_time_counts_as_usable(new_cluster):
    cluster = serve(new_cluster)
    add = f"servers add web --id extra --host {address('dublin-web-1')} --port {HTTP_PORT}"
    assert run(cluster, add, "dublin")[0] == 0
    fail(cluster, "virginia")
    cluster.wait(OUTAGE_S)
    assert run(cluster, "drain dublin/web/dublin-web-?")[0] == 0
    assert run(cluster, "drain dublin/web/extra")[0] == 2


def assert_last_server_may_be_drained(cluster):
    assert run(cluster, f"drain {WEB_1}")[0] == 0
    assert "No usable server is left in dublin/web" in run(cluster, f"drain {WEB_2} --dry-run")[1]
    assert run(cluster, f"drain {WEB_2}")[0] == 0


def test_the_errors_of_a_restart_refuse_a_drain_only_briefly(new_cluster):
    cluster = serve(new_cluster)
    fail(cluster, "virginia")
    cluster.until(lambda: not may_drain(cluster), 8, poll_s=1)
    fail(cluster, "virginia", 0)
    cluster.wait(10)
    assert may_drain(cluster)
    assert_last_server_may_be_drained(cluster)


def test_the_last_server_of_the_only_region_may_be_drained_although_it_fails(new_cluster):
    cluster = serve(new_cluster, region_count=1)
    fail(cluster, "dublin")
    cluster.wait(REFUSED_S)
    assert_last_server_may_be_drained(cluster)


@pytest.mark.parametrize("blue_weight", [0, 50])
def test_during_an_outage_an_old_pool_and_that_of_a_single_path_may_be_emptied(
    new_cluster, blue_weight
):
    def add_pools(cluster):
        file = cluster.file("dublin.yaml")
        blue = {"id": "blue-1", "host": address("dublin-web-1"), "port": HTTP_PORT}
        file.add("balancer/pools/blue", {"servers": [blue]})
        split = {"web": 100 - blue_weight, "blue": blue_weight}
        file.add("balancer/pools/canary", {"servers": [f"{address('dublin-web-1')}:{HTTP_PORT}"]})
        beta = {"match": {"path": "/beta"}, "pool": "canary"}
        file.set("balancer/routes", [beta, {"match": {}, "pools": split}])

    cluster = serve(new_cluster, edit=add_pools)
    fail(cluster, "virginia")
    cluster.wait(REFUSED_S)
    assert run(cluster, "drain dublin/canray --dry-run")[0] == 2
    expected = {
        "dublin/canary": 0,
        "dublin/blue/blue-1": 0,
        "dublin/web": 2,
        "dublin/web/dublin-web-?": 2,
        WEB_1: 0,
        WEB_2: 2,
    }
    assert {target: run(cluster, f"drain {target}")[0] for target in expected} == expected


def test_a_failing_region_may_be_taken_out_although_the_other_one_fails_too(new_cluster):
    cluster = serve(new_cluster)
    fail(cluster, "virginia")
    fail(cluster, "dublin")
    cluster.wait(OUTAGE_S)
    exit_code, output = run(cluster, "drain dublin")
    assert (exit_code, WARNING in output) == (0, True), output


@pytest.mark.long
def test_previews_and_commands_name_a_failing_region_if_another_one_remains(new_cluster):
    cluster = serve(new_cluster, region_count=3)
    fail(cluster, "virginia")
    cluster.wait(OUTAGE_S)
    answer = preview(cluster, target="dublin", action="drain")
    assert (answer["allowed"], answer["risks"]["failing"]) == (True, {"virginia": [NEAREST]})
    assert [effect["level"] for effect in answer["effects"]] == ["danger"], "and no good news"
    assert preview(cluster, target="virginia", action="drain")["risks"]["failing"] == {}
    for command in ("drain dublin --dry-run", "override weight dublin 50%", "drain dublin"):
        exit_code, output = run(cluster, command)
        assert (exit_code, output.replace("would get", "gets").count(WARNING)) == (0, 1), output
    assert "warning" not in run(cluster, "undrain dublin")[1]


@pytest.mark.long
def test_the_status_counts_no_clients_as_moved_to_a_region_without_room(new_cluster):
    cluster = serve(new_cluster)
    fail(cluster, "virginia")
    cluster.wait(120)
    assert run(cluster, "override weight dublin 1% --break-glass")[0] == 0
    cluster.wait(30)
    assert failures_in(cluster, 10) > 0.8
    headline = cluster.status().impact.text
    assert int(re.search(r"(\d+)\s% errors seen by clients", headline)[1]) > 70, headline


@pytest.mark.long
def test_an_isolated_edge_drains_and_says_what_it_could_not_check(new_cluster):
    cluster = serve(new_cluster)
    fail(cluster, "virginia")
    cluster.wait(OUTAGE_S)
    with cluster.partition("edge-1"):
        cluster.wait(15)
        exit_code, output = run(cluster, "drain dublin")
    assert exit_code == 0
    assert "Not checked: whether requests succeed in virginia" in output


@pytest.mark.long
@pytest.mark.parametrize("command", TAKE_OUT_DUBLIN)
def test_the_page_during_a_drain_has_the_command_that_ends_it(new_cluster, command):
    cluster = serve(new_cluster)
    assert run(cluster, command)[0] == 0
    cluster.wait(20)
    fail(cluster, "virginia")
    cluster.wait(90)
    assert failures_in(cluster, 10) > 0.9, "nothing moves by itself"

    pages = [one.text for one in cluster.trace.notifications if one.level == "page"]
    remedy = re.search(r"dublin .*, but passes its health checks.*`gslb (.*?)` puts", pages[0])
    assert remedy, pages
    # The region may have been drained because it is broken, so the advice needs its caveat.
    assert cluster.status().problems[0].command.startswith("gslb history")
    assert run(cluster, remedy[1])[0] == 0
    cluster.wait(60)
    assert failures_in(cluster, 10) < 0.1


@pytest.mark.long
@pytest.mark.parametrize("region_count", [2, 3])
def test_without_spillover_the_page_also_has_the_command_that_moves_the_clients(
    new_cluster, region_count
):
    cluster = serve(new_cluster, region_count=region_count, spillover="off")
    assert run(cluster, "drain dublin")[0] == 0
    fail(cluster, "virginia")
    cluster.wait(90)
    page = next(one.text for one in cluster.trace.notifications if one.level == "page")
    commands = re.findall("`gslb (.*?)`", page)
    assert commands == [*["undrain dublin"] * (region_count == 2), "drain virginia"]
    assert [run(cluster, command)[0] for command in commands] == [0] * len(commands)
    cluster.wait(60)
    assert failures_in(cluster, 10) < 0.1


@pytest.mark.long
@pytest.mark.parametrize(
    "service",
    [
        {},
        {"steering": ["failover"], "spillover": "off", "failback": "immediate"},
        {"steering": ["failover"], "failback": "manual"},
    ],
    ids=["default", "no spillover", "manual failback"],
)
def test_monitors_that_ask_an_idle_standby_for_a_broken_url_refuse_nothing(new_cluster, service):
    cluster = serve(new_cluster, homes=["dublin"], **service)
    for name in cluster.topology.servers:
        cluster.programs[name].statuses["/broken"] = 500
    monitors = Crowd(
        "virginia", 1, from_s=0, networks=6, paths=("/broken",), front_door="virginia-a"
    )
    start_crowds(cluster, monitors)
    for _ in range(30):
        cluster.wait(3)
        assert may_drain(cluster)


@pytest.mark.parametrize(
    ("service", "weight"),
    [
        ({"spillover": "off"}, "auto"),
        ({"failback": "manual"}, "auto"),
        ({"spillover": "off", "steering": ["failover"], "failback": "immediate"}, "30%"),
    ],
    ids=["no spillover", "manual failback", "a standby that gets clients"],
)
def test_the_clients_of_a_region_that_has_never_worked_are_no_scanners(
    new_cluster, service, weight
):
    cluster = serve(new_cluster, homes=["dublin"], **service)
    assert run(cluster, f"override weight dublin {weight}")[0] == 0
    fail(cluster, "virginia")
    start_crowds(cluster, Crowd("virginia", 4, from_s=0, networks=20))
    cluster.wait(REFUSED_S)
    assert not may_drain(cluster)


@pytest.mark.long
def test_a_few_offices_still_count_after_a_restart_in_the_outage(new_cluster):
    cluster = serve(new_cluster, networks=3, outage={"min_networks": 2}, spillover="off")
    fail(cluster, "virginia")
    cluster.stop("virginia")
    cluster.start("virginia")
    cluster.wait(OUTAGE_S)
    assert not may_drain(cluster)


@pytest.mark.long
@pytest.mark.parametrize("fault", ["servers", "requests"])
def test_explain_on_the_host_of_a_broken_region_does_not_call_it_healthy(new_cluster, fault):
    cluster = serve(new_cluster)
    if fault == "servers":
        cluster.kill(*cluster.topology.servers_of("dublin"))
    fail(cluster, "dublin")
    cluster.wait(60)
    explanation = cluster.api("/explain", on="dublin", name=NEAREST, client=BERLIN)
    assert "dublin, and is served there" not in explanation["summary"]
    assert "virginia" in explanation["summary"]


@pytest.mark.parametrize("nodes", [1, 2])
def test_a_node_without_servers_refuses_a_drain_only_if_it_is_alone(new_cluster, nodes):
    cluster = new_cluster(edge_count=1, nodes_per_region=nodes, servers_per_region=1)
    configure(cluster)
    start(cluster)
    with cluster.partition("virginia-a", "virginia-web-1"):
        cluster.wait(REFUSED_S)
        exit_code, _ = run(cluster, "drain dublin --dry-run", on="virginia-a")
    assert (exit_code == 0) == (nodes == 2)


@pytest.mark.long
def test_a_region_without_requests_since_its_drain_is_not_taken_to_work(new_cluster):
    cluster = serve(new_cluster)
    fail(cluster, "virginia")
    cluster.wait(OUTAGE_S)
    assert run(cluster, "drain virginia")[0] == 0
    for _ in range(24):  # a monitor keeps asking the drained region, which forwards its requests
        assert cluster.get("virginia").status == 200
        cluster.wait(5)
    assert run(cluster, "undrain virginia")[0] == 0
    cluster.wait(2)
    assert "Not checked: whether requests succeed in virginia" in run(cluster, "drain dublin")[1]
