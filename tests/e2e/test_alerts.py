"""A lost region is told once, and once that it is back; silences hold what they should; a restart repeats nothing."""

import os
import signal
import time

import pytest

from gslb.admin import client
from gslb.tools.demo.clients import get
from tests.support.alert_services import Alertmanager
from tests.support.certificates import Authority
from tests.support.redis_server import RedisServer
from tests.support.sample_edits import serve_https
from tests.support.sandbox import running, until
from tests.support.small_sandbox import SmallSandbox, wait_for_nodes
from tests.support.webhook import Hook

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


@pytest.fixture(scope="module")
def manager(tmp_path_factory):
    with Alertmanager(tmp_path_factory.mktemp("alertmanager")) as manager:
        yield manager


@pytest.fixture(scope="module")
def cluster(tmp_path_factory, manager):
    hook, box = Hook(), SmallSandbox(tmp_path_factory.mktemp("alerts"))
    box.constants["control.alerts.rules.STARTUP_GRACE_S"] = 5
    receivers = {
        "ops": {"webhook": f"http://127.0.0.1:{hook.server_port}/"},
        "prometheus": {"alertmanager": [manager.url]},
    }
    rules = {"region_down": {"keep": "1s"}, "capacity_short": {"for": "2s", "keep": "1s"}}
    box.file("gslb.yaml").add("alerts", {"receivers": receivers, "rules": rules})
    with running(box.cluster()) as members:
        box.wait_ready()
        yield box, members, hook
    hook.shutdown()
    hook.server_close()


def firing(box):
    return {one["rule"] for one in box.status()["alerts"] if one["state"] == "firing"}


@pytest.mark.needs("prometheus-alertmanager")
def test_a_lost_region_is_told_once_and_once_that_it_is_back(cluster, manager):
    box, members, hook = cluster
    before = len(hook.of("region_down"))
    members.kill("eu-west-backends")
    until(lambda: hook.of("region_down")[before:] == [("firing", "eu-west")], 10, "it is told")
    until(
        lambda: ("firing", "eu-west/web") in hook.of("servers_down"),
        10,
        "without a store, its own node sends, too",
    )
    lost = "region_down", "eu-west"
    until(lambda: lost in manager.alerts(), 10, "Alertmanager shows it")
    assert "region eu-west is down" in manager.alerts()[lost]["annotations"]["summary"]
    shown = box.gslb("alerts", "--node", box.admin)
    assert shown.returncode == 1
    assert "region eu-west is down" in " ".join(shown.stdout.split())
    assert "region_down" in box.gslb("status", "--node", box.admin).stdout
    assert box.metric('gslb_alert_firing{rule="region_down",subject="eu-west"}', "9470") == 1
    # Control dies and a new one goes on: nobody is told again.
    control = next(one["pid"] for one in box.status()["processes"] if one["role"] == "control")
    os.kill(control, signal.SIGKILL)
    until(lambda: box.status()["processes"][0]["pid"] not in {0, control}, 10, "another control")
    until(lambda: "region_down" in firing(box), 10, "it goes on")
    members.start("eu-west-backends")
    until(lambda: hook.of("region_down")[-1] == ("resolved", "eu-west"), 20, "that it is back")
    assert hook.of("region_down")[before:] == [("firing", "eu-west"), ("resolved", "eu-west")]
    until(lambda: lost not in manager.alerts(), 10, "Alertmanager knows it, too")
    until(
        lambda: "process_replaced" in firing(box), 5, "the control that died is worth a word, too"
    )


@pytest.mark.needs("prometheus-alertmanager")
def test_what_is_silenced_is_told_when_the_silence_ends_if_it_still_fires(cluster):
    box, members, hook = cluster
    before = len(hook.of("region_down"))
    done = box.gslb(
        "alerts", "silence", "region_*", "--for", "1h", "--reason", "a drill", "--node", box.admin
    )
    assert done.returncode == 0, done.stderr
    members.kill("us-east-backends")
    until(lambda: "region_down" in firing(box), 10, "it fires")
    assert "a drill" in box.gslb("alerts", "--node", box.admin).stdout
    assert len(hook.of("region_down")) == before
    ended = client.request_json(
        box.admin, "/silence", method="POST", body={"rule": "region_*", "for_s": 0}
    )
    assert ended == {"silenced_until_ms": 0, "rules": ["region_down", "region_held"]}
    until(lambda: hook.of("region_down")[before:] == [("firing", "us-east")], 5, "now it is told")
    client.request_json(
        box.admin,
        "/silence",
        method="POST",
        body={"for_s": 60, "reason": "x", "author": "y", "rule": "*"},
    )
    members.start("us-east-backends")
    until(lambda: "region_down" not in firing(box), 20, "it is back")
    until(
        lambda: not box.status()["alerts"] or "region_down" not in str(box.status()["alerts"]),
        10,
        "resolved",
    )
    assert len(hook.of("region_down")) == before + 1
    assert box.gslb("alerts", "unsilence", "--node", box.admin).returncode == 0
    until(
        lambda: hook.of("region_down")[-1] == ("resolved", "us-east"),
        5,
        "that, too, is told in the end",
    )


@pytest.mark.needs("prometheus-alertmanager")
def test_a_silence_of_a_rule_that_is_none_is_refused(cluster):
    box, _, _ = cluster
    done = box.gslb("alerts", "silence", "regoin_down", "--node", box.admin)
    assert done.returncode == 2
    assert "one of: region_down" in done.stdout


@pytest.mark.needs("redis-server")
def test_of_two_edges_one_tells_and_the_other_if_that_one_is_gone_and_a_silence_holds_on_both(
    tmp_path,
):
    hook, box = Hook(), SmallSandbox(tmp_path)
    # no node sends because the one before it is slow
    box.constants["control.alerts.deduplication.STEP_S"] = 60
    box.constants["control.alerts.deduplication.FRESH_S"] = 6
    box.constants["control.problems.component.START_S"] = (
        600  # no region is lost before it has been up
    )
    box.constants["control.sync.store_sync.REPORT_TTL_S"] = 7
    second = f"http://127.0.0.1:{box.add_edge('edge-2')['admin']}"
    receivers = {"ops": {"webhook": f"http://127.0.0.1:{hook.server_port}/"}}
    rules = {
        "region_down": {"keep": "1s"},
        "certificate_expiry": {"for": "4s"},
        "capacity_short": {"for": "1s"},
        "node_unreachable": {"for": "1s"},
    }
    box.file("gslb.yaml").add("alerts", {"receivers": receivers, "rules": rules})
    # every node sees the certificate of eu-west: it ends soon
    authority = Authority(tmp_path / "keys")
    serve_https(box, "eu-west", authority.issue("127.0.0.1", days=5))
    box.file("gslb.yaml").add("probe/ca", authority.file)

    def alerts(node):
        return get(f"{node}/v1/alerts").json()

    def states(node):
        return [one["state"] for one in get(f"{node}/v1/status").json()["regions"].values()]

    edges = "edge-1", "edge-2"
    with RedisServer() as redis, running(box.cluster(redis.url, edges=edges), *edges) as members:
        wait_for_nodes(2, box.admin, second)
        members.start()
        until(lambda: all(states(node) == ["up"] * 2 for node in (box.admin, second)), 20, "up")
        until(lambda: hook.of("certificate_expiry"), 20, "the certificate is told")
        members.kill("eu-west-backends")
        until(
            lambda: all("region_down" in str(alerts(node)) for node in (box.admin, second)),
            15,
            "both see it",
        )
        until(lambda: hook.of("region_down") == [("firing", "eu-west")], 10, "it is told")
        sent = [one for said in hook.told for one in said["alerts"] if one["rule"] == "region_down"]
        identity = sent[-1]["fingerprint"]
        until(
            lambda: identity in redis.ask("get", "gslb:example:view:edge-1"),
            10,
            "edge-1 says that it has sent it",
        )
        reported = time.monotonic()

        def heard():
            evidence = get(f"{second}/v1/status").json()["regions"]["us-east"]["evidence"][
                "view of edge-1"
            ]
            return evidence["age_s"] < time.monotonic() - reported

        until(heard, 15, "edge-2 has read that")
        # That of the whole cluster may have been short, while the edges ran alone.
        assert ("firing", "eu-west") not in hook.of("capacity_short"), "the lost region explains it"
        members.kill("edge-1")
        members.start("eu-west-backends")
        until(
            lambda: hook.of("region_down")[-1] == ("resolved", "eu-west"),
            30,
            "the edge that is left tells the end",
        )
        assert hook.of("region_down") == [("firing", "eu-west"), ("resolved", "eu-west")]
        tellers = [said["node"] for said in hook.told if "region_down" in str(said["alerts"])]
        assert (tellers[0], tellers[-1]) == ("edge-1", "edge-2")
        assert [status for status, _ in hook.of("certificate_expiry")] == ["firing"], (
            "one of four nodes sends it"
        )
        for node in (second, f"http://127.0.0.1:{box.ports['9472']}"):
            assert "certificate_expiry" in str(alerts(node))
        client.request_json(
            second,
            "/silence",
            method="POST",
            body={"rule": "latency", "for_s": 60, "reason": "x", "author": "y"},
        )
        until(
            lambda: hook.of("node_unreachable") == [("firing", "edge-1")],
            40,
            "one of the others reports the killed edge",
        )
        [lost] = [
            one for said in hook.told for one in said["alerts"] if one["rule"] == "node_unreachable"
        ]
        assert lost["level"] == "page", "the next fault ends DNS"
        members.start("edge-1")
        until(
            lambda: [one["rule"] for one in alerts(box.admin)["silences"]] == ["latency"],
            15,
            "it spreads",
        )
        assert box.gslb("alerts", "unsilence", "latency", "--node", box.admin).returncode == 0
        until(lambda: alerts(second)["silences"] == [], 5, "its end, too")
    hook.shutdown()
    hook.server_close()
