"""Which regions are held for manual failback, and what that changes in a Status."""

import pytest

from gslb.control.overrides.holds import held_regions
from gslb.health.overrides.display import without_covered_holds
from gslb.health.overrides.override_map import Overrides
from tests.support.control.failback import ONLY_EU, WWW
from tests.support.control.overrides import set_override


def drains(*targets, action="hold"):
    overrides = Overrides("edge-1")
    for target in targets:
        set_override(overrides, target, action)
    return overrides.active(1)


def test_only_regions_with_a_manual_failback_wait_in_the_order_of_their_drains():
    assert held_regions({"www": WWW}, drains("us", "www@eu")) == {"www": ("us", "eu")}
    assert held_regions({"www": ONLY_EU}, drains("us", "eu", action="drain")) == {"www": ("eu",)}


@pytest.mark.parametrize(
    ("commands", "held"),
    [
        ("eu=weight:0", ("eu",)),
        ("us=weight:0", None),
        ("eu=drain us=weight:0", ("eu", "us")),
        ("www@eu=hold www@us=weight:0", ("eu", "us")),
        ("eu=weight:0 us=weight:0", ("eu", "us")),
        ("eu=drain ap=weight:0", ("eu",)),
        ("us=weight:0 eu=drain", ("eu",)),
        ("us=weight:0 eu=drain ap=weight:0", ("eu", "ap")),
        ("eu=drain us=weight:0 eu=auto", None),
        ("*=weight:0", ("eu",)),
    ],
)
def test_the_weight_0_holds_a_region_that_had_the_clients(commands, held):
    overrides = Overrides("edge-1")
    for command in commands.split():
        set_override(overrides, *command.split("="))
    assert held_regions({"www": WWW}, overrides.active(1)).get("www") == held


def test_the_hold_of_a_region_stands_for_those_of_its_services():
    shown = without_covered_holds(drains("www@eu", "www@us", "eu"))
    assert [one.target for one in shown] == ["www@us", "eu"]
