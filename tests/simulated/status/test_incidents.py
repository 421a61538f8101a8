"""A region fails its requests while its checks pass, and an operator drains it for a while."""

import re
from functools import partial

import pytest

from gslb.control.overrides.models import ACCEPTED_FIELD
from tests.simulation.crowds import Crowd, locate_crowds, start_crowds
from tests.simulation.helpers import start
from tests.simulation.processes import clock
from tests.simulation.programs import FiniteServer
from tests.simulation.trace import NEAREST

STANDBY = "api.example.com"  # has no requests in virginia


@pytest.fixture
def cluster(new_cluster):
    cluster = new_cluster(edge_count=1, servers_per_region=2)
    locate_crowds(cluster)
    regions = ["dublin", "virginia"]
    failover = {"failover": {"order": regions}}
    services = {
        NEAREST: {"regions": regions, "spillover": "off"},
        STANDBY: {"regions": regions, "steering": [failover], "failback": "immediate"},
    }
    cluster.file("gslb.yaml").set("services", services)
    for name in cluster.topology.servers:
        cluster.servers[name] = cluster.add(name, partial(FiniteServer, workers=100))
    start(cluster)
    return cluster


def fail_virginia(cluster, requests_per_s):
    start_crowds(cluster, Crowd("virginia", requests_per_s, from_s=0, networks=20))
    cluster.wait(12)
    set_error_share(cluster, 1)


def set_error_share(cluster, share):
    for name in cluster.topology.servers_of("virginia"):
        cluster.programs[name].error_share = share


def effects(cluster, **change):
    preview = cluster.api("/overrides", method="POST", body=change, dry_run="yes")
    return " ".join(effect["text"] for effect in preview["effects"])


def test_the_last_good_region_is_not_drained_right_after_the_errors_have_begun(cluster):
    fail_virginia(cluster, 20)
    cluster.wait(0.5)
    assert "Refused" not in effects(cluster, target="dublin", action="drain"), "no report has them"
    output = cluster.gslb("drain", "dublin").output
    assert "would be left with virginia" in " ".join(output.split())

    began_s = clock.elapsed_s
    cluster.output("drain", "dublin", "--break-glass")
    assert clock.elapsed_s - began_s < 1


def test_a_node_does_not_wait_for_reports_once_another_has_accepted_the_drain(cluster):
    start_crowds(cluster, Crowd("virginia", 2, from_s=0, networks=20))
    cluster.wait(12)
    for fields, waits in ({ACCEPTED_FIELD: "yes"}, False), ({}, True):
        began_s = clock.elapsed_s
        drain = {"target": "dublin", "action": "drain"}
        cluster.api("/overrides", method="POST", body=drain, fields=fields)
        assert (clock.elapsed_s - began_s > 2) is waits
        cluster.output("undrain", "dublin")


@pytest.mark.long
def test_errors_with_a_drain_and_its_end_are_one_incident(cluster):
    fail_virginia(cluster, 6)
    cluster.wait(20)
    [problem] = cluster.status().problems
    assert (problem.command, problem.override.target) == ("gslb drain virginia", "virginia")
    warning = f"virginia would get clients, and fails the requests for {STANDBY} and {NEAREST}"
    assert warning in effects(cluster, target="dublin/web/dublin-web-?", action="drain")

    cluster.output("drain", "virginia")
    cluster.wait(45)
    warning = "virginia was failing when this override was set"
    assert warning in effects(cluster, target="virginia", action="auto")
    assert warning in cluster.output("undrain", "virginia")
    cluster.wait(20)
    set_error_share(cluster, 0)
    cluster.wait(20)

    [incident] = cluster.api("/events", grouped="yes")["incidents"]
    assert incident["to_unix_s"] - incident["from_unix_s"] == pytest.approx(20 + 45 + 20, abs=12)
    history = " ".join(cluster.output("history").split())
    assert re.search(r"override: drain virginia by \w+, for 45 s", history)
    [estimate] = re.findall(r"about (\d+) of \d+ requests", history)
    failed = sum(one.result != "200" for one in cluster.trace.requests)
    assert int(estimate) == pytest.approx(failed, rel=0.25)
