import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.balancer.limits.concurrency import ConcurrencyLimiter, GradientLimit
from gslb.model import Adaptive


def limiters(workers: int, limit_max: int) -> list[ConcurrencyLimiter]:
    rows = [[0] * 4 for _ in range(workers)]
    return [
        ConcurrencyLimiter(
            "g", limit_max, None, row, 2, [other_row for other_row in rows if other_row is not row]
        )
        for row in rows
    ]


def test_a_fixed_limit_holds_for_all_workers():
    first, second = limiters(2, 3)
    assert [first.enter(1.0), second.enter(1.0), first.enter(1.0), second.enter(1.0)] == [
        0,
        0,
        0,
        2,
    ]
    first.leave(0.1)
    assert second.enter(1.0) == 0
    assert (first.running, second.running) == (1, 2)


def test_lower_priority_requests_may_use_only_part_of_the_limit():
    [limiter] = limiters(1, 10)
    assert [limiter.enter(0.7) for _ in range(8)] == [0] * 7 + [1]
    assert [limiter.enter(0.9) for _ in range(3)] == [0, 0, 1]
    assert [limiter.enter(1.0) for _ in range(2)] == [0, 2]


@given(
    st.integers(1, 4),
    st.integers(1, 8),
    st.lists(st.tuples(st.integers(0, 3), st.booleans()), max_size=80),
)
def test_never_more_than_the_limit_and_nothing_is_lost(workers, limit_max, moves):
    all_limiters = limiters(workers, limit_max)
    inside = [0] * workers
    for number, enters in moves:
        index = number % workers
        if enters:
            if all_limiters[index].enter(1.0) == 0:
                inside[index] += 1
        elif inside[index]:
            all_limiters[index].leave(None)
            inside[index] -= 1
        assert sum(inside) <= limit_max + workers - 1
        assert [limiter.running for limiter in all_limiters] == inside


def test_who_leaves_once_too_often_counts_nothing_below_zero():
    [limiter] = limiters(1, 1)
    limiter.leave(None)
    assert limiter.running == 0


def run(
    gradient: GradientLimit, seconds: float, running: int, ticks: int, start: float = 0.0
) -> float:
    for tick in range(ticks):
        for _ in range(10):
            gradient.ended(seconds, running)
        gradient.tick(start + tick * 0.25)
    return gradient.limit


def test_an_adaptive_limit_grows_while_latency_stays():
    gradient = GradientLimit(Adaptive(10, 200), 1, 0.0)
    assert run(gradient, 0.01, 200, 400) == 200.0


def test_it_shrinks_when_latency_rises_and_stays_within_its_limits():
    gradient = GradientLimit(Adaptive(10, 200), 1, 0.0)
    run(gradient, 0.01, 200, 100)
    before = gradient.limit
    assert run(gradient, 0.2, 200, 60) < before / 3
    assert gradient.limit >= 10


def test_it_does_not_grow_unused():
    gradient = GradientLimit(Adaptive(10, 200), 1, 0.0)
    assert run(gradient, 0.01, 2, 50) == 10.0


def test_adaptive_limit_grows_with_few_samples_per_tick():
    gradient = GradientLimit(Adaptive(10, 200), 1, 0.0)
    for tick in range(50):
        gradient.ended(0.01, 200)
        if tick % 4 == 3:
            gradient.tick(tick * 0.25)
    assert gradient.limit > 10.0  # they were kept for a later tick, not lost


def test_baseline_latency_expires_after_the_window():
    gradient = GradientLimit(Adaptive(10, 200), 1, 0.0)
    run(gradient, 0.01, 200, 20)
    run(gradient, 0.05, 200, 400, start=100.0)
    assert gradient.limit > 100


def test_one_worker_can_use_the_whole_range_of_an_adaptive_limit():
    rows = [[0, 0] for _ in range(4)]
    busy, other, *_ = (
        ConcurrencyLimiter(
            "a", 0, GradientLimit(Adaptive(20, 100), 4, 0.0), row, 0, rows[:n] + rows[n + 1 :], 1
        )
        for n, row in enumerate(rows)
    )
    assert [busy.enter(1.0) for _ in range(30)].count(0) == 20
    assert other.enter(1.0) != 0

    run(busy.gradient, 0.01, 100, 400)
    busy.tick(100.0)
    assert [other.enter(1.0) for _ in range(200)].count(0) == 80


def test_limiter_enforces_the_adaptive_limit_and_feeds_it_latency():
    cells = [0] * 3
    limiter = ConcurrencyLimiter("g", 0, GradientLimit(Adaptive(2, 2), 1, 0.0), cells, 0)
    assert [limiter.enter(1.0) for _ in range(3)] == [0, 0, 2]
    limiter.leave(0.5)
    assert limiter.gradient._sum_s == pytest.approx(0.5)
