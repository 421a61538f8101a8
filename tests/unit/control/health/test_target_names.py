"""Which addresses of a target's name are used, and when they stop to count."""

from dataclasses import replace

import pytest

from gslb.common.resolver.names import ResolvedName
from gslb.control.health.region_monitor import RegionMonitor
from gslb.health.check import ProbeResult
from gslb.health.regions.probe_options import ProbeOptions
from gslb.health.regions.targets import AddressSet
from gslb.model import Location, Region, RegionAddresses, RegionStatus, State

HOST = "lb.example.net"
CLUSTER_FILE = "{cluster: test, zones: {example.com: {nameservers: {ns1: [192.0.2.53]}}}}"
REGION_FILE = """\
region: NAME
location: {latitude: 50, longitude: 8}
targets: [lb.example.net]
url: https://NAME.example.net
check: {type: tcp}
"""


def region(name, url="https://fra.example.com", ipv4=(), names=(HOST,)):
    return Region(name, Location(50, 8), ipv4, (), url, names=names)


@pytest.fixture
def monitor(new_node, monkeypatch):
    """Builds the monitor of an edge that listens at 192.0.2.53:443. Other balancers serve the regions."""
    monkeypatch.setattr("time.time", lambda: 1000.0)

    def build(*regions, problem="", **known):
        files = {f"{one.name}.yaml": REGION_FILE.replace("NAME", one.name) for one in regions}
        node = new_node(files={"gslb.yaml": CLUSTER_FILE, **files})
        node.context.admin_listen = "192.0.2.53:443"
        node.plans.plan = replace(node.plans.plan, regions={one.name: one for one in regions})
        made = RegionMonitor(node.context, node.plans, node.publisher, node.members, lambda: None)
        made.names.known = {
            HOST: ResolvedName(
                at=999.0, ttl_s=30, problem=problem, has_failed=bool(problem), **known
            )
        }
        made.health.configure([one.name for one in regions], ProbeOptions())
        sets = {one.name: AddressSet(one.name, made.names.addresses(one)) for one in regions}
        made.addresses.configure(sets, dict.fromkeys(sets, ProbeOptions()))
        return made

    return build


@pytest.mark.parametrize(
    ("url", "usable"),
    [
        ("https://fra.example.com", ("192.0.2.1",)),  # no loopback, and not this node itself
        # at another port there may be a balancer
        ("http://fra.example.com", ("192.0.2.1", "192.0.2.53")),
        ("http://127.0.0.9:8080", ("127.0.0.9", "192.0.2.1", "192.0.2.53")),
    ],
)
def test_addresses_that_lead_nowhere_are_left_out(monitor, url, usable):
    found = ("0.0.0.0", "127.0.0.9", "192.0.2.1", "192.0.2.53", "224.0.0.1")
    made = monitor(region("eu", url), ipv4=found)
    assert made.names.addresses(region("eu", url)) == RegionAddresses(usable, (), 30)


def test_link_local_addresses_are_left_out_in_any_spelling(monitor):
    found = {"ipv4": ("169.254.0.9", "192.0.2.1"), "ipv6": ("::ffff:169.254.0.9", "fe80::9")}
    made = monitor(region("eu"), **found)
    assert made.names.addresses(region("eu")) == RegionAddresses(("192.0.2.1",), (), 30)


@pytest.mark.parametrize(
    ("problem", "eu", "us", "answered"),
    [
        ("", State.DOWN, State.UP, ("192.0.2.1",)),
        ("no answer", State.UP, State.UP, ("192.0.2.1",)),
        ("no answer", State.DOWN, State.UP, ()),  # they may be somebody else's by now
        ("no answer", State.DOWN, State.DOWN, ("192.0.2.1",)),  # this node may be cut off
    ],
)
def test_last_known_addresses_count_while_the_region_is_up(monitor, problem, eu, us, answered):
    made = monitor(region("eu"), region("us"), problem=problem, ipv4=("192.0.2.1",))
    found = made.usable_addresses({"eu": RegionStatus(eu), "us": RegionStatus(us)})
    assert found["eu"].ipv4 == answered


def test_last_known_addresses_end_after_a_day(monitor, monkeypatch):
    made = monitor(region("eu"), problem="no answer", ipv4=("192.0.2.1",))
    for later_s, left in ((86_400, ("192.0.2.1",)), (86_401, ())):
        monkeypatch.setattr("time.time", lambda later_s=later_s: 999.0 + later_s)
        assert made.names.addresses(region("eu")).ipv4 == left


def test_a_region_without_names_needs_no_addresses_in_the_status(monitor):
    made = monitor(region("eu", ipv4=("192.0.2.1", "192.0.2.2"), names=()))
    up = {"eu": RegionStatus(State.UP)}
    assert made.usable_addresses(up) == {}
    for _ in range(3):
        made.addresses.targets["eu"].record_probe(
            "192.0.2.1", ProbeResult(False, "status 503", b""), 1.0
        )
    made.addresses.evaluate(1.0)
    assert made.usable_addresses(up)["eu"].ipv4 == ("192.0.2.2",)


def test_the_number_of_addresses_of_a_region_is_bounded(monitor):
    many = tuple(f"192.0.2.{one}" for one in range(1, 17))
    one = region("eu", ipv4=("198.51.100.1",), names=(HOST, "other.example.net"))
    made = monitor(one, ipv4=many)
    made.names.known["other.example.net"] = ResolvedName(("192.0.2.99",), at=999.0)
    assert made.names.addresses(one).ipv4 == ("198.51.100.1", *many)
