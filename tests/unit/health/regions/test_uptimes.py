"""Which regions were up last, as one node saw it."""

import pytest
from pydantic import ValidationError

from gslb.common.json_documents import from_json, to_json
from gslb.health.regions.uptimes import (
    AWAY_MAX_S,
    GOOD_S,
    WINDOW_S,
    LostRegions,
    SavedUptimes,
    Uptimes,
)
from gslb.model import State

NAMES = ("eu", "us", "ap")


def seen(*periods, uptimes=None):
    """What is known after these periods: seconds, and the regions that were up."""
    uptimes = uptimes or Uptimes()
    now = max(1000.0, uptimes.seen_at)
    for seconds, up in periods:
        for _ in range(int(seconds)):
            now += 1.0
            uptimes.observe({name: name in up.split() for name in NAMES}, (), now)
    return uptimes


def last(*periods, uptimes=None):
    return seen(*periods, uptimes=uptimes).good_before_fall(NAMES)


def test_last_good_regions_were_up_a_minute_within_ten_minutes_of_the_outage():
    assert last((61, "eu us ap"), (30, "us ap"), (30, "ap"), (5, "")) == NAMES
    assert last((61, "eu us"), (WINDOW_S - 1, "us")) == ("eu", "us")
    assert last((61, "eu us"), (WINDOW_S + 2, "us")) == ("us",)
    assert last((61, "eu us"), (GOOD_S, "ap us")) == ("eu", "us"), "ap was up for too short a time"
    assert last((61, "eu us"), (GOOD_S + 1, "ap us")) == NAMES
    assert last() == ()


def test_brief_recoveries_do_not_change_the_last_good_regions():
    assert last((61, "eu us"), (1, ""), *[(50, "ap"), (10, "")] * 20) == ("eu", "us")
    assert last((61, "eu us"), (3600, ""), (61, "ap")) == ("ap",)


def test_last_good_regions_are_computed_per_service():
    uptimes = seen((61, "eu us"), (WINDOW_S + 60, "ap"))
    assert uptimes.good_before_fall(NAMES) == ("ap",)
    assert uptimes.good_before_fall(("eu", "us")) == ("eu", "us")


def test_a_region_that_an_operator_took_out_is_out_until_it_was_up_for_a_minute_again():
    uptimes = seen((61, "eu us ap"))
    uptimes.observe({"eu": False}, ("eu",), 1062.0)
    assert uptimes.good_before_fall(NAMES) == ("us", "ap")
    assert last((59, "eu"), uptimes=uptimes) == ("us", "ap")
    assert last((2, "eu"), uptimes=uptimes) == NAMES


def test_a_restart_forgets_nothing():
    """Another boot has another monotonic clock."""
    uptimes = seen((61, "eu us"), (59, "us ap"))
    saved = uptimes.saved_state(1120.0, 5000.0)
    later = Uptimes()
    later.restore(saved, 7.0, 5030.0)
    assert later.good_before_fall(NAMES) == ("eu", "us")
    later.observe({"ap": True}, (), 8.0)
    assert later.good_before_fall(NAMES) == NAMES, "it was up all the time"
    away = Uptimes()
    away.restore(saved, 7.0, 5000.0 + AWAY_MAX_S)
    away.observe({"ap": True}, (), 8.0)
    assert away.good_before_fall(NAMES) == ("eu", "us")


def test_a_restart_keeps_the_times_of_each_region():
    uptimes = seen((61, "eu"), (WINDOW_S + 2, "us"), (10, "us ap"))
    later = Uptimes()
    later.restore(uptimes.saved_state(uptimes.seen_at, 5000.0), 7.0, 5002.0)
    assert later.seen_at == 5.0
    later.observe({"ap": True}, (), 8.0)
    assert later.good_before_fall(NAMES) == ("us",)


@pytest.mark.parametrize(
    "broken",
    [
        {},
        {"clock_s": 1.0},
        {"up_for_s": {"eu": float("inf")}},
        {"good_ago_s": [1]},
        {"clock_s": "x"},
    ],
)
def test_what_is_broken_on_disk_is_refused(broken):
    whole = to_json(Uptimes().saved_state(0.0, 0.0)) if broken else {}
    if broken == {"clock_s": 1.0}:
        whole = {}
    with pytest.raises(ValidationError):
        from_json(SavedUptimes, {**whole, **broken})


def test_a_region_is_back_once_after_each_loss_that_observers_agree_on():
    lost = LostRegions()
    steps = [
        ({"eu": State.UP, "us": State.DOWN}, {"us"}, []),
        ({"eu": State.UP, "us": State.UP}, (), []),  # it has only started later than this node
        ({"eu": State.DOWN, "us": State.DOWN}, {"us"}, []),
        ({"eu": State.UP, "us": State.UNKNOWN}, (), []),
        ({"eu": State.UP, "us": State.UP}, (), ["us"]),
        ({"eu": State.UP, "us": State.UP}, (), []),
    ]
    for states, agreed, back in steps:
        assert lost.observe(states, agreed, passing=states) == back


def test_a_region_that_was_up_only_by_its_saved_state_has_not_recovered():
    lost = LostRegions()
    lost.observe({"eu": State.UP}, (), passing=())
    lost.observe({"eu": State.DOWN}, {"eu"}, passing=())
    assert lost.observe({"eu": State.UP}, (), passing={"eu"}) == []
