import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.balancer.limits.token_bucket import TokenBucket


def test_a_full_bucket_gives_its_burst_then_its_rate():
    bucket = TokenBucket(10.0, 5.0)
    state = bucket.empty_state
    waits = []
    for _ in range(6):
        state, wait = bucket.take(state, 100.0)
        waits.append(wait)
    assert waits[:5] == [0.0] * 5
    assert waits[5] == pytest.approx(0.1)
    state, wait = bucket.take(state, 100.0 + waits[5] + 1e-9)
    assert wait == 0.0


def test_a_refusal_takes_nothing():
    bucket = TokenBucket(1.0, 1.0)
    state, _ = bucket.take(bucket.empty_state, 0.0)
    for _ in range(9):
        same, wait = bucket.take(state, 0.5)
        assert (same, wait) == (state, pytest.approx(0.5))


@given(st.integers(1, 50), st.integers(1, 50), st.lists(st.floats(0, 3), max_size=80))
def test_admissions_stay_within_burst_plus_rate_and_advised_wait_suffices(rate, burst, pauses):
    bucket = TokenBucket(float(rate), float(burst))
    state = 0.0
    now = 1_000.0
    admitted_at: list[float] = []
    for pause in pauses:
        now += pause
        state, wait = bucket.take(state, now)
        if wait == 0.0:
            admitted_at.append(now)
        else:
            assert bucket.take(state, now + wait + 1e-9)[1] == 0.0
    for first, start in enumerate(admitted_at):
        for last in range(first, len(admitted_at)):
            assert last - first + 1 <= burst + rate * (admitted_at[last] - start) + 1e-6


def test_a_debt_is_paid_off_first():
    bucket = TokenBucket(10.0, 5.0)
    state = bucket.charge(bucket.empty_state, 14, 100.0)
    assert bucket.take(state, 100.0)[1] == pytest.approx(1.0)
