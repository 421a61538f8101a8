"""Any node can show who drained a region, which clients moved, and how many requests there were."""

import json
import re
import time

import pytest

from gslb.control.cluster.members import DISCOVERY_S
from gslb.tools.demo.clients import query_dns
from tests.simulation.cluster import address, admin_url
from tests.simulation.config_edits import set_steering, use_geo_database
from tests.simulation.network import DNS_PORT, network
from tests.simulation.trace import NEAREST

DRAIN = "drain", "dublin", "--reason", "new disks"


def test_an_override_and_the_new_state_of_its_region_are_events(new_cluster, monkeypatch):
    cluster = new_cluster()
    cluster.start()
    cluster.wait(DISCOVERY_S)  # until then, a node distrusts its clock and stores no events
    drained_at = time.time()
    monkeypatch.setenv("SUDO_USER", "ada")
    cluster.output(*DRAIN)
    cluster.wait(2)  # a distant node writes its events, and the edge polls once a second
    events = {
        (event["kind"], event["subject"], event["state"]): event
        for event in cluster.api("/events")["events"]
    }
    assert ("region", "dublin", "draining") in events
    override = events["override", "dublin", "drain"]
    assert "ada" in override["author"]
    assert override["details"]["reason"] == "new disks"
    assert override["at"] == pytest.approx(drained_at, abs=1)
    cluster.output("undrain", "dublin")


def test_a_drain_is_remembered_after_its_edge_has_died_and_redis_has_lost_it(
    new_cluster, monkeypatch
):
    cluster = new_cluster(edge_count=2, servers_per_region=1)
    network.hosts["edge-2"].clock_error_s = 3600
    cluster.start()
    cluster.wait(DISCOVERY_S)
    assert ("clock_skew", "edge-2") in cluster.problems("edge-2")
    monkeypatch.setenv("SUDO_USER", "ada")
    cluster.output(*DRAIN, on="edge-2")
    cluster.wait(2)
    cluster.kill("edge-2", "redis")
    cluster.start("redis")

    for node in ("edge-1", "virginia"):
        history = cluster.output("history", "--from", "10m", "--subject", "dublin", on=node)
        line = r"^\d\d:\d\d:\d\d  edge-2 +override: drain dublin by \w+ for ada: new disks$"
        assert re.search(line, history, re.MULTILINE), history
        document = json.loads(cluster.output("history", "--json", "--subject", "dublin", on=node))
        [override] = document["overrides"]
        assert (override["action"], override["reason"]) == ("drain", "new disks")
        assert override["to_unix_s"] is None
        for event in document["events"]:
            assert event["at"] == pytest.approx(time.time(), abs=30), "the wrong clock is corrected"

    def status_screen():
        return " ".join(cluster.gslb("status").stdout.split())

    cluster.until(lambda: "missing: edge-2 (" in status_screen(), within_s=20, poll_s=2)
    assert re.search(
        r'drain dublin by "\w+ for ada": "new disks", since .*, without expiry; ', status_screen()
    )
    cluster.output("undrain", "dublin", on="virginia")
    cluster.wait(2)
    assert "override removed: dublin" in cluster.output("history"), "the new Redis carries it"


def test_the_history_shows_where_the_clients_of_a_drained_region_went(
    new_cluster, tmp_path, monkeypatch
):
    cluster = new_cluster(servers_per_region=1)
    use_geo_database(cluster, tmp_path / "geo.mmdb", {"0.0.0.0/0": "US", "141.0.0.0/8": "DE"})
    cluster.start()
    cluster.wait_ready()
    preview = {"method": "POST", "body": {"target": "dublin", "action": "drain"}, "dry_run": "yes"}
    assert cluster.api("/overrides", **preview)["measured"] is False
    for number in range(40):
        answer, _, _ = query_dns(
            (address("edge-1"), DNS_PORT), NEAREST, "A", f"141.{number}.0.0/24"
        )
        assert answer == [address("dublin-a")]
    cluster.until(lambda: cluster.api("/clients")["measured"], within_s=16, poll_s=1)
    assert cluster.api("/overrides", **preview)["measured"]
    monkeypatch.setenv("SUDO_USER", "ada")
    cluster.output(*DRAIN)
    moved = "clients of dublin moved to virginia"
    cluster.until(lambda: moved in cluster.output("history"), within_s=10, poll_s=1)


def test_failed_requests_stay_in_the_history_after_a_restart_of_the_edge(new_cluster):
    cluster = new_cluster(servers_per_region=1)
    cluster.start()
    cluster.wait_ready()
    cluster.servers["dublin-web-1"].status = 500
    for _ in range(20):
        cluster.get("dublin")
    cluster.until(
        lambda: "errors seen by clients" in cluster.output("history"), within_s=20, poll_s=2
    )
    cluster.stop("edge-1", "dublin")
    cluster.start("edge-1")
    cluster.wait(1)
    assert re.match(r".* in dublin: \d+ % errors seen by clients", cluster.output("history"))
    assert any(cluster.api("/timeline")["regions"]["dublin"])


def test_events_during_an_outage_of_redis_reach_the_edge_afterwards(new_cluster):
    cluster = new_cluster()
    cluster.start()
    cluster.wait_ready()
    cluster.kill("redis", "dublin-web-1")
    cluster.wait(20)
    cluster.start("redis")
    cluster.wait(10)
    events = cluster.api("/events", subject="dublin-web-1")["events"]
    assert [event["state"] for event in events].count("down") == 1


def test_a_problem_ends_in_the_history_before_its_alert_is_resolved(new_cluster):
    cluster = new_cluster()

    def reload_with(policy):
        set_steering(cluster, policy)
        cluster.deploy()
        return cluster.gslb("reload", "--node", admin_url(cluster.nodes["edge-1"])).exit_code

    def ends_of_the_problem():
        problems = json.loads(cluster.gslb("history", "--json").stdout)["problems"]
        return [problem["to_unix_s"] for problem in problems if problem["rule"] == "config_refused"]

    cluster.start("edge-1")
    cluster.wait(1)
    assert reload_with("nearst") == 2
    cluster.until(lambda: ends_of_the_problem() == [None], within_s=12, poll_s=1)
    assert reload_with("nearest") == 0
    cluster.until(lambda: ends_of_the_problem() not in ([None], []), within_s=10, poll_s=1)
    assert cluster.alerts()["config_refused", "configuration"] == "ending"


@pytest.mark.long
def test_the_loss_and_the_return_of_a_region_are_told_once(new_cluster, tmp_path):
    cluster = new_cluster(edge_count=2, servers_per_region=1)
    use_geo_database(cluster, tmp_path / "geo.mmdb", {"0.0.0.0/0": "US", "141.0.0.0/8": "DE"})
    cluster.start()
    cluster.wait_ready()
    for number in range(40):
        query_dns((address("edge-1"), DNS_PORT), NEAREST, "A", f"141.{number}.0.0/24")
    cluster.wait(30)
    killed_at = f"{time.time():.0f}"
    cluster.kill("dublin")
    cluster.wait(40)
    cluster.start("dublin")
    cluster.wait(80)

    history = cluster.api("/history", grouped="yes", **{"from": killed_at})
    [incident] = history["incidents"]
    assert (incident["level"], incident["text"]) == ("page", "region dublin is down")
    expected = [
        r"page: region dublin is down: .*Connection refused",
        r"clients of dublin moved to virginia",
        r"alert firing",
        r"region dublin is up",
        r"clients returned to dublin in \d+ steps within \d+ s",
        r"alert resolved",
    ]
    for pattern, step in zip(expected, incident["steps"], strict=True):
        assert re.search(pattern, step["text"])
    assert history["events"] == []

    # Neither newer events nor a range that begins later take its story away.
    phases = [line["phase"] for line in incident["summary"]]
    assert phases == ["cause", "detection", "move", "impact", "impact", "end", "end"]
    assert "requests that never reached dublin" in incident["summary"][3]["text"]
    crowded = cluster.api("/events", grouped="yes", limit="1", **{"from": killed_at})
    assert (crowded["has_more"], crowded["incidents"]) == (True, [incident])
    late = cluster.api("/events", grouped="yes", **{"from": str(int(killed_at) + 30)})
    assert late["incidents"][0]["summary"] == incident["summary"]
    assert re.search(r"move +[\d:]+ +clients of dublin moved", cluster.output("history"))
