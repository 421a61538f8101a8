from hypothesis import given
from hypothesis import strategies as st

from gslb.balancer.limits.concurrency import ConcurrencyLimiter


def limiters(workers: int, limit_max: int) -> list[ConcurrencyLimiter]:
    rows = [[0] * 4 for _ in range(workers)]
    return [
        ConcurrencyLimiter(
            "g", limit_max, row, 2, [other_row for other_row in rows if other_row is not row]
        )
        for row in rows
    ]


def test_a_fixed_limit_holds_for_all_workers():
    first, second = limiters(2, 3)
    assert [limiter.enter() for limiter in (first, second) * 2] == [True, True, True, False]
    first.leave()
    assert second.enter()
    assert (first.running, second.running) == (1, 2)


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
            if all_limiters[index].enter():
                inside[index] += 1
        elif inside[index]:
            all_limiters[index].leave()
            inside[index] -= 1
        assert sum(inside) <= limit_max + workers - 1
        assert [limiter.running for limiter in all_limiters] == inside


def test_who_leaves_once_too_often_counts_nothing_below_zero():
    [limiter] = limiters(1, 1)
    limiter.leave()
    assert limiter.running == 0
