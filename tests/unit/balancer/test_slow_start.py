from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.balancer.pool import PoolState
from gslb.balancer.selection.algorithm import ALGORITHMS
from gslb.balancer.slow_start import STEPS, SlowStarts
from gslb.model import Pool, Server, SlowStart, State

A = Server("a", "127.0.0.1", 1, 4)
B = Server("b", "127.0.0.1", 2, 2)
BOTH = {"a": A, "b": B}


def test_servers_are_unchanged_when_none_is_in_slow_start():
    ramps = SlowStarts()
    assert not ramps
    assert ramps.divide(BOTH) == BOTH
    assert not ramps.step(1e9)


def test_a_server_gets_its_share_by_steps():
    ramps = SlowStarts()
    ramps.start("a", SlowStart(10.0), 100.0)
    shares = []
    for tenths in range(101):
        ramps.step(100.0 + tenths / 10)
        ramps.divide(BOTH)
        shares.append(ramps.factors.get("a", 1.0))
    assert shares[0] == 0.1
    assert shares == sorted(shares)
    assert len(set(shares)) == STEPS  # 0 % and 10 % are one: INITIAL_SHARE
    assert shares[-1] == 1.0
    assert not ramps
    assert ramps.divide(BOTH) == BOTH


def test_step_returns_whether_weights_changed():
    ramps = SlowStarts()
    ramps.start("a", SlowStart(10.0), 0.0)
    assert [ramps.step(now) for now in (0.5, 1.0, 1.5, 2.0, 10.0, 11.0)] == [
        False,
        True,
        False,
        True,
        True,
        False,
    ]


@given(st.floats(0, 26.9))
def test_the_share_grows_linearly_from_a_tenth(seconds):
    ramps = SlowStarts()
    ramps.start("a", SlowStart(30.0), 0.0)
    ramps.step(seconds)
    done = int(seconds / 3.0 + 1e-9) / STEPS
    expected = max(0.1, done)
    ramps.divide(BOTH)
    assert ramps.factors == {"a": expected}


def test_a_second_start_begins_anew():
    ramps = SlowStarts()
    ramps.start("a", SlowStart(10.0), 0.0)
    ramps.step(8.0)
    ramps.start("a", SlowStart(10.0), 8.0)
    ramps.divide(BOTH)
    assert ramps.factors == {"a": 0.1}


def test_every_nth_request_is_for_a_server_in_slow_start():
    """Weights 4 and 2, one tenth of 4: 0.4 of 2.4, and half of 4 later. A step keeps what was waited for."""
    ramps = SlowStarts()
    ramps.start("a", SlowStart(10.0), 0.0)
    assert ramps.divide(BOTH) == {"b": B}
    assert [ramps.next() for _ in range(12)].count(A) == 2
    ramps.step(5.0)
    ramps.divide(BOTH)
    assert [ramps.next() for _ in range(12)].count(A) == 6


def test_steps_that_are_shorter_than_the_wait_still_give_requests():
    many = {f"s{n}": Server(f"s{n}", "127.0.0.1", n, 1) for n in range(100)}
    ramps = SlowStarts()
    ramps.start("s0", SlowStart(1000.0), 0.0)
    picked_count = 0
    # a request a second, and another server changes every 10 s: 1 of 200 on average
    for now in range(1000):
        if now % 10 == 0:
            ramps.step(float(now))
            ramps.divide(many)
        picked_count += ramps.next() is not None
    assert picked_count == pytest.approx(4.6, abs=1)


def test_a_server_that_waited_for_its_first_check_starts_slowly_then():
    pool = Pool("web", (A, B), ALGORITHMS.get("round_robin")(), slow_start=SlowStart(10.0))
    state = PoolState(replace(pool, servers=(B,)))
    state.update(pool, {"web/a": State.UNKNOWN}, now=0.0)
    state.sweep(9.0)
    state.update(pool, {}, now=9.0)
    # 0.4 of 2.4, not nearly 4 of 6
    assert [state.pick(None, 9.0).id for _ in range(24)].count("a") == 4


def test_if_all_are_in_slow_start_they_are_compared_with_each_other():
    ramps = SlowStarts()
    ramps.start("a", SlowStart(10.0), 0.0)
    ramps.start("b", SlowStart(10.0), 0.0)
    assert ramps.divide(BOTH) == BOTH
    ramps.start("b", SlowStart(10.0), 4.0)
    ramps.step(4.0)
    assert ramps.divide(BOTH) == {"a": A}
    assert ramps.factors == {"b": 0.25}


def test_a_server_that_leaves_during_its_slow_start_gets_nothing():
    ramps = SlowStarts()
    ramps.start("a", SlowStart(10.0), 0.0)
    ramps.divide(BOTH)
    assert ramps.divide({"b": B}) == {"b": B}
    assert not any(ramps.next() for _ in range(100))
