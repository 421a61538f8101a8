"""Regions that fail together are held for a bounded time; one that fails alone, or is confirmed, goes down at once."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.health.mass_failure import IN_FLIGHT_S, LastProbes, MassFailureGuard
from gslb.model import RegionStatus, State

NAMES = ("eu", "us", "ap", "sa")
CAPACITIES = dict.fromkeys(NAMES, 100.0)
BIG = {**CAPACITIES, "eu": 1000.0}
BEGAN = 10.0


def statuses_with_down(*down, names=NAMES, forced=()):
    return {
        name: RegionStatus(
            State.DOWN if name in down else State.UP, "2 of 2", forced=name in forced
        )
        for name in names
    }


def probes(now, names=NAMES, **failing_since):
    """All others answered just now."""
    return {
        name: LastProbes(0.5, failing_since.get(name)) if name in failing_since else LastProbes(now)
        for name in names
    }


def up_before(names=NAMES, **options):
    guard = MassFailureGuard(**options)
    guard.hold(statuses_with_down(names=names), CAPACITIES, probes(0.0, names), 0.0)
    return guard


def down_of(statuses):
    return {name for name, status in statuses.items() if status.state is State.DOWN}


@pytest.mark.parametrize("capacities", [CAPACITIES, BIG])
@pytest.mark.parametrize("names", [NAMES, NAMES[:2]])
def test_a_region_that_fails_alone_is_down_at_once_whatever_its_size(names, capacities):
    guard = up_before(names)
    assert down_of(
        guard.hold(
            statuses_with_down("eu", names=names), capacities, probes(11.0, names, eu=BEGAN), 11.0
        )
    ) == {"eu"}
    assert not guard.held


def test_a_region_is_not_down_until_another_has_answered_since_its_first_failure():
    """Until then this observer may be the one that is cut off."""
    guard = up_before()
    early = {name: LastProbes(BEGAN + IN_FLIGHT_S / 2) for name in NAMES} | {
        "eu": LastProbes(9.0, BEGAN)
    }
    assert down_of(guard.hold(statuses_with_down("eu"), CAPACITIES, early, 10.7)) == set()
    assert not guard.held, "no alarm within one round of probes"
    assert down_of(
        guard.hold(statuses_with_down("eu"), CAPACITIES, {**early, "us": LastProbes(10.8)}, 10.8)
    ) == {"eu"}


def test_a_large_region_waits_until_all_others_have_answered():
    """They may have failed with it, and not have been probed since."""
    guard = up_before()
    partly_failing = probes(10.9, eu=BEGAN) | {"sa": LastProbes(9.9)}
    assert down_of(guard.hold(statuses_with_down("eu"), BIG, partly_failing, 10.9)) == set()
    assert down_of(guard.hold(statuses_with_down("eu"), BIG, probes(11.0, eu=BEGAN), 11.0)) == {
        "eu"
    }


def test_more_than_half_of_the_capacity_together_is_held_with_an_alarm_and_down_in_the_end():
    guard = up_before(hold_s=30.0)
    together = {"eu": BEGAN, "us": BEGAN + 1.0, "ap": BEGAN + 1.9}
    assert (
        len(
            down_of(
                guard.hold(
                    statuses_with_down("eu", "us", "ap"), CAPACITIES, probes(13.0, **together), 13.0
                )
            )
        )
        == 2
    )
    for second in range(15, 43):
        now = float(second)
        statuses = guard.hold(
            statuses_with_down("eu", "us", "ap"), CAPACITIES, probes(now, **together), now
        )
        assert len(down_of(statuses)) == 2
        (name,) = guard.held
        assert statuses[name].state is State.UP
        assert "75% of the capacity" in statuses[name].reason
        assert statuses[name].changes_in_s == 0.0, "answers live as short as they may"
    assert (
        len(
            down_of(
                guard.hold(
                    statuses_with_down("eu", "us", "ap"), CAPACITIES, probes(43.0, **together), 43.0
                )
            )
        )
        == 3
    )
    assert not guard.held


def test_regions_that_fail_one_after_another_are_down_at_once():
    guard = up_before()
    down = {}
    for number, name in enumerate(NAMES[:3]):
        began = BEGAN + number * (guard.together_s + 0.1)
        down[name] = began
        now = began + 0.7
        assert (
            down_of(guard.hold(statuses_with_down(*down), CAPACITIES, probes(now, **down), now))
            == down.keys()
        )


def test_what_observers_agree_on_is_down_at_once_if_this_one_sees_a_region_up():
    together = dict.fromkeys(("eu", "us", "ap"), BEGAN)
    agreed = up_before().hold(
        statuses_with_down(*together), CAPACITIES, probes(11.0, **together), 11.0, agreed=together
    )
    assert down_of(agreed) == together.keys()
    guard = up_before()
    all_failing = dict.fromkeys(NAMES, BEGAN)
    for now in (11.0, 14.0):
        assert (
            down_of(
                guard.hold(
                    statuses_with_down(*NAMES),
                    CAPACITIES,
                    probes(now, **all_failing),
                    now,
                    agreed=NAMES,
                )
            )
            == set()
        )
    assert guard.held["eu"] == (
        "2 of 2; but no other region has answered since, so the probes may be at fault"
    )


def test_a_region_that_reports_that_it_has_no_servers_is_down_at_once():
    all_failing = dict.fromkeys(NAMES, BEGAN)
    statuses = up_before().hold(
        statuses_with_down(*NAMES), CAPACITIES, probes(11.0, **all_failing), 11.0, reported=NAMES
    )
    assert down_of(statuses) == set(NAMES)


def test_an_override_counts_at_once_and_takes_nothing_from_what_probes_may_withdraw():
    guard = up_before()
    forced = ("eu", "us", "ap")
    assert down_of(
        guard.hold(statuses_with_down(*forced, forced=forced), CAPACITIES, probes(1.0), 1.0)
    ) == set(forced)
    statuses = guard.hold(
        statuses_with_down(*NAMES, forced=forced), CAPACITIES, probes(11.0, sa=BEGAN), 11.0
    )
    assert down_of(statuses) == set(NAMES)


def test_a_single_region_has_nothing_to_be_compared_with():
    guard = up_before(("eu",))
    assert down_of(
        guard.hold(
            statuses_with_down("eu", names=("eu",)), {}, probes(11.0, ("eu",), eu=BEGAN), 11.0
        )
    ) == {"eu"}


def test_capacities_count_only_if_every_region_has_one():
    together = {"eu": BEGAN, "us": BEGAN}
    for capacities, down in ((BIG, {"us"}), ({**BIG, "ap": 0.0}, {"eu", "us"})):
        guard = up_before()
        statuses = guard.hold(
            statuses_with_down(*together), capacities, probes(11.0, **together), 11.0
        )
        assert down_of(statuses) == down


def test_regions_down_at_startup_are_not_held_up():
    all_failing = dict.fromkeys(NAMES, BEGAN)
    statuses = MassFailureGuard().hold(
        statuses_with_down(*NAMES), CAPACITIES, probes(11.0, **all_failing), 11.0
    )
    assert down_of(statuses) == set(NAMES), "a start knows no better"


@given(
    st.lists(st.sets(st.sampled_from(NAMES)), min_size=1, max_size=40),
    st.floats(1.0, 60.0),
)
def test_guard_holds_at_most_hold_time_and_never_marks_a_healthy_region_down(turns, hold_s):
    guard = up_before(hold_s=hold_s)
    since = {}
    for number, down in enumerate(turns, 1):
        now = number * 2.0
        since = {name: since.get(name, now) for name in down}
        statuses = guard.hold(statuses_with_down(*down), CAPACITIES, probes(now, **since), now)
        assert down_of(statuses) <= down
        assert statuses.keys() == set(NAMES)
        assert guard.held.keys() <= down - down_of(statuses)
        for name in down - down_of(statuses):
            assert now - since[name] < hold_s
