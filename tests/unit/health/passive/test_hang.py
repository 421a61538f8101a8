"""When the requests for which clients are still waiting count as failed."""

import math

import pytest

from gslb.health.passive.hang import is_hanging
from gslb.health.passive.outcome_history import OutcomeHistory
from gslb.health.passive.sample_window import SampleWindow
from gslb.health.passive.samples import RequestGroup
from gslb.health.passive.score import NETWORKS_MIN
from gslb.health.passive.tally import VoteTally
from gslb.health.passive.usual_speed import QUICK_UPDATES_MAX

ALL = range(20)


class Pool:
    def __init__(self):
        self.window = SampleWindow()
        self.history = OutcomeHistory()
        self.now = 0

    def run(self, seconds, *, good=(), slow=(), overdue=(), answered=(), timed_out=(), path=b"/"):
        """Repeat a second with requests from these networks. Return the error rate for spillover."""
        tally = VoteTally()
        for network in good:
            tally.add_good(network, b"/")
        for network in slow:
            tally.add_slow(network, path)
        for network in overdue:
            tally.add_overdue(network, path)
        for network in answered:
            tally.add_late_answer(network, path)
        for network in timed_out:
            tally.turn_failed(network, path, was_slow=True)
        sample = tally.sample(RequestGroup("www", "web"))
        for _ in range(seconds):
            self.now += 1
            self.window.add(sample, self.now)
            self.history.add(sample, self.now)
            self.window.is_hanging = is_hanging(
                self.window, self.history, self.now, has_moved=False
            )
            self.history.speed.update(self.window, NETWORKS_MIN, self.now)
        return self.window.score(self.now).failed


@pytest.fixture
def pool():
    pool = Pool()
    pool.run(30, good=ALL)
    return pool


def test_slow_requests_fail_for_as_long_as_most_become_overdue(pool):
    assert pool.run(8, slow=ALL) == 0
    assert pool.run(2, slow=ALL, overdue=ALL) == 1
    assert pool.run(QUICK_UPDATES_MAX, slow=ALL, overdue=ALL) == 1
    assert pool.window.counts(0).failed == 0
    assert pool.run(2, slow=ALL) == 0


@pytest.mark.rule(24)
def test_a_pool_does_not_hang_while_it_answers_its_overdue_requests(pool):
    assert pool.run(3, slow=ALL, overdue=ALL) == 1
    assert pool.run(10, slow=ALL, overdue=ALL, answered=ALL[:8]) == 0
    assert pool.run(2, slow=ALL, overdue=ALL) == 1


@pytest.mark.parametrize("answered", [ALL[:5], [0] * 500], ids=["long polls", "one client"])
def test_a_few_late_answers_do_not_hide_a_hang(pool, answered):
    assert pool.run(5, slow=ALL, overdue=ALL, answered=answered) == 1


def test_four_networks_cannot_hide_the_hang_of_a_quiet_pool(pool):
    assert pool.run(5, slow=ALL[:8], overdue=ALL[:8], answered=ALL[:4]) == 1


def test_seconds_without_requests_do_not_make_a_pool_quick():
    pool = Pool()
    pool.run(1, good=ALL[:5])
    pool.run(100)
    pool.run(8, good=ALL[:5], slow=ALL[5:])
    assert pool.run(5, good=ALL[:5], slow=ALL[5:], overdue=ALL[5:]) == 0


def test_seconds_without_requests_do_not_make_a_pool_slow(pool):
    pool.run(2, slow=ALL)
    pool.run(100)
    assert pool.run(2, slow=ALL, overdue=ALL) == 1


def test_a_request_does_not_fail_again_when_it_times_out(pool):
    pool.run(2, slow=ALL, overdue=ALL)
    pool.run(2, timed_out=ALL)
    assert sum(vote.failed for vote in pool.window.votes_on_failures(pool.now, -math.inf)) == 40


@pytest.mark.rule(24)
@pytest.mark.parametrize(
    "requests",
    [
        {"good": ALL[8:], "slow": ALL[:8], "overdue": ALL[:8]},
        {"slow": range(2000), "overdue": range(2000, 2400)},
        {"slow": [*ALL, *[0] * 500], "overdue": [0] * 500},
        {"slow": ALL, "overdue": ALL, "path": b"/poll"},
    ],
    ids=["a minority", "a minority in a busy pool", "one client", "long polls"],
)
def test_which_overdue_requests_are_slow_and_not_failed(pool, requests):
    assert pool.run(5, **requests) == 0


@pytest.mark.rule(24)
def test_long_polls_may_share_their_url_with_quick_requests():
    pool = Pool()
    pool.run(2, good=ALL[:5])
    pool.run(8, good=ALL[:5], slow=ALL[5:])
    assert pool.run(5, good=ALL[:5], slow=ALL[5:], overdue=ALL[5:]) == 0
