"""Who is evicted when a resource is scarce, and who counts as stalled."""

import pytest

from gslb.common.fair_share import (
    CREDIT_MAX_S,
    GRACE_S,
    PROXY_CREDIT_MAX_S,
    Evictable,
    Progress,
    eviction_order,
    max_min_shares,
)


def test_the_client_that_holds_the_most_loses_its_oldest_first():
    held = {b"many": [5.0, 6.0, 7.0], b"few": [1.0]}
    candidates = [
        Evictable((client, since), client, since)
        for client, times in held.items()
        for since in times
    ]
    order = [candidate.work for candidate in eviction_order(candidates)]
    assert order == [(b"many", 5.0), (b"many", 6.0), (b"few", 1.0), (b"many", 7.0)]


def test_amounts_count_and_not_the_number_of_requests():
    candidates = [
        Evictable("large", b"a", 9.0, 1000),
        *(Evictable("small", b"b", 1.0, 10) for _ in range(50)),
    ]
    assert eviction_order(candidates)[0].work == "large"


def stalled_seconds(step_bytes, every_s):
    """The seconds of two minutes in which a client counts as stalled."""
    progress = Progress(step_bytes, 0.0)
    stalled = []
    for now in range(1, 120):
        progress.observe(step_bytes * (1 + now // every_s), now)
        if progress.stalls_at <= now:
            stalled.append(now)
    return stalled


@pytest.mark.parametrize(("step_bytes", "every_s"), [(600, 1), (8_000, 1), (128_000, 16)])
def test_a_slow_client_is_never_stalled(step_bytes, every_s):
    assert stalled_seconds(step_bytes, every_s) == []


@pytest.mark.parametrize("step_bytes", [0, 1, 100])
def test_a_client_that_trickles_is_stalled(step_bytes):
    assert stalled_seconds(step_bytes, 1)[-117:] == list(range(3, 120))


def test_stall_credit_for_transferred_bytes_is_capped():
    assert Progress(0, 0.0).stalls_at == GRACE_S
    assert Progress(10**9, 0.0).stalls_at == CREDIT_MAX_S
    assert Progress(10**9, 0.0, is_proxied=True).stalls_at == PROXY_CREDIT_MAX_S


def test_a_stalled_client_recovers():
    progress = Progress(0, 0.0)
    progress.observe(0, 50.0)
    assert (progress.moved_at, progress.stalls_at) == (0.0, GRACE_S)
    progress.observe(8_000, 51.0)
    assert progress.moved_at == 51.0 < progress.stalls_at


@pytest.mark.parametrize(
    ("demands", "shares"),
    [
        ((1, 9), (1, 9)),
        ((2, 100), (2, 8)),
        ((100, 1, 50), (5, 1, 4)),
        ((0, 100), (0, 10)),
    ],
)
def test_only_the_largest_demands_are_cut(demands, shares):
    assert max_min_shares(dict(zip("abc", demands, strict=False)), 10) == dict(
        zip("abc", shares, strict=False)
    )
