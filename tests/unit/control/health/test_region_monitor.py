"""Changed views of regions count at once: they don't wait for the next tick, or the next report."""

from types import SimpleNamespace

from gslb.control.cluster.members import Members
from gslb.control.health.region_monitor import RegionMonitor
from gslb.health.check import ProbeResult
from gslb.health.probe_options import ProbeOptions
from gslb.health.targets import AddressSet
from gslb.model import RegionAddresses, RegionStatus, State, Status
from tests.support.members import hear

DIRECTORY = SimpleNamespace(restore=lambda *_: None)
CONTEXT = SimpleNamespace(role="edge", name="edge-1", region="", node="edge-1", directory=DIRECTORY)


def test_a_changed_view_is_evaluated_at_once_and_only_a_changed_one():
    changes = []
    members = Members("edge-1", has_store=True)
    members.own_changed.connect(lambda: changes.append("sent"))
    monitor = RegionMonitor(CONTEXT, None, None, members, lambda: changes.append("evaluated"))
    monitor.health.configure(("eu", "us"), ProbeOptions(fall=3))

    def probe(ok):
        monitor.record_probe("eu", ProbeResult(ok, "", took_s=0.01), 1.0)
        found = changes.copy()
        changes.clear()
        return found

    assert [probe(ok) for ok in (True, True, False, False, False, False)] == [
        ["evaluated", "sent"],
        [],
        [],
        [],
        ["evaluated", "sent"],
        [],
    ]
    for state in ("up", "up", "down"):
        hear(members, "edge-2", {"regions": {"eu": state}}, 1.0)
    assert changes == ["evaluated", "evaluated"]


def test_an_address_that_is_left_out_is_named_with_the_reason():
    """Else the region would look simply "up"."""
    up = {name: RegionStatus(State.UP, "2 of 2 see it up") for name in ("eu", "us")}
    monitor = RegionMonitor(
        CONTEXT,
        None,
        SimpleNamespace(status=Status(regions=up)),
        Members("edge-1", has_store=True),
        lambda: None,
    )
    monitor.health.configure(("eu", "us"), ProbeOptions())
    addresses = AddressSet("eu", RegionAddresses(("192.0.2.1", "192.0.2.2")))
    monitor.addresses.configure({"eu": addresses}, {"eu": ProbeOptions(fall=1)})
    monitor.addresses.targets["eu"].record_probe("192.0.2.1", ProbeResult(False, "refused"), 1.0)
    monitor.addresses.targets["eu"].record_probe("192.0.2.2", ProbeResult(True, "status 200"), 1.1)
    monitor.addresses.evaluate(1.1)
    excluded = (
        "; 192.0.2.1 is excluded: refused; edge-1 sees it down, and no other observer reports"
    )
    eu, us = monitor.describe().regions.values()
    assert (eu.reason, us.reason) == (
        f"2 of 2 see it up{excluded}",
        "2 of 2 see it up",
    )
    assert monitor.evidence()["eu"]["probe"].message.endswith(excluded)


def test_a_region_can_be_removed_during_a_mass_failure():
    monitor = RegionMonitor(CONTEXT, None, None, Members("edge-1", has_store=True), lambda: None)
    monitor.health.configure(("eu", "us"), ProbeOptions(fall=1))
    for now, ok in ((1.0, True), (2.0, False), (9.0, False)):
        for region in ("eu", "us"):
            monitor.record_probe(region, ProbeResult(ok, "", b""), now)
        monitor.evaluate(now, {})
    assert "eu" in monitor.health.mass_failure.held

    monitor.health.configure(("us",), ProbeOptions(fall=1))
    assert monitor.evaluate(10.0, {}).keys() == {"us"}
