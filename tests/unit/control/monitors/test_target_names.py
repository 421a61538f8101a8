"""Which addresses of a target's name are used, and when they stop to count."""

import asyncio
from types import SimpleNamespace

import pytest

from gslb.common.resolver.dns_query import DnsReply
from gslb.common.resolver.names import ResolvedName
from gslb.control.monitors import target_names
from gslb.control.monitors.region_monitor import RegionMonitor
from gslb.health.probe_options import ProbeOptions
from gslb.health.targets import Targets
from gslb.model import Location, Region, RegionAddresses, RegionStatus, State

HOST = "lb.example.net"


def region(name, url="https://fra.example.com", ipv4=(), names=(HOST,)):
    return Region(name, Location(50, 8), ipv4, (), url, names=names)


def monitor(monkeypatch, *regions, problem="", **known):
    monkeypatch.setattr("time.time", lambda: 1000.0)
    plan = SimpleNamespace(regions={one.name: one for one in regions})
    config = SimpleNamespace(
        regions={one.name: SimpleNamespace(check="another balancer's") for one in regions}
    )
    plans = SimpleNamespace(own_addresses=[("192.0.2.53", 443)], plan=plan, config=config)
    directory = SimpleNamespace(restore=lambda *_: None)
    context = SimpleNamespace(
        role="edge", name="edge-1", region="", node="edge-1", directory=directory
    )
    made = RegionMonitor(context, plans, None, lambda _: None)
    made.names.known = {HOST: ResolvedName(at=999.0, ttl_s=30, problem=problem, **known)}
    for one in regions:
        made.targets[one.name] = Targets()
        made.targets[one.name].configure(made.names.addresses(one), ProbeOptions())
    return made


@pytest.mark.parametrize(
    ("url", "usable"),
    [
        ("https://fra.example.com", ("192.0.2.1",)),  # no loopback, and not this node itself
        # at another port there may be a balancer
        ("http://fra.example.com", ("192.0.2.1", "192.0.2.53")),
        ("http://127.0.0.9:8080", ("127.0.0.9", "192.0.2.1", "192.0.2.53")),
    ],
)
def test_addresses_that_lead_nowhere_are_left_out(monkeypatch, url, usable):
    found = ("0.0.0.0", "127.0.0.9", "192.0.2.1", "192.0.2.53", "224.0.0.1")
    made = monitor(monkeypatch, region("eu", url), ipv4=found)
    assert made.names.addresses(region("eu", url)) == RegionAddresses(usable, (), 30)


@pytest.mark.parametrize(
    ("problem", "eu", "us", "answered"),
    [
        ("", State.DOWN, State.UP, ("192.0.2.1",)),
        ("no answer", State.UP, State.UP, ("192.0.2.1",)),
        ("no answer", State.DOWN, State.UP, ()),  # they may be somebody else's by now
        ("no answer", State.DOWN, State.DOWN, ("192.0.2.1",)),  # this node may be cut off
    ],
)
def test_last_known_addresses_count_while_the_region_is_up(monkeypatch, problem, eu, us, answered):
    made = monitor(monkeypatch, region("eu"), region("us"), problem=problem, ipv4=("192.0.2.1",))
    found = made.addresses({"eu": RegionStatus(eu), "us": RegionStatus(us)})
    assert found["eu"].ipv4 == answered


def test_last_known_addresses_end_after_a_day(monkeypatch):
    made = monitor(monkeypatch, region("eu"), problem="no answer", ipv4=("192.0.2.1",))
    for later_s, left in ((86_400, ("192.0.2.1",)), (86_401, ())):
        monkeypatch.setattr("time.time", lambda later_s=later_s: 999.0 + later_s)
        assert made.names.addresses(region("eu")).ipv4 == left


def test_a_region_without_names_needs_no_addresses_in_the_status(monkeypatch):
    made = monitor(monkeypatch, region("eu", ipv4=("192.0.2.1", "192.0.2.2"), names=()))
    up = {"eu": RegionStatus(State.UP)}
    assert made.addresses(up) == {}
    for _ in range(3):
        made.targets["eu"].record_probe("192.0.2.1", False, "refused", 1.0, 0.1)
    assert made.addresses(up)["eu"].ipv4 == ("192.0.2.2",)


def test_the_number_of_addresses_of_a_region_is_bounded(monkeypatch):
    many = tuple(f"192.0.2.{one}" for one in range(1, 17))
    one = region("eu", ipv4=("198.51.100.1",), names=(HOST, "other.example.net"))
    made = monitor(monkeypatch, one, ipv4=many)
    made.names.known["other.example.net"] = ResolvedName(("192.0.2.99",), at=999.0)
    assert made.names.addresses(one).ipv4 == ("198.51.100.1", *many)


async def saved_addresses(monkeypatch, answers):
    """Resolves HOST every 5 s to each of `answers`, and stops. Returns what each write saved."""
    clock = SimpleNamespace(monotonic=lambda: 1000.0 + 5 * lookups, time=lambda: 1000.0)
    lookups = 0
    writes = []

    async def look_up(*_):
        nonlocal lookups
        if lookups == len(answers):
            raise asyncio.CancelledError
        lookups += 1
        return {"A": DnsReply(answers[lookups - 1]), "AAAA": DnsReply()}

    monkeypatch.setattr(target_names, "time", clock)
    monkeypatch.setattr(target_names, "_look_up", look_up)
    monkeypatch.setattr(target_names, "PAUSE_MAX_S", 0)
    directory = SimpleNamespace(
        restore=lambda *_: None, save=lambda _, saved: writes.append(tuple(saved[HOST]["ipv4"]))
    )
    plans = SimpleNamespace(config=None, plan=None)
    names = target_names.TargetNames(SimpleNamespace(directory=directory), plans, lambda _: None)
    names.known[HOST] = ResolvedName()
    with pytest.raises(asyncio.CancelledError):
        await names._keep_resolving(HOST)
    await names.stop()
    return writes


async def test_another_order_of_the_same_addresses_is_not_saved(monkeypatch):
    addresses = ("192.0.2.1", "192.0.2.2")
    assert await saved_addresses(monkeypatch, [addresses, addresses[::-1]] * 10) == [addresses]


async def test_rotating_addresses_are_saved_once_a_minute_and_at_the_stop(monkeypatch):
    answers = [(f"192.0.2.{number}",) for number in range(30)]
    writes = await saved_addresses(monkeypatch, answers)
    assert writes == [answers[index] for index in (0, 1, 13, 25, 29)]


async def test_a_delayed_change_is_saved_although_no_other_follows(monkeypatch):
    first, second, third, fourth = ((f"192.0.2.{number}",) for number in range(4))
    answers = [first, second, *[third] * 12, fourth]
    assert await saved_addresses(monkeypatch, answers) == [first, second, third, fourth]
