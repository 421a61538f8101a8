"""How large a share of its clients a region can have: fast down, slow up, never nothing, and no swinging."""

import itertools
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.health.capacity_share import (
    RECOVERY_S,
    SERVER_RECOVERY_S,
    SHARE_MIN,
    STEP_S,
    CapacitySample,
    ShareController,
)

WHOLE = CapacitySample(1.0, 0.5, 100, 0)


def run(share, seen, seconds, start=0.0):
    """A look a second; the shares in order."""
    return [share.update(seen, start + second) for second in range(int(seconds))]


def test_a_region_that_is_whole_has_all_its_clients():
    assert set(run(ShareController(), WHOLE, 60)) == {1.0}


@pytest.mark.parametrize(
    ("healthy", "share"),
    [(1.0, 1.0), (0.72, 1.0), (0.667, 1.0), (0.5, 0.75), (0.333, 0.5), (0.1, 0.25), (0.0, 0.25)],
)
def test_share_drops_immediately_with_healthy_capacity(healthy, share):
    controller = ShareController()
    assert controller.update(CapacitySample(healthy, 0.5, 100, 0), 1.0) == share
    assert ("healthy" in controller.reason) == (share < 1.0)


def test_capacity_that_comes_back_is_used_step_by_step():
    controller = ShareController()
    controller.update(CapacitySample(0.1, 0.0, 0, 0), 0.0)
    shares = run(controller, WHOLE, 4 * SERVER_RECOVERY_S, 1.0)
    assert sorted(set(shares)) == [0.25, 0.5, 0.75, 1.0]
    assert shares == sorted(shares)
    assert shares.index(1.0) >= 3 * SERVER_RECOVERY_S - 2


def test_too_much_load_lowers_it_while_it_lasts():
    controller = ShareController()
    shares = run(controller, CapacitySample(1.0, 1.2, 100, 0), 30)
    assert shares[0] == 0.75, "the first step at once"
    assert shares[int(STEP_S)] == 0.5
    assert shares[-1] == SHARE_MIN
    assert "120% of its capacity" in controller.reason
    assert set(run(controller, CapacitySample(1.0, 0.9, 100, 0), 60, 30)) == {SHARE_MIN}, (
        "between the bounds nothing moves"
    )
    assert run(controller, WHOLE, 120, 90)[-1] == 1.0


def test_real_failures_lower_it_and_a_quarter_always_stays():
    controller = ShareController()
    assert run(controller, CapacitySample(1.0, 0.0, 100, 100), 300)[-1] == SHARE_MIN
    assert "fail" in controller.reason


def test_intermittent_failures_lower_the_share_to_the_minimum():
    """Slow drip: every other second everything fails."""
    controller = ShareController()
    shares = [
        controller.update(CapacitySample(1.0, 0.0, 100, 100 * (second % 2)), float(second))
        for second in range(60)
    ]
    assert shares[-1] == SHARE_MIN


def test_too_few_failed_requests_do_not_lower_the_share():
    assert set(run(ShareController(), CapacitySample(1.0, 0.0, 5, 5), 60)) == {1.0}


def test_share_recovers_without_traffic():
    controller = ShareController()
    run(controller, CapacitySample(1.0, 0.0, 100, 100), 60)
    assert run(controller, CapacitySample(1.0, 0.0, 0, 0), 150, 60)[-1] == 1.0


@given(
    st.lists(
        st.builds(
            CapacitySample,
            st.floats(0, 1),
            st.floats(0, 5),
            st.integers(0, 1000),
            st.integers(0, 1000),
        ),
        max_size=60,
    )
)
def test_share_is_a_positive_multiple_of_a_quarter_with_a_reason_if_reduced(observations):
    controller = ShareController()
    for second, seen in enumerate(observations):
        share = controller.update(
            replace(seen, failed=min(seen.failed, seen.requests)), float(second)
        )
        assert share in {0.25, 0.5, 0.75, 1.0}
        assert bool(controller.reason) == (share < 1.0)


OVERLOADED = CapacitySample(1.0, 1.5, 100, 0)
FAILING = CapacitySample(1.0, 0.5, 100, 100)


@given(st.lists(st.sampled_from([WHOLE, OVERLOADED, FAILING]), min_size=60, max_size=60))
def test_share_increases_are_rate_limited(observations):
    """In a minute at most one step down each STEP_S and one up each RECOVERY_S, of either kind."""
    controller = ShareController()
    shares = [controller.update(seen, float(second)) for second, seen in enumerate(observations)]
    ups = sum(later > before for before, later in itertools.pairwise(shares))
    assert ups <= 60 / RECOVERY_S * 2


def test_servers_that_come_back_after_none_was_left_are_not_held_to_what_failed_before():
    controller = ShareController()
    run(controller, CapacitySample(1.0, 0.0, 100, 100), 3)
    run(controller, CapacitySample(0.0, 0.0, 100, 100), 10, 3)
    assert run(controller, WHOLE, 4 * SERVER_RECOVERY_S, 13)[-1] == 1.0


@pytest.mark.parametrize("requests", [24, 40, 100])
def test_the_share_settles_although_fewer_clients_send_fewer_requests(requests):
    controller = ShareController()
    shares = []
    for second in range(300):
        admitted = int(requests * controller.share)
        shares.append(
            controller.update(CapacitySample(1.0, 0.0, admitted, admitted), float(second))
        )
    assert set(shares[60:]) == {SHARE_MIN}
