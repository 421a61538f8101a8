from dataclasses import replace

import pytest

from gslb.control.plans.comparison.statuses import after_override, with_known_regions
from gslb.model import Leadership, OverrideTarget, RegionStatus, State, Status

UP, DOWN, DRAINING, UNKNOWN = (
    RegionStatus(state) for state in (State.UP, State.DOWN, State.DRAINING, State.UNKNOWN)
)
STATUS = Status(regions={"eu-west": UP, "us-east": UP, "ap-south": DRAINING})
PAIRS = [f"{service}@{region}" for service in ("www", "api") for region in STATUS.regions]


def overridden(target, action, by_health=State.UP):
    return after_override(STATUS, PAIRS, OverrideTarget.parse(target), action, lambda _: by_health)


@pytest.mark.parametrize(
    ("action", "state"), [("drain", State.DRAINING), ("down", State.DOWN), ("up", State.UP)]
)
def test_an_override_for_regions_changes_these_alone(action, state):
    after = overridden("eu-*", action)
    assert after.regions["eu-west"].state is state
    assert [after.regions["us-east"], after.regions["ap-south"]] == [UP, DRAINING]


def test_after_the_end_of_an_override_health_decides():
    assert overridden("ap-south", "auto").regions["ap-south"].state is State.UP
    assert overridden("ap-south", "auto", State.DOWN).regions["ap-south"].state is State.DOWN


def test_a_weight_changes_the_share():
    assert overridden("eu-west", "weight:25").regions["eu-west"].traffic_weight.total == 0.25
    assert overridden("eu-west", "weight:auto").regions["eu-west"].traffic_weight.total == 1.0


@pytest.mark.parametrize(("action", "held"), [("weight:auto", ()), ("weight:0", ("eu-west",))])
def test_a_weight_above_zero_ends_a_hold(action, held):
    status = replace(STATUS, held={"www": ("eu-west",)})
    after = after_override(status, PAIRS, OverrideTarget("eu-west"), action, lambda _: State.UP)
    assert after.held == {"www": held}


def test_an_override_for_a_service_leaves_the_region_to_the_others():
    after = overridden("www@eu-west", "drain")
    assert after.regions == STATUS.regions
    assert after.services == {
        "www@eu-west": replace(UP, state=State.DRAINING, forced=State.DRAINING)
    }


def test_region_leaving_unknown_state_is_not_counted_as_a_change():
    before = Status(regions={"eu-west": UNKNOWN, "us-east": UP})
    after = Status(regions={"eu-west": DOWN, "us-east": DOWN})
    assert with_known_regions(before, after).regions == {"eu-west": DOWN, "us-east": UP}


def test_finding_the_first_leader_has_moved_nobody():
    before = Status(leaders={"new": Leadership(), "moved": Leadership("eu-west")})
    after = Status(leaders=dict.fromkeys(("new", "moved", "added"), Leadership("us-east")))
    leaders = {
        name: leader.region for name, leader in with_known_regions(before, after).leaders.items()
    }
    assert leaders == {"new": "us-east", "moved": "eu-west", "added": "us-east"}
