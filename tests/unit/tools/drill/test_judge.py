"""Whether clients arrive after DNS has changed. test_steps.py tests the rises, in whole drills."""

from collections import Counter

import pytest

from gslb.health.drill_counts import DrillCounts, DrillGroup, Place
from gslb.tools.drill.judge import Judge

USERS = dict.fromkeys(range(50), 4)


def counts(place, requests):
    return {DrillGroup("www", place): DrillCounts(Counter(requests))}


@pytest.mark.parametrize(
    ("place", "requests", "are_shown", "are_missing"),
    [
        (Place.DIRECT, USERS, True, False),
        (Place.MOVED, USERS, False, False),
        (Place.DIRECT, dict.fromkeys(USERS, 1), False, True),
    ],
)
def test_users_must_arrive_but_a_crawler_may_finish(place, requests, are_shown, are_missing):
    judge = Judge()
    judge.end_baseline(10)
    judge.add(counts(Place.MOVED, USERS | {99: 1000}), now=12)
    judge.expect_arrivals(2, now=12)
    judge.add(counts(place, requests), now=14)
    arrivals = judge.arrivals(2, now=14)["www"]
    assert (arrivals.are_shown, arrivals.are_missing) == (are_shown, are_missing)
