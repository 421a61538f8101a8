"""A node that differs from the others, or stays outside the cluster, is named with the reason."""

import time

import pytest

from data.geoip.mmdb import ABSENT, MmdbHeader, serialize
from gslb import __version__
from gslb.admin import client
from gslb.control.cluster.nodes.component import GEO_GRACE_S, NodeMonitor
from gslb.control.dns.claims import publisher
from gslb.control.rollout.component import Rollout
from tests.simulation.bundles import apply, apply_command, with_bundles
from tests.simulation.cluster import address
from tests.simulation.config_edits import remove_redis
from tests.simulation.helpers import skip_time, start
from tests.simulation.programs import TOKEN
from tests.simulation.trace import APPS, IN_BOTH
from tests.simulation.watchers import add_watcher, claim

DAY_S = 86_400
COMPARISON_S = 6  # nodes compare their reports every five seconds


def start_with_cookie_key(new_cluster, canary):
    """Nodes may differ for twice the time of `canary`."""
    cluster = new_cluster(servers_per_region=1)
    cluster.file("cookie.key").path.write_text("a" * 32)
    file = cluster.file("gslb.yaml")
    file.add("secrets", {"cookie": {"file": "cookie.key"}})
    file.add("reload", {"canary": canary})
    file.update("alerts", rules={"node_differs": {"for": "0s", "keep": "1s"}})
    cluster.start()
    cluster.wait_ready()
    return cluster


def node_problems(cluster):
    return [cluster.api("/status", on=node)["node_problems"] for node in cluster.nodes]


def test_a_node_with_another_cookie_key_is_named_until_it_has_the_right_one(new_cluster):
    cluster = start_with_cookie_key(new_cluster, canary="0s")

    def reload_dublin_with(key):
        cluster.file("cookie.key").path.write_text(key)
        cluster.deploy("dublin")
        cluster.output("reload", on="dublin")

    def notifications():
        return [alert for alert in cluster.trace.notifications if alert.subject == "cookie"]

    reload_dublin_with("b" * 32)
    [alert] = cluster.until(notifications, within_s=15)
    text = "the cookie key of dublin/a differs from that of 2 other nodes"
    assert text in alert.text
    assert text in " ".join(cluster.gslb("status").stdout.split())

    reload_dublin_with("a" * 32)
    cluster.until(lambda: len(notifications()) > 1, within_s=15)
    assert [alert.status for alert in notifications()] == ["firing", "resolved"]
    cluster.until(lambda: node_problems(cluster) == [[], [], []], within_s=COMPARISON_S, poll_s=1)


def test_a_node_whose_reports_are_not_understood_is_named_with_both_versions(
    new_cluster, monkeypatch
):
    cluster = with_bundles(new_cluster)
    start(cluster)
    apply(cluster)
    assert cluster.problems() == set()

    def change_report(component, values):
        original = component.report

        def report(self):
            return original(self) | (values if self._context.role == "region" else {})

        monkeypatch.setattr(component, "report", report)

    change_report(NodeMonitor, {"summary": {"version": "0.1.0"}})
    change_report(Rollout, {"configuration": {"version": ["a later format"]}})
    cluster.wait(3)
    text = (
        f"edge-1 (gslb {__version__}) can't read all that dublin/a (gslb 0.1.0) reports: "
        "configuration; install the same version on both"
    )
    [problem] = cluster.status().problems
    assert (problem.rule, problem.component) == ("node_differs", "dublin/a reports")
    assert text in problem.text
    cluster.file("gslb.yaml").update("zones/example.com", ttl="2h")
    output = cluster.output(*apply_command(cluster), exit_code=1)
    assert f"dublin/a: failed: {text}" in output

    monkeypatch.undo()
    cluster.until(lambda: cluster.problems() == set(), within_s=COMPARISON_S)


def test_a_kubernetes_watcher_that_is_not_understood_is_named_too(new_cluster, monkeypatch):
    cluster = new_cluster(servers_per_region=1)
    service = {"regions": ["dublin"], "from": "kubernetes", "namespaces": ["*"]}
    cluster.file("gslb.yaml").update("services", **{APPS: service})
    add_watcher(cluster, "dublin", claim(IN_BOTH))
    start(cluster)
    assert cluster.problems() == set()

    monkeypatch.setattr(publisher, "__version__", "9.0.0")
    monkeypatch.setattr(publisher, "json_fields", lambda _: ["a later format"])
    cluster.wait(3)
    [problem] = (one for one in cluster.status().problems if one.rule == "node_differs")
    assert "can't read all that dublin/watcher-1 (gslb 9.0.0) reports" in problem.text


def test_nodes_do_not_differ_during_a_rolling_reload(new_cluster):
    cluster = start_with_cookie_key(new_cluster, canary="1h")
    file = cluster.file("gslb.yaml")
    file.update("zones/example.com", ttl="2h")
    cluster.deploy()
    cluster.output("reload", on="edge-1")
    cluster.wait(COMPARISON_S)
    assert node_problems(cluster) == [[], [], []]

    file.set("reload/canary", "0s")
    cluster.deploy()
    for node in cluster.nodes:
        cluster.output("reload", on=node)
    cluster.wait(COMPARISON_S)
    assert node_problems(cluster) == [[], [], []]


def test_after_redis_was_added_the_edge_that_still_runs_without_it_is_named(new_cluster):
    cluster = new_cluster(edge_count=2)
    file = cluster.file("gslb.yaml")
    redis_urls = file.get("state/redis")
    remove_redis(cluster)
    file.update("edges/edge-2", admin={"listen": f"{address('edge-2')}:9470"})
    first_url = "http://127.0.0.1:9470"
    second_url = f"http://{address('edge-2')}:9470"
    cluster.start("redis", "edge-1", "edge-2")
    cluster.wait(1)

    def restart(edge):
        cluster.stop(edge)
        cluster.start(edge)

    def missing_edge():
        return [
            problem
            for problem in cluster.status().problems
            if (problem.rule, problem.component) == ("node_missing", "edge-2")
        ]

    file.set("state/redis", redis_urls)
    cluster.deploy()
    output = cluster.output("reload", "--node", first_url)
    assert "edge-1: done: stop and start it to change state.redis\n" in output

    restart("edge-1")
    [problem] = cluster.until(missing_edge, within_s=15, poll_s=1)
    assert problem.text == (
        "no reports from edge-2 have reached edge-1: "
        "it isn't running, or doesn't use the same Redis"
    )
    assert problem.command == "gslb history --subject edge-2"

    cluster.output("reload", on="edge-2")
    cluster.nodes["edge-1"].environment["GSLB_ADMIN_TOKEN"] = TOKEN
    status = cluster.gslb("status", "--node", second_url)
    assert "edge-2: needs a restart: state.redis" in status.stdout
    reason = client.request_json(second_url, "/cluster", token=TOKEN)["isolation_reason"]
    assert reason == "the configured Redis is used only after a restart"
    restart("edge-2")
    cluster.until(lambda: not missing_edge(), within_s=3, poll_s=1)


@pytest.mark.long
def test_an_edge_with_a_wrong_cluster_key_is_not_called_stopped(new_cluster):
    cluster = new_cluster(edge_count=2, servers_per_region=1)
    cluster.file("cluster.key").path.write_text("a" * 32)
    cluster.file("gslb.yaml").add("secrets", {"cluster": {"file": "cluster.key"}})
    cluster.start()
    cluster.wait_ready()
    cluster.wait(2)

    cluster.stop("edge-2")
    cluster.file("cluster.key").path.write_text("b" * 32)
    cluster.deploy("edge-2")
    cluster.start("edge-2")
    cluster.wait(20)
    status = cluster.status()
    assert [(row.node, row.state) for row in status.missing] == [("edge-2", "rejected")]
    for edge in ("edge-1", "edge-2"):
        assert cluster.problems(edge) == {("invalid_signature", "edge-2")}


def start_with_cluster_key(new_cluster, **size):
    cluster = new_cluster(store_count=2, servers_per_region=1, **size)
    cluster.file("cluster.key").path.write_text("a" * 32)
    cluster.file("gslb.yaml").add("secrets", {"cluster": {"file": "cluster.key"}})
    cluster.start()
    cluster.wait(3)
    return cluster


def reload_with_cluster_key(cluster, node, key):
    cluster.file("cluster.key").path.write_text(key)
    cluster.deploy(node)
    cluster.output("reload", on=node)


@pytest.mark.long
def test_a_node_that_still_has_the_old_cluster_key_is_not_called_unreachable(new_cluster):
    """After a compromise, the hosts get a new key one by one, and don't keep the old one."""
    cluster = start_with_cluster_key(new_cluster)
    reload_with_cluster_key(cluster, "edge-1", "b" * 32)
    for _ in range(80):
        cluster.wait(0.5)
        for node in cluster.nodes:
            assert {rule for rule, _ in cluster.problems(node)} <= {"invalid_signature"}
    assert cluster.notified("invalid_signature")

    cluster.kill("edge-1")
    cluster.until(lambda: cluster.notified("node_unreachable"), within_s=60, poll_s=1)


@pytest.mark.long
def test_forged_heartbeats_in_one_redis_do_not_hide_a_crash(new_cluster):
    cluster = start_with_cluster_key(new_cluster, edge_count=2)
    redis = cluster.programs["redis"].client()
    reload_with_cluster_key(cluster, "edge-2", "b" * 32)
    cluster.wait(3)
    forgery = redis.hget("gslb:simulated:heartbeats", "edge-2")
    cluster.kill("edge-2")
    for _ in range(40):
        redis.publish("gslb:simulated:node", b"edge-2 " + forgery)
        cluster.wait(1)
    assert cluster.problems() >= {("invalid_signature", "edge-2"), ("node_unreachable", "edge-2")}


@pytest.mark.long
def test_nobody_is_accused_after_a_wrong_cluster_key_is_repaired(new_cluster):
    cluster = start_with_cluster_key(new_cluster, edge_count=2)
    reload_with_cluster_key(cluster, "edge-2", "b" * 32)
    cluster.until(lambda: cluster.notified("invalid_signature"), within_s=30, poll_s=1)

    reload_with_cluster_key(cluster, "edge-2", "a" * 32)
    cluster.wait(4)
    assert not cluster.problems()
    cluster.wait(10)
    assert {alert.subject for alert in cluster.trace.notifications} == {"edge-2"}


def test_a_geoip_database_that_is_over_a_year_old_is_a_ticket(new_cluster):
    cluster = new_cluster(servers_per_region=1)
    header = MmdbHeader("City", "a test", int(time.time()) - 364 * DAY_S)
    database = serialize((0, ABSENT), [{"country": {"iso_code": "DE"}}], header, 4)
    cluster.file("geo.mmdb").path.write_bytes(database.content)
    cluster.file("gslb.yaml").add("geo", {"database": "geo.mmdb"})
    cluster.start()
    cluster.wait_ready()

    def old_databases(after_s):
        skip_time(cluster, after_s)
        cluster.wait(3)
        return [one for one in cluster.status().problems if one.rule == "geo_database_old"]

    assert old_databases(DAY_S / 2) == []
    [problem] = old_databases(DAY_S)
    assert problem.level == "ticket"
    assert "`geo.database` to a newer file" in " ".join(cluster.gslb("status").stdout.split())

    # This is also why tests with real clocks still pass when the bundled database is old.
    cluster.stop("edge-1")
    cluster.start("edge-1")
    cluster.wait_ready()
    assert old_databases(GEO_GRACE_S - 60) == []
    assert old_databases(60)
