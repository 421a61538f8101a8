"""The counts of a live drill."""

from collections import Counter

from gslb.health.drill_counts import COHORTS, DrillCounts, Example, Symptom, cohort_of


def test_only_new_requests_and_their_examples_remain_in_a_difference():
    older = DrillCounts(Counter({1: 5}))
    older.add_symptom(1, Symptom.SERVER_ERROR, Example("east", "/", 500))
    newer = DrillCounts.sum([older, DrillCounts(Counter({1: 1, 2: 3}))])
    added = newer.since(older)
    assert (added.requests, added.served, added.examples) == ({1: 1, 2: 3}, 4, {})
    assert not older.since(newer).requests


def test_a_stranger_cannot_tell_which_networks_move_first():
    cohorts = [[cohort_of(network, key) for network in range(2000)] for key in (1, 2)]
    assert set(cohorts[0]) == set(range(COHORTS))
    assert sum(one == other for one, other in zip(*cohorts, strict=True)) < 60
