"""Each client network has one vote, and the work for them is bounded."""

from collections import defaultdict

import pytest

from gslb.health.outcomes import (
    PRECISE_VOTES,
    SAMPLED_MAX,
    VOTES_S,
    OutcomeCounts,
    OutcomeWindow,
    RequestGroup,
    Score,
    VoteTally,
)

GROUP = RequestGroup("www.example.com", "web")


def sample(good=(), failed=(), path=b"/", bad_path=b"/", **options):
    tally = VoteTally()
    for network in good:
        tally.add_good(network, path)
    for network in failed:
        tally.add_bad(network, bad_path, is_slow=False)
        tally.add_failure(network)
    return tally.sample(GROUP, **options)


def test_a_network_has_one_vote_however_many_requests_it_sends():
    taken = sample(good=range(1, 10), failed=[0] * 991)
    assert taken.counts == OutcomeCounts(requests=1000, failed=991)
    score = Score.of(taken.votes * 3)
    assert (score.bad, score.networks, score.bad_networks) == (pytest.approx(0.1), 10, 1)


def test_a_slow_request_that_fails_later_is_one_bad_outcome():
    window = OutcomeWindow()
    first, second = VoteTally(), VoteTally()
    first.add_bad(1, b"/", is_slow=True)
    second.add_failure(1)
    window.add(first.sample(GROUP), 1.0)
    window.add(second.sample(GROUP), 2.0)
    assert window.counts(0.0) == OutcomeCounts(requests=1, slow=1, failed=1)
    assert window.counts(1.0).failed_share == 1.0
    assert window.score(2.0) == Score(bad=1.0, slow=1.0, failed=1.0, networks=1, bad_networks=1)


def test_a_response_that_breaks_in_a_later_second_votes_as_bad():
    first, second = VoteTally(), VoteTally()
    first.add_good(1, b"/")
    second.turn_bad(1, b"/")
    earlier, later = (tally.sample(GROUP).votes for tally in (first, second))
    assert Score.of(earlier + later).bad == Score.of(later).bad == 1.0


def test_a_score_is_the_mean_of_the_shares_of_the_networks():
    tally = VoteTally()
    for _ in range(2):
        tally.add_bad(1, b"/", is_slow=True)
        tally.add_good(1, b"/")
        tally.add_good(2, b"/")
        tally.add_refusal(2)
    tally.add_failure(1)
    votes = tally.sample(GROUP).votes
    assert Score.of(votes + tally.sample(GROUP).votes) == Score(
        bad=0.25, slow=0.25, failed=0.125, spread=0.25, networks=2, bad_networks=1
    )
    assert [vote.refused for vote in votes] == [0, 2]


def test_a_score_leaves_out_the_samples_from_before_a_cut():
    window = OutcomeWindow()
    window.add(sample(failed=[1]), 1.0)
    window.add(sample(good=[2]), 2.0)
    assert (window.score(2.0).bad, window.score(2.0, since=1.0).bad) == (0.5, 0.0)
    assert window.counts(1.0) == OutcomeCounts(requests=1)


def test_a_request_that_is_passed_on_votes_but_is_not_counted_twice():
    tally = VoteTally()
    tally.add_passed_on(1, b"/")
    taken = tally.sample(GROUP)
    assert (taken.counts, Score.of(taken.votes).bad) == (OutcomeCounts(), 1.0)


def test_a_sample_of_many_networks_is_small_and_representative():
    taken = sample(good=range(7000), failed=range(7000, 10_000))
    assert len(taken.votes) <= SAMPLED_MAX
    assert Score.of(taken.votes).bad == pytest.approx(0.3, abs=0.02)
    assert taken.counts == OutcomeCounts(requests=10_000, failed=3000)


def test_one_network_adds_only_so_much_to_the_load():
    allowances = defaultdict(lambda: 10)
    assert sample(good=[0] * 1000 + [1, 2], allowances=allowances).load == 12
    assert sample(good=range(1000), allowances=allowances).load == 999  # another service


@pytest.mark.parametrize(
    ("bad_path", "failing", "is_one_url"),
    [(b"/export?id=1", 30, True), (b"/?page=2", 30, False), (b"/export", 60, False)],
    ids=["one of several", "the only one", "most requests"],
)
def test_a_broken_url_is_told_from_a_broken_pool(bad_path, failing, is_one_url):
    taken = sample(good=range(failing, 100), failed=range(failing), bad_path=bad_path)
    assert Score.of(taken.votes).is_one_url is is_one_url


def test_failures_of_two_urls_are_not_those_of_one():
    samples = (
        sample(good=range(20, 100)),
        sample(failed=range(10), bad_path=b"/export"),
        sample(failed=range(10, 20), bad_path=b"/import"),
    )
    assert not Score.of(vote for taken in samples for vote in taken.votes).is_one_url


def test_a_broken_url_is_recognized_if_its_clients_also_ask_for_others():
    good = sample(good=[*range(100)] * 3)
    failed = sample(failed=[*range(100)] * 2, bad_path=b"/export")
    for votes in (good.votes + failed.votes, failed.votes + good.votes):
        assert Score.of(votes).is_one_url


def test_a_busy_pool_is_scored_by_its_last_seconds_and_a_quiet_one_by_minutes():
    busy, quiet = OutcomeWindow(), OutcomeWindow()
    for second in range(100):
        busy.add(sample(good=range(50)) if second < 98 else sample(failed=range(50)), second)
        busy.expire(second)
        if second % 10 == 0:
            quiet.add(sample(failed=[second]), second)
    assert busy.score(99).bad == 1.0
    assert busy.score(99, enough=10 * PRECISE_VOTES).bad == pytest.approx(100 / PRECISE_VOTES)
    assert quiet.score(99).bad_networks == 10
    quiet.expire(90 + VOTES_S)
    assert not quiet
