"""A webhook and a real Alertmanager get a lost region once, also if control is replaced."""

import os
import signal

import pytest

from gslb.balancer.primary_wait import RESTART_TIMEOUT_S
from tests.support.clusters.sandbox import running, until
from tests.support.clusters.small_sandbox import SmallSandbox
from tests.support.services.alert_services import Alertmanager
from tests.support.services.webhook import Webhook

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


@pytest.fixture(scope="module")
def manager(tmp_path_factory):
    with Alertmanager(tmp_path_factory.mktemp("alertmanager")) as manager:
        yield manager


@pytest.fixture(scope="module")
def cluster(tmp_path_factory, manager):
    hook, box = Webhook(status=204), SmallSandbox(tmp_path_factory.mktemp("alerts"))
    box.constants["control.alerts.rules.STARTUP_GRACE_S"] = 5
    receivers = {
        "ops": {"webhook": hook.url},
        "prometheus": {"alertmanager": [manager.url]},
    }
    rules = {
        "region_down": {"for": "0s", "keep": "1s"},
        "servers_down": {"for": "2s", "keep": "1s"},
    }
    rules["process_failed"] = {"for": "0s"}
    box.file("gslb.yaml").add("alerts", {"receivers": receivers, "rules": rules})
    with hook.in_thread(), running(box.cluster()) as members:
        box.wait_ready()
        yield box, members, hook


def firing(box):
    return {one["rule"] for one in box.status()["alerts"] if one["state"] == "firing"}


@pytest.mark.needs("prometheus-alertmanager")
def test_a_lost_region_is_told_once_and_once_that_it_is_back(cluster, manager):
    box, members, hook = cluster
    before = len(hook.alerts("region_down"))
    members.kill("eu-west-backends")
    until(
        lambda: hook.alerts("region_down")[before:] == [("firing", "eu-west")],
        10 + RESTART_TIMEOUT_S,
        "it is told",
    )
    until(
        lambda: ("firing", "eu-west/web") in hook.alerts("servers_down"),
        10,
        "without a store, its own node sends, too",
    )
    lost = "region_down", "eu-west"
    alert = until(lambda: manager.alerts()[lost], 10, "Alertmanager shows it")
    assert "region eu-west is down" in alert["annotations"]["summary"]
    shown = box.gslb("alerts", "--node", box.admin)
    assert shown.returncode == 1
    assert "region eu-west is down" in " ".join(shown.stdout.split())
    assert "region_down" in box.gslb("status", "--node", box.admin).stdout
    assert (
        box.metric('gslb_alert_firing{level="page",rule="region_down",subject="eu-west"}', "edge-1")
        == 1
    )
    # Control dies and a new one goes on: nobody is told again.
    control = next(one["pid"] for one in box.status()["processes"] if one["role"] == "control")
    os.kill(control, signal.SIGKILL)
    until(lambda: box.status()["processes"][0]["pid"] not in {0, control}, 10, "another control")
    until(lambda: "region_down" in firing(box), 10, "it goes on")
    members.start("eu-west-backends")
    until(lambda: hook.alerts("region_down")[-1] == ("resolved", "eu-west"), 20, "that it is back")
    assert hook.alerts("region_down")[before:] == [("firing", "eu-west"), ("resolved", "eu-west")]
    until(lambda: lost not in manager.alerts(), 10, "Alertmanager knows it, too")
    until(lambda: "process_failed" in firing(box), 5, "the control that died is worth a word, too")
