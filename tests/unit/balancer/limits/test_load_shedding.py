import pytest

from gslb.balancer.limits.load_shedding import BATCH, CRITICAL, NORMAL, LoadShedder, priority_of
from gslb.model import Shedding


@pytest.mark.parametrize(
    ("route", "header_value", "trusted", "rank"),
    [
        (NORMAL, None, False, NORMAL),
        (NORMAL, b"batch", False, BATCH),
        (NORMAL, b" Batch ", False, BATCH),
        (NORMAL, b"critical", False, NORMAL),
        (NORMAL, b"critical", True, CRITICAL),
        (CRITICAL, b"normal", False, NORMAL),
        (BATCH, b"nonsense", True, BATCH),
        (BATCH, b"", True, BATCH),
    ],
)
def test_priority_header_can_raise_priority_only_from_trusted_peers(
    route, header_value, trusted, rank
):
    assert priority_of(route, header_value, trusted) == rank


def late(overload: LoadShedder, seconds: float, times: int = 20) -> None:
    for _ in range(times):
        overload.measure(seconds)


def test_lag_sheds_batch_first_then_thins_normal_and_never_critical():
    overload = LoadShedder(Shedding())
    assert not any(overload.refuses(rank) for rank in (CRITICAL, NORMAL, BATCH))
    late(overload, 0.15)
    assert [overload.refuses(rank) for rank in (CRITICAL, NORMAL, BATCH)] == [False, False, True]
    late(overload, 0.4)
    refused = [overload.refuses(NORMAL) for _ in range(100)]
    assert sum(refused) == pytest.approx(50, abs=1)  # 2 · 0.1 / 0.4 of them stay
    assert not overload.refuses(CRITICAL)


def test_one_slow_turn_is_no_overload():
    overload = LoadShedder(Shedding())
    overload.measure(0.15)
    assert not overload.active


def test_it_ends_when_the_loop_is_in_time_again():
    overload = LoadShedder(Shedding())
    late(overload, 1.0)
    assert overload.active
    late(overload, 0.0)
    assert not overload.active


def test_without_shedding_nothing_is_shed():
    overload = LoadShedder(None)
    late(overload, 10.0)
    assert not overload.refuses(BATCH)
    assert overload.shares == (1.0, 1.0, 1.0)


def test_concurrency_share_per_priority_follows_the_config():
    assert LoadShedder(Shedding(0.9, 0.5)).shares == (1.0, 0.9, 0.5)
