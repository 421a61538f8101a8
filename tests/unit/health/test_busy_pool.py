"""A failed check doesn't count while its server answers requests in a busy pool."""

import pytest

from gslb.health.busy_pool import (
    ANSWER_S,
    BURST_CONNECTIONS,
    WAIT_S,
    BusyPool,
    CheckResult,
    RequestTotals,
)

QUICK = CheckResult(passed=True, timeout_share=0.01)
SLOW = CheckResult(passed=True, timeout_share=0.6)
TIMEOUT = CheckResult(passed=False, timeout_share=1.0)
ERROR = CheckResult(passed=False, timeout_share=0.01, may_be_refusal=True)
CLOSED = CheckResult(passed=False, timeout_share=0.01)
SECONDS = 60


def excused(check, *, peers=(SLOW,), answers=10, errors=0, each_s=2.0, tls_connects=0):
    """Return for how many seconds `check` is excused after a slow one. Counts are per second."""
    pool = BusyPool()
    count = 0
    for now in range(SECONDS + 1):
        totals = RequestTotals(
            now * answers, now * errors, now * answers * each_s, now * tls_connects
        )
        for number, result in enumerate(peers):
            pool.excuses(f"peer-{number}", result, RequestTotals(now), 1.0, now)
        count += pool.excuses("web-1", check if now else SLOW, totals, 1.0, now)
    return count


@pytest.mark.parametrize("peers", [(), (SLOW,), (TIMEOUT, QUICK), (ERROR,)])
def test_timeouts_are_excused_as_long_as_the_pool_is_busy(peers):
    assert excused(TIMEOUT, peers=peers) == SECONDS


def test_handshakes_can_keep_a_server_busy_whose_responses_are_quick():
    assert excused(TIMEOUT, each_s=0.01, tls_connects=BURST_CONNECTIONS) == SECONDS


@pytest.mark.parametrize(
    "fault",
    [
        {"answers": 0, "errors": 10},
        {"each_s": 0.01, "tls_connects": BURST_CONNECTIONS - 1},
        {"peers": (QUICK,)},
    ],
)
def test_a_timeout_counts_without_answers_waiting_requests_or_busy_peers(fault):
    assert excused(TIMEOUT, **fault) == 0


def test_an_error_is_excused_only_for_a_while_and_if_requests_are_refused_too():
    assert excused(ERROR, errors=3) == WAIT_S - 1
    assert excused(ERROR) == excused(CLOSED, errors=3) == 0


def test_a_peer_whose_checks_become_slow_no_longer_counts_as_fast():
    pool = BusyPool()
    for now, peer in enumerate((QUICK, QUICK, SLOW)):
        pool.excuses("peer", peer, RequestTotals(now), 4.0, now)
        totals = RequestTotals(now, took_s=2.0 * now)
        assert pool.excuses("web-1", TIMEOUT, totals, 4.0, now) is (peer is SLOW)


def test_requests_wait_if_they_take_half_of_the_checks_timeout():
    for took_s, is_excused in ((1.9, False), (2.0, True)):
        pool = BusyPool()
        pool.excuses("web-1", TIMEOUT, RequestTotals(), 4.0, 0)
        assert pool.excuses("web-1", TIMEOUT, RequestTotals(1, 0, took_s), 4.0, 1) is is_excused


def test_a_server_that_stops_answering_is_excused_only_for_a_moment():
    pool = BusyPool()
    pool.excuses("web-1", TIMEOUT, RequestTotals(), 1.0, 0)
    totals = RequestTotals(1, took_s=2.0)
    results = [pool.excuses("web-1", TIMEOUT, totals, 1.0, now) for now in (1, 1 + ANSWER_S)]
    assert results == [True, False]


def test_removed_servers_are_no_peers():
    pool = BusyPool()
    for now in range(2):
        pool.excuses("gone", QUICK, RequestTotals(now), 1.0, now)
        assert not pool.excuses("web-1", TIMEOUT, RequestTotals(now, took_s=now), 1.0, now)
    pool.keep_only({"web-1"})
    assert pool.excuses("web-1", TIMEOUT, RequestTotals(2, took_s=2), 1.0, 2)
