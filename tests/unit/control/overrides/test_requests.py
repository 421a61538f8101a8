"""The overrides that a request adds. test_leases.py has the stamps of leases."""

import pytest

from gslb.control.overrides.requests import apply_request
from gslb.errors import ChangeRefused
from gslb.health.overrides.kinds import action_of
from gslb.health.overrides.override_map import Overrides
from tests.support.control.overrides import override_request, set_override


def with_holds(*targets):
    overrides = Overrides("edge-1")
    for target in targets:
        set_override(overrides, target, "hold")
    return overrides


@pytest.mark.parametrize(
    "action", ["drain", "up", "down", "auto", "weight:12.5", "weight:auto", "forward:10"]
)
def test_an_override_is_shown_with_the_action_that_has_set_it(action):
    [override] = apply_request(Overrides("edge-1"), override_request("eu", action), 5)
    assert (action_of(override), override.author, override.since_ms) == (action, "anonymous", 5)


def test_an_undrain_of_a_region_also_ends_the_holds_of_its_services():
    overrides = with_holds("eu", "www@eu", "www@us")
    set_override(overrides, "api@eu", "drain")
    changes = apply_request(overrides, override_request("eu", "auto"), 5)
    assert [one.target for one in changes] == ["eu", "www@eu"]
    assert [one.target for one in overrides.active(5)] == ["www@us", "api@eu"]


def test_an_override_that_takes_over_a_hold_keeps_its_order_and_brings_no_session_back():
    overrides = with_holds("eu")
    [hold] = overrides.active(1)
    apply_request(overrides, override_request("eu", "down"), 5)
    [drain] = apply_request(overrides, override_request("eu", "drain", sessions_until=60), 6)
    assert (drain.hold_stamp, drain.sessions_until_ms) == (hold.stamp, 6)


@pytest.mark.parametrize("action", ["drain", "down"])
def test_an_override_that_takes_over_a_hold_must_not_expire(action):
    with pytest.raises(ChangeRefused, match="must not expire"):
        apply_request(with_holds("eu"), override_request("eu", action, duration=60), 5)
