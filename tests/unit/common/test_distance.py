"""The estimate of a round trip, and the limits that follow from it."""

import pytest

from gslb.common.distance import SAMPLES, RoundTrip, connect_timeout_s, travel_allowance_s


def test_slow_samples_count_only_once_they_are_the_rule():
    round_trip = RoundTrip()
    round_trip.add(0.01)
    for _ in range(SAMPLES):
        assert round_trip.seconds == 0.01
        round_trip.add(0.3)
    assert round_trip.seconds == 0.3
    assert round_trip.exceeds(0.2)


def test_one_slow_connect_does_not_make_a_peer_distant():
    round_trip = RoundTrip()
    round_trip.add(0.3)
    assert not round_trip.exceeds(0.2)


@pytest.mark.parametrize(
    ("round_trip_s", "limits_s"),
    [(0.0, (1.1, 0.0)), (0.1, (1.3, 0.8)), (0.4, (1.9, 3.2)), (30, (1.9, 3.2)), (None, (1.9, 3.2))],
)
def test_limits_start_at_their_cap_and_never_exceed_it(round_trip_s, limits_s):
    limits = connect_timeout_s(round_trip_s), travel_allowance_s(round_trip_s)
    assert limits == pytest.approx(limits_s)
