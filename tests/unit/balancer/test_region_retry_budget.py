"""Retries in other regions go on for as long as they succeed."""

import pytest

from gslb.balancer.region_retry_budget import (
    INCIDENT_S,
    LOSSES_MAX,
    PAUSE_S,
    TOKENS_BASE,
    TOKENS_MAX,
    RegionRetryBudget,
)
from gslb.health.passive.samples import RequestGroup
from gslb.health.passive.tally import VoteTally


def retries(budget, results, now=0.0, sources=None):
    """Return how many requests get a retry. Each has other sources, unless they are given."""
    count = 0
    for number, has_won in enumerate(results):
        own = sources or [(now, number)]
        if budget.allows(own, now):
            count += 1
            budget.withdraw(own, now)
            budget.settle(own, now, has_won=has_won)
    return count


def test_region_retries_have_no_limit_while_four_of_five_succeed():
    assert retries(RegionRetryBudget(), [True, True, True, True, False] * 2000) == 10_000


def test_a_region_that_is_no_better_gets_one_retry_a_second():
    budget = RegionRetryBudget()
    counts = [retries(budget, [False] * 100, now) for now in range(4)]
    assert counts == [TOKENS_BASE, 1, 1, 1]


def test_old_successes_pay_for_only_so_many_failures():
    budget = RegionRetryBudget()
    retries(budget, [True] * 10_000)
    assert retries(budget, [False] * 1000) == TOKENS_MAX


def test_one_source_that_keeps_losing_leaves_the_tokens_to_the_others():
    budget = RegionRetryBudget()
    assert retries(budget, [False] * 100, sources=[b"/broken"]) == LOSSES_MAX
    assert retries(budget, [True] * 100) == 100
    assert retries(budget, [False] * 100, PAUSE_S, [b"/broken"]) == 1
    assert retries(budget, [True] * 100, 2 * PAUSE_S, [b"/broken"]) == 100


@pytest.mark.parametrize(
    ("slow", "good", "is_slow"),
    [
        ([1, 2], [3], True),
        ([1], [], False),
        ([1, 2], range(3, 25), False),
        ([1] * 50, range(2, 9), False),
    ],
    ids=["a quiet pool", "one request", "some slow pages", "one client"],
)
def test_hedges_need_a_pool_that_is_slow_as_a_whole(slow, good, is_slow):
    tally = VoteTally()
    for network in slow:
        tally.add_slow(network, b"/")
    for network in good:
        tally.add_good(network, b"/")
    budget = RegionRetryBudget()
    budget.observe(tally.sample(RequestGroup("www", "web")), 0.0)
    assert (budget.is_slow(1.0), budget.is_slow(INCIDENT_S)) == (is_slow, False)


@pytest.mark.parametrize("was_quick", [True, False])
def test_urls_that_are_always_slow_are_not_hedged_and_start_no_hedging(was_quick):
    budget = RegionRetryBudget()
    for now in (0, 10):
        tally = VoteTally()
        add = tally.add_good if was_quick and not now else tally.add_slow
        for network, path in enumerate([b"/report", b"/poll"] * 5):
            add(network, path)
        budget.observe(tally.sample(RequestGroup("www", "web")), now)
    assert budget.is_slow(10) is was_quick
    assert budget.is_always_slow(b"/report") is budget.is_always_slow(b"/poll") is not was_quick
    assert not budget.is_always_slow(b"/new")
