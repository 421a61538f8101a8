"""Each client network has one vote, and the work for them is bounded."""

from collections import defaultdict

import pytest

from gslb.health.passive.passive_checks import (
    PATHS_MAX,
    PRECISE_VOTES,
    SAMPLED_MAX,
    VOTES_S,
    WORKING_BALANCE,
    PathHistory,
    RequestCounts,
    RequestGroup,
    SampleWindow,
    Score,
    Vote,
    VoteTally,
    has_few_sources,
)

GROUP = RequestGroup("www.example.com", "web")


def sample(good=(), failed=(), path=b"/", bad_path=b"/", **options):
    tally = VoteTally()
    for network in good:
        tally.add_good(network, path)
    for network in failed:
        tally.add_failure(network, bad_path)
    return tally.sample(GROUP, **options)


def test_a_network_has_one_vote_however_many_requests_it_sends():
    taken = sample(good=range(1, 10), failed=[0] * 991)
    assert taken.counts == RequestCounts(requests=1000, failed=991)
    score = Score.of(taken.votes * 3)
    assert (score.bad, score.networks, score.bad_networks) == (pytest.approx(0.1), 10, 1)


def test_a_slow_request_that_fails_later_is_one_bad_outcome():
    window = SampleWindow()
    first, second = VoteTally(), VoteTally()
    first.add_slow(1, b"/")
    second.turn_failed(1, b"/", was_slow=True)
    window.add(first.sample(GROUP), 1.0)
    window.add(second.sample(GROUP), 2.0)
    assert window.counts(0.0) == RequestCounts(requests=1, slow=1, failed=1)
    assert window.counts(1.0).error_rate == 1.0
    assert window.score(2.0) == Score(
        bad=1.0, slow=1.0, failed=1.0, networks=1, bad_networks=1, failed_networks=1, requests=1
    )


def test_a_response_that_breaks_in_a_later_second_votes_as_bad():
    first, second = VoteTally(), VoteTally()
    first.add_good(1, b"/")
    second.turn_failed(1, b"/", was_slow=False)
    earlier, later = (tally.sample(GROUP).votes for tally in (first, second))
    assert Score.of(earlier + later).bad == Score.of(later).bad == 1.0


def test_a_score_is_the_mean_of_the_shares_of_the_networks():
    tally = VoteTally()
    for _ in range(2):
        tally.add_slow(1, b"/")
        tally.add_good(1, b"/")
        tally.add_good(2, b"/")
        tally.add_refusal(2)
    tally.turn_failed(1, b"/", was_slow=True)
    votes = tally.sample(GROUP).votes
    assert Score.of(votes + tally.sample(GROUP).votes) == Score(
        bad=0.25,
        slow=0.25,
        failed=0.125,
        spread=0.25,
        networks=2,
        bad_networks=1,
        failed_networks=1,
        failed_spread=0.125,
        requests=12,
    )
    assert [vote.refused for vote in votes] == [0, 2]


def test_a_score_leaves_out_the_samples_from_before_a_cut():
    window = SampleWindow()
    window.add(sample(failed=[1]), 1.0)
    window.add(sample(good=[2]), 2.0)
    assert (window.score(2.0).bad, window.score(2.0, since=1.0).bad) == (0.5, 0.0)
    assert window.counts(1.0) == RequestCounts(requests=1)


def test_a_request_that_is_passed_on_votes_but_is_not_counted_twice():
    tally = VoteTally()
    tally.add_passed_on(1, b"/")
    taken = tally.sample(GROUP)
    assert (taken.counts, Score.of(taken.votes).failed) == (RequestCounts(), 1.0)


def test_a_sample_of_many_networks_is_small_and_representative():
    taken = sample(good=range(7000), failed=range(7000, 10_000))
    assert len(taken.votes) <= SAMPLED_MAX
    assert Score.of(taken.votes).bad == pytest.approx(0.3, abs=0.02)
    assert taken.counts == RequestCounts(requests=10_000, failed=3000)


def test_one_network_adds_only_so_much_to_the_load():
    allowances = defaultdict(lambda: 10)
    assert sample(good=[0] * 1000 + [1, 2], allowances=allowances).load == 12
    assert sample(good=range(1000), allowances=allowances).load == 999  # another service


def hanging(good=(), slow=(), abandoned=(), path=b"/poll"):
    tally = VoteTally()
    for network in good:
        tally.add_good(network, b"/")
    for network in slow:
        tally.add_slow(network, path)
    for network in abandoned:
        tally.turn_failed(network, path, was_slow=True)
        tally.add_abandoned(network)
    return tally.sample(GROUP)


def test_clients_that_give_up_count_although_their_networks_have_sent_nothing_since():
    votes = hanging(good=range(35), slow=range(35, 50), abandoned=range(50, 65)).votes
    assert Score.of(votes).failed == pytest.approx(0.3)


def test_clients_that_give_up_after_the_end_of_a_fault_do_not_prolong_it():
    assert Score.of(hanging(good=range(50), abandoned=range(50, 100)).votes).failed == 0


@pytest.mark.parametrize(
    ("has_worked", "failing", "ignored"),
    [(False, 30, {b"/export"}), (True, 30, set()), (False, 80, set())],
    ids=["never", "until now", "nearly all requests"],
)
def test_a_path_is_ignored_only_if_it_has_never_worked(has_worked, failing, ignored):
    history = PathHistory()
    history.add(sample(good=range(WORKING_BALANCE * has_worked), path=b"/export").votes)
    votes = sample(good=range(failing, 100), failed=range(failing), bad_path=b"/export?a=1").votes
    history.add(votes)
    assert history.always_bad(votes) == ignored


def test_the_only_path_is_never_ignored():
    votes = sample(good=range(50), failed=range(50, 100)).votes
    assert PathHistory().always_bad(votes) == set()


def test_at_most_one_failing_and_one_slow_path_are_ignored():
    samples = (
        hanging(good=range(40, 100), slow=range(10)),
        sample(failed=range(10, 30), bad_path=b"/export"),
        sample(failed=range(30, 40), bad_path=b"/import"),
    )
    votes = [vote for taken in samples for vote in taken.votes]
    assert PathHistory().always_bad(votes) == {b"/poll", b"/export"}


@pytest.mark.parametrize(("is_requested", "ignored"), [(True, set()), (False, {b"/api"})])
def test_made_up_paths_displace_only_those_that_nobody_requests(is_requested, ignored):
    history = PathHistory()
    history.add(sample(good=range(WORKING_BALANCE), path=b"/api").votes)
    for number in range(2 * PATHS_MAX):
        history.add(sample(good=[1], path=b"/" + "/".join(f"{number:03}").encode()).votes)
        history.add(sample(good=[2] * is_requested, path=b"/api").votes)
    assert history.always_bad(sample(good=[1], failed=[2], bad_path=b"/api").votes) == ignored


def test_a_scanner_that_gets_404_displaces_no_path_that_has_worked():
    history = PathHistory()
    history.add(sample(good=range(WORKING_BALANCE), path=b"/api").votes)
    for number in range(2 * PATHS_MAX):
        history.add([Vote(1, 1, 0, 0, 0, good_path=b"/%d" % number, refused=1)])
    assert not history.has_never_worked(b"/api")


def test_abandoned_long_polls_are_counted_but_neither_move_clients_nor_page():
    window = SampleWindow()
    window.ignored_paths = frozenset({b"/poll"})
    window.add(hanging(good=range(10), slow=range(5), abandoned=range(3, 8)), 1.0)
    assert (window.score(1.0).bad, window.counts(0.0).failed) == (0, 5)
    assert sum(vote.failed for vote in window.votes_on_failures(1.0, 0.0)) == 0


def test_the_timeouts_of_an_ignored_path_and_other_abandoned_requests_still_page():
    window = SampleWindow()
    window.ignored_paths = frozenset({b"/poll"})
    timed_out = VoteTally()
    timed_out.turn_failed(1, b"/poll", was_slow=True)
    window.add(timed_out.sample(GROUP), 1.0)
    window.add(hanging(abandoned=[2], path=b"/cart"), 1.0)
    assert sum(vote.failed for vote in window.votes_on_failures(1.0, 0.0)) == 2


@pytest.mark.parametrize(
    ("good", "failed", "share", "expected"),
    [
        (range(90), [0] * 30, 0.25, True),
        (range(90), [0, 1, 2, 3] * 10 + [4], 0.3, True),
        (range(90), [], 0.25, True),
        (range(90), range(10), 0.1, False),
        (range(90), [0] * 500 + [*range(10, 30)], 0.85, False),
        ([], [0, 1, 2] * 30, 1.0, False),
        ([0] * 70, [0] * 30, 0.3, False),
        (range(90), [], 0.002, False),
    ],
    ids=[
        "one client",
        "scanners",
        "the client is not in the selection",
        "everybody",
        "a scanner beside a real fault",
        "three customers",
        "behind a proxy",
        "too few votes to tell",
    ],
)
def test_the_failures_of_a_few_networks_are_recognized(good, failed, share, expected):
    assert has_few_sources(sample(good, failed).votes, share, tolerated=0.05) is expected


@pytest.mark.parametrize(
    ("networks", "requests", "failed", "path", "are_strangers"),
    [
        pytest.param(24, 5, 5, b"/broken", True, id="only a broken URL"),
        pytest.param(24, 5, 5, b"/cart", False, id="a URL that has worked"),
        pytest.param(24, 5, 4, b"/broken", False, id="also other URLs"),
        pytest.param(24, 1, 1, b"/broken", False, id="a single request"),
        pytest.param(60, 5, 5, b"/broken", False, id="many networks"),
    ],
)
def test_which_networks_are_strangers(networks, requests, failed, path, are_strangers):
    served = [Vote(network, 1, 0, 0, 0) for network in range(100, 250)]
    failing = [Vote(n, requests, failed, 0, failed, failed_path=path) for n in range(networks)]
    share = networks * failed / (len(served) + networks * requests)
    assert (
        has_few_sources(served + failing, share, 0.05, broken_paths={b"/broken"}) is are_strangers
    )


def test_a_busy_pool_is_scored_by_its_last_seconds_and_a_quiet_one_by_minutes():
    busy, quiet = SampleWindow(), SampleWindow()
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


def test_a_window_that_has_forgotten_its_votes_keeps_as_many_as_before():
    window = SampleWindow()
    for second in range(20):
        window.add(sample(good=range(50)), second)
        if second == 10:
            window.forget_votes(until=second)
        window.expire(second)
    assert len(window.all_votes(20, -1, PRECISE_VOTES)) == PRECISE_VOTES
