"""Each fault has a problem that names its component, with a command that works and is harmless."""

import shlex

import pytest

from gslb.health.regions.probe_options import ACCEPTED_TIMEOUT_S
from tests.simulation.helpers import configure
from tests.simulation.invariant_problems import (
    DETECTION_S,
    INVARIANTS,
    diagnose,
    naming_problems,
)
from tests.simulation.scenario import Action, Feature, Scenario, Step

TWO_NODES = {"nodes_per_region": 2}


def started(new_cluster, **size):
    cluster = new_cluster(**size)
    cluster.start()
    cluster.wait_ready()
    return cluster


def shown(cluster, rule, on="edge-1"):
    """Return the first problem of a rule in `gslb status`, or None."""
    return next((problem for problem in cluster.status(on).problems if problem.rule == rule), None)


def run(cluster, problem, on="edge-1"):
    return cluster.output(*shlex.split(problem.command)[1:], on=on)


def row(action, host, rule, *, peer="", amount=0.0, size=None):
    fault = Step(action, host, 0.0, 0.0, peer=peer, amount=amount)
    name = "-".join(filter(None, (action, host, peer)))
    return pytest.param(fault, rule, size or {}, id=name)


@pytest.mark.parametrize(
    ("fault", "rule", "size"),
    [
        row(Action.KILL, "dublin", "region_down"),
        row(Action.KILL, "dublin-b", "address_down", size=TWO_NODES),
        row(Action.KILL, "dublin-web-1", "servers_down"),
        row(Action.KILL, "edge-1", "node_unreachable"),
        row(Action.KILL, "redis", "store_unreachable"),
        row(Action.FREEZE, "dublin", "region_down"),
        row(Action.FREEZE, "dublin-web-1", "servers_down"),
        row(Action.FREEZE, "edge-1", "node_unreachable"),
        row(Action.FREEZE, "redis", "store_unreachable"),
        row(Action.ISOLATE, "dublin", "region_down"),
        row(Action.PARTITION, "edge-1", "health_uncertain", peer="dublin"),
        row(Action.PARTITION, "dublin", "health_uncertain", peer="virginia"),
        row(Action.PARTITION, "dublin", "node_unreachable", peer="redis"),
        row(Action.BLOCK, "dublin-web-1", "servers_down", peer="dublin"),
        row(Action.LOSE, "dublin", "region_down", amount=0.5),
        row(Action.DELAY, "dublin-web-1", "servers_down", amount=1.0),
        row(Action.SET_CLOCK, "dublin", "clock_skew", amount=3600),
        row(Action.SET_CLOCK, "edge-1", "clock_skew", amount=-30),
        row(Action.SLOW, "edge-1", "host_overloaded", amount=0.02),
        row(Action.FILL_DISK, "dublin", "resource_shortage"),
        row(Action.SPLIT_BRAIN, "dublin", "several_leaders"),
    ],
)
def test_a_problem_names_the_fault(new_cluster, fault, rule, size):
    from tests.simulation.faults import injected
    from tests.simulation.simulation import configure

    cluster = new_cluster(**size)
    if fault.action is Action.SPLIT_BRAIN:
        configure(cluster, [Feature.LEADER])
    cluster.start()
    cluster.wait_ready()
    topology = cluster.topology
    witnesses = [node for node in topology.nodes if node not in topology.expand(*fault.hosts)]
    with injected(cluster, fault):
        for node in witnesses[:2]:
            cluster.until(lambda node=node: shown(cluster, rule, node), DETECTION_S, poll_s=1.0)
            diagnosis = diagnose(cluster, fault, DETECTION_S, on=node)
            assert rule in [problem.rule for problem in naming_problems(topology, diagnosis)]
            cluster.trace.diagnoses.append(diagnosis)
    for invariant in INVARIANTS:
        assert list(invariant(Scenario(1, topology), cluster.trace)) == []


def send_requests(cluster, until):
    """Send requests to dublin until a condition is true, and return its value."""

    def send():
        for _ in range(4):
            cluster.get("dublin")
        return until()

    return cluster.until(send, within_s=90, poll_s=1.0)


def test_the_command_for_a_failing_server_drains_it_from_an_edge(new_cluster):
    cluster = new_cluster()
    configure(cluster, spillover="off")  # or its only client would be moved
    cluster.start()
    cluster.wait_ready()
    cluster.servers["dublin-web-1"].status = 500
    problem = send_requests(cluster, lambda: shown(cluster, "server_failing"))
    assert problem.command == "gslb drain dublin/web/dublin-web-1"
    run(cluster, problem)
    cluster.wait(2)
    assert {cluster.get("dublin").body for _ in range(10)} == {b"dublin-web-2"}


@pytest.mark.long
def test_the_errors_of_an_outage_do_not_page_after_its_end(new_cluster):
    """They are a symptom while the regions are down, and are counted for another minute."""
    cluster = started(new_cluster, servers_per_region=1)
    cluster.kill(*cluster.servers)
    send_requests(cluster, lambda: ("error_rate", "dublin/web") in cluster.alerts())
    for _ in range(20):
        cluster.get("dublin")
    cluster.start()
    send_requests(cluster, lambda: "recovered" in {one.state for one in cluster.status().problems})
    send_requests(cluster, lambda: not shown(cluster, "error_rate"))
    assert not cluster.notified("error_rate")


def test_all_nodes_name_a_bad_deploy_and_the_command_that_moves_its_clients(new_cluster):
    cluster = started(new_cluster)
    for server in cluster.topology.servers_of("dublin"):
        cluster.servers[server].status = 500
    send_requests(cluster, lambda: shown(cluster, "error_rate", on="virginia"))
    for node in ("dublin", "virginia", "edge-1"):
        problem = shown(cluster, "error_rate", node)
        assert (problem.component, problem.command) == ("dublin/web", "gslb drain dublin")
    run(cluster, problem)
    assert cluster.resolve() == ["virginia"]


def test_the_command_for_a_dead_server_that_is_forced_up_ends_the_override(new_cluster):
    cluster = started(new_cluster)
    cluster.output("override", "force", "up", "dublin/web/dublin-web-1", "--reason", "test")
    cluster.kill("dublin-web-1")
    run(cluster, cluster.until(lambda: shown(cluster, "override_stale"), within_s=15))
    cluster.until(lambda: cluster.problems() == {("servers_down", "dublin/web")}, within_s=5)


def test_a_drained_region_whose_nodes_are_stopped_is_not_forced_up(new_cluster):
    cluster = started(new_cluster)
    cluster.output("drain", "dublin", "--reason", "maintenance")
    cluster.stop("dublin")
    cluster.wait(5)
    for node in ("edge-1", "virginia"):
        screen = cluster.gslb("status", on=node).output
        assert "forced up" not in screen
        assert "undrain" not in screen
    assert cluster.problems() == {("node_missing", "dublin")}


def test_a_node_that_is_cut_off_from_its_servers_is_named(new_cluster):
    cluster = started(new_cluster, **TWO_NODES)
    servers = cluster.topology.servers_of("dublin")

    def names_both_servers():
        problem = shown(cluster, "servers_down")
        return problem and all(server in problem.text for server in servers) and problem.text

    with cluster.partition("dublin-b", *servers):
        assert cluster.until(names_both_servers, within_s=15, poll_s=1.0) == (
            "dublin/b can't reach servers of web; dublin/a can: "
            "dublin-web-1 and dublin-web-2: no answer within 1 s"
        )
        with cluster.partition("dublin-a", *servers):
            cluster.wait(8)
            assert "2 of 2 servers of web in dublin are down" in shown(cluster, "region_down").text


def test_no_advice_undoes_a_change_that_has_reached_only_one_node(new_cluster):
    cluster = new_cluster()
    cluster.file("gslb.yaml").update("", reload={"canary": "1s"})
    cluster.start()
    cluster.wait_ready()
    cluster.file("gslb.yaml").update("probe", rise=5)
    cluster.deploy("edge-1")
    cluster.output("reload")
    problem = cluster.until(lambda: shown(cluster, "node_differs"), within_s=20, poll_s=1.0)
    assert not problem.command
    assert problem.text == (
        "the gslb.yaml of edge-1 differs from that of 2 other nodes: "
        "give all nodes the intended one, and reload them"
    )


def test_an_overloaded_edge_has_one_problem_and_still_detects_a_dead_region(new_cluster):
    cluster = started(new_cluster)
    cluster.nodes["edge-1"].host.callback_s = 0.02
    cluster.wait(25)
    for node in ("edge-1", "dublin"):
        assert cluster.problems(node) == {("host_overloaded", "edge-1")}
    assert not cluster.logged("edge-1", "is down")
    assert {alert.rule for alert in cluster.trace.notifications} <= {"host_overloaded"}
    cluster.freeze("dublin")
    limit_s = 45 + 2 * ACCEPTED_TIMEOUT_S  # a late process doubles its timeouts: see TimeLimit
    cluster.until(lambda: cluster.logged("edge-1", "region dublin is down"), limit_s)


def test_an_overloaded_region_node_blames_neither_its_servers_nor_other_nodes(new_cluster):
    cluster = started(new_cluster)
    cluster.nodes["dublin-a"].host.callback_s = 0.02
    cluster.wait(40)
    [problem] = cluster.status().problems
    assert problem.key == ("host_overloaded", "dublin/a")
    assert "the host of dublin/a is overloaded" in problem.text
    assert not cluster.logged("dublin-a", "server web/")
    assert {alert.rule for alert in cluster.trace.notifications} <= {"host_overloaded"}


def test_a_rollback_and_a_refused_reload_are_explained_in_full(new_cluster):
    cluster = started(new_cluster)
    cluster.file("dublin.yaml").update("", addresses=["192.0.2.1"])
    cluster.deploy("edge-1")
    assert cluster.gslb("reload").exit_code == 2
    refusal = cluster.until(lambda: shown(cluster, "config_refused"), within_s=2).text
    assert "this needs a confirmation" in refusal

    cluster.output("reload", "--accept", "new-addresses,region-down", "--skip-canary")
    cluster.output("rollback", "--yes")
    cluster.wait(1)
    rollback = shown(cluster, "config_refused").text
    assert "has rolled back this node" in rollback
    assert "gslb reload --accept" in refusal
