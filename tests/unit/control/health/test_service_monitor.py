"""Where the checks of services go, and how often."""

from dataclasses import replace

import pytest

from gslb.common.json_documents import from_json, to_json
from gslb.control.health import service_monitor
from gslb.control.health.models import SavedServices
from gslb.control.health.region_monitor import RegionMonitor
from gslb.control.health.service_monitor import ServiceMonitor
from gslb.health.check import ProbeResult
from gslb.model import RegionStatus, Service, State
from tests.support.config.config_files import FILES, changed
from tests.support.control.members import hear

EAST = """\
region: east
location: {latitude: 38.95, longitude: -77.45}
targets: ["198.51.100.10", "198.51.100.11"]
url: https://east.example.net
check: {type: tcp}
"""
CHECK = "check: {type: http, path: /healthz}\n"
UP = {"west": RegionStatus(State.UP), "east": RegionStatus(State.UP)}


@pytest.fixture
def monitor(new_node):
    cluster = changed("gslb.yaml", "regions: [west, east]\n", f"regions: [west, east]\n    {CHECK}")
    node = new_node(files=FILES | {"gslb.yaml": cluster, "east.yaml": EAST})
    context, plans, members = node.context, node.plans, node.members
    regions = RegionMonitor(context, plans, node.publisher, members, lambda: None)
    regions.configure(plans.plan)
    hurried = []
    members.own_changed.connect(lambda: hurried.append(1))
    made = ServiceMonitor(context, plans, regions, members)
    made.configure(plans.plan)
    made.regions, made.hurried = regions, hurried
    return made


def targets(monitor):
    return {
        key: one
        for shared in monitor.probes._groups.values()
        for key, one in shared.members.items()
    }


def test_checks_go_where_the_regions_probes_go_and_name_the_service(monitor):
    found = targets(monitor)
    west, east = found["www.example.com", "west"], found["www.example.com", "east"]
    assert (west.url, west.addresses, west.check.host) == (
        "http://127.0.0.1:8101",
        (),
        "www.example.com:8101",
    )
    assert (east.url, east.server_name, east.check.host) == (
        "https://east.example.net:443",
        "www.example.com",
        "www.example.com",
    )
    assert east.addresses == ("198.51.100.10", "198.51.100.11")
    assert east.tls is not None
    for _ in range(3):
        monitor.regions.addresses.targets["east"].record_probe(
            "198.51.100.10", ProbeResult(False, "refused"), 1.0
        )
    monitor.evaluate(UP, 1.0)
    assert targets(monitor)["www.example.com", "east"].addresses == ("198.51.100.11",)


def test_a_url_with_a_name_of_ours_is_not_resolved(monitor):
    """While the region is down, its name would lead to another one."""
    plan = monitor._plans.plan
    place = replace(plan.regions["west"], url="http://www.west.example.com")
    name = "www.west.example.com"
    monitor._configured_probes["www.example.com", "west"] = replace(
        monitor._configured_probes["www.example.com", "west"], url="http://www.west.example.com:80"
    )
    monitor._plans.plan = replace(
        plan, services={**plan.services, name: Service(name, (place,), (), home="west")}
    )
    monitor._set_targets()
    assert targets(monitor)["www.example.com", "west"].addresses == ("192.0.2.10", "2001:db8:1::10")


def test_the_interval_grows_with_the_number_of_checks(monitor, monkeypatch):
    assert {one.interval_s for one in targets(monitor).values()} == {1.0}
    monkeypatch.setattr(service_monitor, "RATE", 0.5)
    monitor.configure(monitor._plans.plan)
    assert {one.interval_s for one in targets(monitor).values()} == {4.0}
    assert {one.fast_interval_s for one in targets(monitor).values()} == {0.3}


def test_other_nodes_hear_of_changes_at_once_but_once_for_all(monitor):
    for region in UP:
        for _ in range(3):
            monitor._record_result(
                ("www.example.com", region), ProbeResult(False, "status 503"), 1.0
            )
    assert monitor.hurried == []
    assert {key: one.state for key, one in monitor.evaluate(UP, 1.0).items()} == {
        f"www.example.com@{region}": State.DOWN for region in UP
    }
    monitor.evaluate(UP, 1.0)
    assert monitor.hurried == [1]

    kept = to_json(monitor.saved_state())
    monitor.health.down = frozenset()
    monitor.restore(from_json(SavedServices, kept))
    assert monitor.health.down == {("www.example.com", region) for region in UP}
    assert monitor._outages.names == {f"www.example.com@{region}" for region in UP}


def test_the_views_of_others_come_with_their_reports(monitor):
    report = monitor.report()
    for node in ("edge-2", "west/a"):
        hear(monitor._members, node, report, 1.0)
    hear(monitor._members, "edge-3", {"regions": {}}, 1.0)  # it checks no services
    monitor.evaluate(UP, 1.0)
    assert {node: view.vantage for node, view in monitor.health.views.items()} == {
        "edge-2": "edge-2",
        "west/a": "west",
    }


def test_a_draining_region_does_not_log_dead_services_as_recovered(monitor, caplog):
    caplog.set_level("INFO", logger="gslb.control")

    def said(west):
        caplog.clear()
        monitor.evaluate({**UP, "west": west}, 1.0)
        return [record.getMessage() for record in caplog.records if record.name == "gslb.control"]

    for _ in range(3):
        monitor._record_result(("www.example.com", "west"), ProbeResult(False, "status 503"), 1.0)
    assert said(RegionStatus(State.UP)) == ["services are down in region west: www.example.com"]
    assert said(RegionStatus(State.DRAINING)) == []
    assert said(RegionStatus(State.UP)) == []
    for second in range(20):
        monitor._record_result(
            ("www.example.com", "west"), ProbeResult(True, "status 200"), 2.0 + second
        )
    assert said(RegionStatus(State.UP)) == ["services are up again in region west: www.example.com"]
