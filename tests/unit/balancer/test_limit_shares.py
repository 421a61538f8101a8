"""Which part of a server's `max_connections` a node may use."""

import pytest

from gslb.balancer.algorithms.round_robin import RoundRobin
from gslb.balancer.limit_shares import LISTED_MAX, SlotUsage, divide, stale_usage_factor, summarize
from gslb.balancer.pool import PoolState
from gslb.model import WHOLE_LIMIT, LimitShare, Pool, Server


def share(own, *others, is_tcp=False):
    return divide(SlotUsage(own), [*map(SlotUsage, others)], 100, is_tcp=is_tcp).typical


@pytest.mark.parametrize(
    ("others", "expected"),
    [([0], 100), ([20], 80), ([100], 50), ([0, 100], 50), ([20, 60], 40), ([35, 35], 33)],
)
def test_an_idle_node_may_use_what_is_left_and_at_least_an_equal_share(others, expected):
    assert share(0, *others) == expected


@pytest.mark.parametrize(
    ("own", "other", "expected"), [(0, 30, 70), (0, 100, 0), (20, 80, 20), (100, 100, 50)]
)
def test_a_node_takes_no_slots_from_the_tcp_connections_of_another(own, other, expected):
    assert share(own, other, is_tcp=True) == expected


def test_a_node_with_many_streams_still_has_slots_for_requests():
    streaming, busy = SlotUsage(70, streams=7), SlotUsage(100)
    assert divide(streaming, [busy], 10, is_tcp=False) == LimitShare(85)
    assert divide(busy, [streaming], 10, is_tcp=False) == LimitShare(30, streams_elsewhere=7)


def test_a_server_that_is_slow_or_has_many_sessions_is_divided_by_itself():
    used = {"a": 1.0, "b": 98.0, "c": 0.0}
    other = summarize(used, used, streams=0)
    assert divide(SlotUsage(), [other], 30, is_tcp=False) == LimitShare(100, {"b": 50})


def test_the_usage_of_a_large_pool_stays_small_and_is_that_of_the_servers_in_use():
    in_use = {f"web-{number}": 60.0 for number in range(1000)}
    backups = {f"backup-{number}": 0.0 for number in range(4000)}
    usage = summarize(in_use | backups, in_use, streams=0)
    assert (usage.typical, len(usage.by_server)) == (60, LISTED_MAX)


@pytest.mark.parametrize(
    ("before", "now", "expected"),
    [(0, 0, 1), (100, 40, 1), (100, 150, 0.5), (100, 300, 0), (0, 9, 0)],
)
def test_only_more_arrivals_take_slots_from_nodes_that_are_not_heard(before, now, expected):
    assert stale_usage_factor(before, now) == expected


def count_slots(pool):
    while server := pool.pick(None, 0.0):
        pool.started(server)
    return sum(pool.running.values())


@pytest.mark.parametrize(
    ("host", "limit", "percent", "expected"),
    [
        ("192.0.2.1", 100, 55, 55),
        ("192.0.2.1", 3, 50, 2),
        ("192.0.2.1", 3, 33, 1),
        ("192.0.2.1", 1, 0, 1),
        ("127.0.0.1", 10, 50, 10),
        ("unix:/run/app.sock", 10, 50, 10),
    ],
)
def test_a_worker_keeps_to_the_share_of_its_node(host, limit, percent, expected):
    pool = PoolState(Pool("web", (Server("a", host, 80, max_connections=limit),), RoundRobin()))
    pool.set_limit_share(LimitShare(by_server={"a": percent}))
    assert count_slots(pool) == expected
    pool.set_limit_share(WHOLE_LIMIT)
    assert count_slots(pool) == limit
