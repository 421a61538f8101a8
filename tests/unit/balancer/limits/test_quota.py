import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gslb.balancer.limits.quota import ADVANCE_S, REQUESTS_MAX, QuotaSpender, quota_size
from gslb.balancer.limits.rate import LocalRateLimiter, meter_of
from gslb.model import RateLimit

LIMIT = RateLimit("api", "client_ip", 100, 1.0, 40)


def limit(**options) -> RateLimit:
    return RateLimit(
        "api", "client_ip", options.pop("count", 100), 1.0, options.pop("burst", 40), **options
    )


@pytest.mark.parametrize(
    ("options", "workers", "expected"),
    [
        ({}, 2, 10),
        ({}, 8, 5),
        ({"quota": 7}, 2, 7),
        ({"burst": 1}, 4, 1),
        ({"count": 1000, "burst": 10}, 4, 10),
    ],
)
def test_how_large_a_quota_is(options, workers, expected):
    assert quota_size(limit(**options), workers) == expected


def exchange(spender: QuotaSpender, counted: LocalRateLimiter, now: float) -> None:
    """Control answers at once."""
    for request in spender.take_requests():
        spender.granted(
            request.key,
            *counted.grant(request.key, request.want, request.minimum, request.charge, now),
            now,
        )


def test_a_worker_opens_with_a_quota_and_asks_when_half_is_left():
    spender = QuotaSpender(limit(quota=10), 2)
    for _ in range(4):
        assert spender.admit(b"a", 0.0) == 0.0
    assert spender.take_requests() == []
    spender.admit(b"a", 0.0)
    [request] = spender.take_requests()
    assert (request.key, request.want, request.minimum, request.charge) == (b"a", 5, 5, 10)
    assert spender.take_requests() == []  # nobody asks twice
    for _ in range(5):
        assert spender.admit(b"a", 0.0) == 0.0
    assert spender.admit(b"a", 0.0) == ADVANCE_S
    spender.granted(b"a", 5, 0.04, 0.0)
    assert spender.admit(b"a", 0.0) == pytest.approx(0.05)
    assert spender.admit(b"a", 0.04) == 0.0


@settings(max_examples=50)
@given(
    st.integers(1, 4),
    st.lists(st.tuples(st.integers(0, 3), st.floats(0, 0.05), st.booleans()), max_size=300),
    st.sampled_from(["token_bucket", "sliding_window"]),
)
def test_never_more_than_the_limit_in_the_module(workers, moves, algorithm):
    rule = limit(algorithm=algorithm, burst=40 if algorithm == "token_bucket" else 100)
    spenders = [QuotaSpender(rule, workers) for _ in range(workers)]
    counted = LocalRateLimiter(meter_of(rule))
    now = 1_000.0
    admitted = 0
    for index, pause, answered in moves:
        now += pause
        for _ in range(3):
            admitted += spenders[index % workers].admit(b"a", now) == 0.0
        if answered:
            for spender in spenders:
                exchange(spender, counted, now)
    time_s = now - 1_000.0
    max_admitted = 40 + 100 * time_s if algorithm == "token_bucket" else 100 * (2 + int(time_s))
    assert admitted <= max_admitted + workers * spenders[0].quota


def test_who_uses_it_all_gets_all_of_it():
    spenders = [QuotaSpender(LIMIT, 2) for _ in range(2)]
    counted = LocalRateLimiter(meter_of(LIMIT))
    admitted = 0
    now = 0.0
    for step in range(4_000):
        now = step * 0.001
        admitted += spenders[step % 2].admit(b"a", now) == 0.0
        for spender in spenders:
            exchange(spender, counted, now)
    assert admitted == pytest.approx(40 + 100 * 4, rel=0.05)


def test_control_is_away_and_comes_back():
    spender = QuotaSpender(LIMIT, 4)
    spender.use_local()
    spender.use_local()
    admitted = sum(spender.admit(b"a", 0.0) == 0.0 for _ in range(100))
    assert admitted == 10  # a fourth of the burst
    assert spender.left(b"a", 0.0)[0] == 0
    spender.use_shared()
    assert spender.admit(b"b", 0.0) == 0.0


def test_a_grant_of_another_era_is_lost():
    spender = QuotaSpender(limit(quota=2), 1)
    spender.admit(b"a", 0.0)
    spender.take_requests()
    spender.use_local()
    spender.use_shared()
    spender.granted(b"a", 100, 0.0, 0.0)
    spender.granted(b"unknown", 100, 0.0, 0.0)
    assert sum(spender.admit(b"a", 0.0) == 0.0 for _ in range(10)) == 1


def test_the_table_and_a_message_are_bounded():
    spender = QuotaSpender(limit(quota=1), 1, keys_max=2_000)
    for number in range(3_000):
        spender.admit(b"%d" % number, 0.0)
    assert len(spender) == 2_000
    assert len(spender.take_requests()) == REQUESTS_MAX
    assert len(spender.take_requests()) == 2_000 - REQUESTS_MAX


def test_what_a_worker_holds():
    spender = QuotaSpender(limit(quota=4), 1)
    assert spender.left(b"a", 0.0) == (4, 0.0)
    spender.admit(b"a", 0.0)
    assert spender.left(b"a", 0.0) == (3, 0.0)
