"""A region goes down once another one has answered; until then it keeps its state, for a bounded time."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.health.regions.mass_failure import IN_FLIGHT_S, LastProbes, MassFailureGuard
from gslb.model import RegionStatus, State

NAMES = ("eu", "us", "ap", "sa")
BEGAN = 10.0


def statuses_with_down(*down, names=NAMES):
    return {
        name: RegionStatus(State.DOWN if name in down else State.UP, "2 of 2") for name in names
    }


def probes(now, names=NAMES, **failing_since):
    """All others answered just now."""
    return {
        name: LastProbes(0.5, failing_since.get(name)) if name in failing_since else LastProbes(now)
        for name in names
    }


def up_before(names=NAMES, **options):
    guard = MassFailureGuard(**options)
    guard.apply(statuses_with_down(names=names), probes(0.0, names), 0.0)
    return guard


def down_of(statuses):
    return {name for name, status in statuses.items() if status.state is State.DOWN}


@pytest.mark.parametrize("names", [NAMES, NAMES[:2]])
def test_a_region_that_fails_alone_is_down_at_once(names):
    guard = up_before(names)
    assert down_of(
        guard.apply(statuses_with_down("eu", names=names), probes(11.0, names, eu=BEGAN), 11.0)
    ) == {"eu"}
    assert not guard.in_grace_period


def test_a_region_is_not_down_until_another_has_answered_since_its_first_failure():
    """Until then this observer may be the one that is cut off."""
    guard = up_before()
    early = {name: LastProbes(BEGAN + IN_FLIGHT_S / 2) for name in NAMES} | {
        "eu": LastProbes(9.0, BEGAN)
    }
    assert down_of(guard.apply(statuses_with_down("eu"), early, 10.7)) == set()
    assert not guard.in_grace_period, "no alarm within one round of probes"
    assert down_of(
        guard.apply(statuses_with_down("eu"), {**early, "us": LastProbes(10.8)}, 10.8)
    ) == {"eu"}


def test_most_regions_go_down_together_if_another_one_answers():
    together = dict.fromkeys(("eu", "us", "ap"), BEGAN)
    statuses = up_before().apply(statuses_with_down(*together), probes(11.0, **together), 11.0)
    assert down_of(statuses) == together.keys()


def test_all_regions_that_fail_together_are_kept_with_an_alert_and_down_in_the_end():
    guard = up_before(grace_period_s=30.0)
    all_failing = dict.fromkeys(NAMES, BEGAN)

    def statuses_at(now):
        return guard.apply(statuses_with_down(*NAMES), probes(now, **all_failing), now)

    for now in (11.0, 14.0, 40.0):
        statuses = statuses_at(now)
        assert down_of(statuses) == set()
    assert statuses["eu"].changes_in_s == 0.0, "answers get the shortest TTL"
    assert guard.in_grace_period["eu"] == (
        "2 of 2; but no other region responds either, so the probes may be at fault"
    )
    assert down_of(statuses_at(41.0)) == set(NAMES)
    assert not guard.in_grace_period


def test_a_region_that_reports_that_it_has_no_servers_is_down_at_once():
    all_failing = dict.fromkeys(NAMES, BEGAN)
    statuses = up_before().apply(
        statuses_with_down(*NAMES), probes(11.0, **all_failing), 11.0, reported=NAMES
    )
    assert down_of(statuses) == set(NAMES)


def test_a_single_region_has_nothing_to_be_compared_with():
    guard = up_before(("eu",))
    assert down_of(
        guard.apply(statuses_with_down("eu", names=("eu",)), probes(11.0, ("eu",), eu=BEGAN), 11.0)
    ) == {"eu"}


def test_regions_down_at_startup_are_not_kept_up():
    all_failing = dict.fromkeys(NAMES, BEGAN)
    statuses = MassFailureGuard().apply(
        statuses_with_down(*NAMES), probes(11.0, **all_failing), 11.0
    )
    assert down_of(statuses) == set(NAMES), "a start knows no better"


@given(
    st.lists(st.sets(st.sampled_from(NAMES)), min_size=1, max_size=40),
    st.floats(1.0, 60.0),
)
def test_guard_waits_at_most_the_grace_period_and_never_marks_a_healthy_region_down(
    turns, grace_period_s
):
    guard = up_before(grace_period_s=grace_period_s)
    since = {}
    for number, down in enumerate(turns, 1):
        now = number * 2.0
        since = {name: since.get(name, now) for name in down}
        statuses = guard.apply(statuses_with_down(*down), probes(now, **since), now)
        assert down_of(statuses) <= down
        assert statuses.keys() == set(NAMES)
        assert guard.in_grace_period.keys() <= down - down_of(statuses)
        for name in down - down_of(statuses):
            assert now - since[name] < grace_period_s
