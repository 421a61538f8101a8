"""One node, whatever it reports, can't stop, crowd out or inflate what the others report."""

import itertools
import time

import pytest

from gslb.control.problems.reports import ROWS_MAX


def start(new_cluster, rules=None, **size):
    """Return a cluster with `node_keys`, and an attacker who has the key of dublin."""
    from tests.simulation.compromised_host import CompromisedHost, use_node_keys

    cluster = new_cluster(**size)
    use_node_keys(cluster)
    cluster.file("gslb.yaml").update("alerts", rules=rules or {})
    cluster.start()
    cluster.wait_ready()
    return cluster, CompromisedHost(cluster, "dublin")


def problem(rule, component, since_unix_s=0.0):
    return [rule, component, "page", since_unix_s, "forged", ""]


@pytest.mark.slow
def test_invented_problems_leave_room_for_a_real_one(new_cluster):
    cluster, host = start(new_cluster, {"servers_down": {"for": "1s"}})
    cluster.wait(4)  # a node that has just started sends nothing
    numbers = itertools.count()
    for _ in range(4):  # the alerts of the earlier problems are still ending
        for node in range(8):
            rows = [problem("config_refused", f"task-{next(numbers)}") for _ in range(ROWS_MAX)]
            host.payloads[f"dublin/x{node}"] = {"problems": rows}
        cluster.wait(2)
    cluster.kill("virginia-web-1", "virginia-web-2")
    cluster.until(lambda: ("firing", "virginia") in cluster.notified("region_down"), within_s=10)
    first_problems = cluster.status().problems[:5]
    assert ("region_down", "virginia") in [one.key for one in first_problems]
    assert 0 < len(set(cluster.notified("config_refused"))) <= 50


def test_a_region_cannot_report_problems_of_others(new_cluster):
    cluster, host = start(new_cluster)
    claims = [
        ("region_down", "dublin"),
        ("no_leader", "www.example.com"),
        ("node_unreachable", "edge-1"),
        ("error_rate", "virginia/web"),
        ("error_rate", "dublin/x@virginia"),
        ("error_rate", "dublin/web"),
    ]
    host.payloads["dublin/x"] = {"problems": [problem(*claim) for claim in claims]}
    assert cluster.until(cluster.problems, within_s=5) == {("error_rate", "dublin/web")}


def test_a_real_problem_is_no_symptom_of_a_forged_one(new_cluster):
    rules = {"capacity_short": {"for": "1s", "below": "90%"}}
    cluster, host = start(new_cluster, rules)
    host.payloads["dublin/virginia"] = {
        "problems": [problem("servers_down", "dublin/virginia"), problem("servers_down", "cluster")]
    }
    cluster.until(cluster.problems, within_s=5)
    cluster.kill("virginia")
    cluster.until(lambda: ("capacity_short", "cluster") in cluster.problems(), within_s=10)
    cluster.until(lambda: cluster.notified("capacity_short") == [("firing", "cluster")], 5)


@pytest.mark.slow
def test_a_forged_start_does_not_keep_a_real_problem_pending(new_cluster):
    cluster, host = start(new_cluster, {"capacity_short": {"for": "5s", "below": "90%"}})
    cluster.kill("virginia")
    for second in range(10):
        forged = problem("capacity_short", "cluster", time.time() - 1000 + 10 * second)
        host.payloads["dublin/x"] = {"problems": [forged]}
        cluster.wait(1)
    assert cluster.notified("capacity_short") == [("firing", "cluster")]


@pytest.mark.slow
def test_a_region_cannot_suppress_the_alert_about_the_last_edge(new_cluster):
    from gslb.control.alerts.rules import Alerts

    cluster, host = start(new_cluster, {"node_unreachable": {"for": "1s"}})
    key = f"hook {Alerts('simulated').fingerprint('node_unreachable', 'edge-1')}"
    for node in range(5):
        host.payloads[f"dublin/x{node}"] = {"notifications": [[key, "page", time.time()]]}
    cluster.kill("edge-1")
    cluster.until(lambda: ("firing", "edge-1") in cluster.notified("node_unreachable"), 25)


@pytest.mark.slow
def test_invented_nodes_that_crash_cause_few_problems(new_cluster):
    cluster, host = start(new_cluster)
    host.payloads = {f"dublin/x{node}": {} for node in range(12)}
    cluster.wait(3)
    host.payloads = {}
    cluster.wait(20)
    assert len(cluster.problems()) == 10


@pytest.mark.slow
def test_invented_nodes_do_not_outvote_the_others_on_the_configuration(new_cluster):
    cluster, host = start(new_cluster)
    for node in range(5):
        host.payloads[f"dublin/x{node}"] = {"summary": {"cluster_key": "forged"}}
    cluster.file("gslb.yaml").update("", reload={"canary": "1s"})
    cluster.deploy()
    assert cluster.gslb("reload", "--accept", "--skip-canary").exit_code == 0
    cluster.until(lambda: ("node_differs", "cluster_key") in cluster.problems(), 20, poll_s=1)
    [text] = [one.text for one in cluster.status().problems if one.component == "cluster_key"]
    assert "dublin/x0" in text and "edge-1" not in text, text


def test_the_vote_of_a_region_drains_no_other_region(new_cluster):
    cluster, host = start(new_cluster)
    cluster.kill("dublin")  # its honest view would outrank the forged one
    host.payloads["dublin/x"] = {"regions": {"virginia": "draining"}}
    cluster.wait(6)
    assert {region.name: region.state for region in cluster.status().regions}["virginia"] == "up"


def test_the_reports_of_a_second_attack_are_no_replays_of_the_first(new_cluster):
    from tests.simulation.compromised_host import CompromisedHost

    cluster, first = start(new_cluster)
    first.payloads["dublin/x"] = {}
    cluster.wait(8)
    first.payloads = {}
    second = CompromisedHost(cluster, "dublin")
    second.payloads["dublin/x"] = {"problems": [problem("error_rate", "dublin/web")]}
    assert cluster.until(cluster.problems, within_s=5) == {("error_rate", "dublin/web")}
