from collections import Counter

from hypothesis import given
from hypothesis import strategies as st

from gslb.balancer.selection.weighted_sampler import WeightedSampler
from gslb.model import Server

POOL = tuple(Server(f"s{i}", "127.0.0.1", 9000 + i) for i in range(4))


def sampler(weights, now=1.0, servers=POOL) -> WeightedSampler:
    weighted = WeightedSampler()
    weighted.set_weights(weights)
    weighted.seed(servers, now)
    return weighted


@given(st.lists(st.integers(1, 10_000), min_size=1, max_size=60))
def test_the_table_holds_the_weights_exactly(weights):
    weighted = sampler(weights)
    parts = Counter()
    for position, keep in enumerate(weighted._thresholds):
        assert 0 <= keep <= weighted._total
        parts[position] += keep
        parts[weighted._aliases[position]] += weighted._total - keep
    assert [parts[i] for i in range(len(weights))] == [weight * len(weights) for weight in weights]


def test_draws_follow_the_weights():
    weights = (5, 1, 3, 1)
    weighted = sampler(weights)
    drawn = Counter(weighted.sample() for _ in range(10_000))
    off = sum((drawn[i] - weight * 1000) ** 2 / (weight * 1000) for i, weight in enumerate(weights))
    assert off < 16.3  # chi-square, 3 degrees of freedom, one in a thousand


def test_pairs_of_draws_are_as_even_as_single_ones():
    weighted = sampler((1, 1, 1, 1))
    drawn = Counter((weighted.sample(), weighted.sample()) for _ in range(16_000))
    # 15 degrees
    assert sum((drawn[i, j] - 1000) ** 2 / 1000 for i in range(4) for j in range(4)) < 37.7


def test_seed_depends_on_server_ids_and_time_of_first_draw():
    def row(now, servers=POOL):
        weighted = sampler((1, 1, 1, 1), now, servers)
        return [weighted.sample() for _ in range(40)]

    assert row(1.0) == row(1.0)
    assert row(1.0) != row(1.0 + 1e-9)  # two workers
    assert row(1.0) != row(1.0, POOL[:3])


def test_new_weights_apply_to_subsequent_draws():
    weighted = sampler((1,) * 4)
    weighted.sample()
    weighted.set_weights((1, 9))
    assert Counter(weighted.sample() for _ in range(1000))[1] > 800
