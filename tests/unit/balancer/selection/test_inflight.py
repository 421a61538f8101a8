from array import array
from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.balancer.algorithms.consistent_hash import ConsistentHash
from gslb.balancer.algorithms.least_connections import LeastConnections
from gslb.balancer.algorithms.peak_ewma import PeakEwma
from gslb.balancer.algorithms.power_of_two import PowerOfTwo
from gslb.balancer.algorithms.round_robin import RoundRobin
from gslb.balancer.pool import PoolState
from gslb.balancer.selection.inflight import ALL, InflightCounters
from gslb.model import Pool, Server

WORKERS = 4
CONNECTIONS_MAX = 3
SERVERS = (
    Server("a", "127.0.0.1", 1, max_connections=CONNECTIONS_MAX),
    Server("b", "127.0.0.1", 2, max_connections=CONNECTIONS_MAX),
)
INDEX = {"a": 2, "b": 5}


def workers(index=INDEX, servers=SERVERS, algorithm=None):
    """The pools of a node's workers, over one board."""
    rows = [array("q", bytes(8 * 100)) for _ in range(WORKERS)]
    pools = []
    for row in rows:
        pool = PoolState(Pool("web", servers, algorithm or RoundRobin()), {})
        counters = InflightCounters(row, [other_row for other_row in rows if other_row is not row])
        counters.update(index)
        pool.share_inflight(counters)
        pools.append(pool)
    return pools


def test_max_connections_slots_are_shared_by_all_workers():
    first, second, *_ = pools = workers(servers=SERVERS[:1])
    for pool in (first, second, first):
        server = pool.pick(None, 0.0)
        pool.started(server)
    assert [pool.pick(None, 0.0) for pool in pools] == [None] * WORKERS
    assert all(pool.full("a") for pool in pools)
    first.ended(server)
    assert [pool.pick(None, 0.0).id for pool in pools] == ["a"] * WORKERS


def test_without_a_cell_each_worker_counts_alone():
    pools = workers(index={}, servers=SERVERS[:1])
    for pool in pools:
        for _ in range(CONNECTIONS_MAX):
            pool.started(pool.pick(None, 0.0))
        assert pool.pick(None, 0.0) is None


def test_what_a_dead_worker_left_in_its_cells_is_gone_with_the_next_plan():
    row = array("q", [9] * 8)
    pool = PoolState(Pool("web", SERVERS, RoundRobin()), {})
    counters = InflightCounters(row, [])
    counters.update(INDEX)
    pool.share_inflight(counters)
    assert (row[2], row[5]) == (0, 0)


@given(st.lists(st.tuples(st.integers(0, WORKERS - 1), st.booleans()), max_size=120))
def test_never_more_than_max_connections_run_while_workers_take_turns(moves):
    pools = workers()
    running: list = [[] for _ in pools]
    for worker, start in moves:
        if start:
            server = pools[worker].pick(None, 0.0)
            in_flight = {
                server_id: sum(
                    s.id == server_id for worker_servers in running for s in worker_servers
                )
                for server_id in INDEX
            }
            assert (server is None) == all(count >= CONNECTIONS_MAX for count in in_flight.values())
            if server is not None:
                assert in_flight[server.id] < CONNECTIONS_MAX
                pools[worker].started(server)
                running[worker].append(server)
        elif running[worker]:
            pools[worker].ended(running[worker].pop())


@given(st.integers(0, CONNECTIONS_MAX - 1))
def test_racing_workers_exceed_max_connections_by_at_most_workers_minus_one(before):
    pools = workers(servers=SERVERS[:1])
    for _ in range(before):
        pools[0].started(pools[0].pick(None, 0.0))
    rounds = CONNECTIONS_MAX - before + 1
    for _ in range(rounds):  # all look, then all that saw a place take it
        for pool, server in [(pool, pool.pick(None, 0.0)) for pool in pools]:
            if server is not None:
                pool.started(server)
    assert (
        CONNECTIONS_MAX <= sum(pool.active("a") for pool in pools) <= CONNECTIONS_MAX + WORKERS - 1
    )


# Bounded loads

FACTOR = 1.25
EQUALS = tuple(Server(name, "127.0.0.1", port) for port, name in enumerate("abcd", 1))


def bounded():
    """Pools of a node's workers whose algorithm bounds loads, over one board."""
    rows = [array("q", bytes(8 * 100)) for _ in range(WORKERS)]
    pools = []
    for row in rows:
        pool = PoolState(Pool("web", EQUALS, ConsistentHash(balance_factor=FACTOR)), {})
        counters = InflightCounters(row, [other_row for other_row in rows if other_row is not row])
        counters.update({"a": 0, "b": 1, "c": 2, "d": 3, ALL: 4})
        pool.share_inflight(counters)
        pools.append(pool)
    return pools, rows


MOVES = st.tuples(st.integers(0, WORKERS - 1), st.booleans(), st.sampled_from([b"hot", b"x", b"y"]))


@given(st.lists(MOVES, max_size=150))
def test_loads_are_bounded_over_all_workers(moves):
    pools, rows = bounded()
    running: list = [[] for _ in pools]
    for worker, is_end, key in moves:
        pool = pools[worker]
        if is_end and running[worker]:
            pool.ended(running[worker].pop())
            continue
        before = {name: sum(row[cell] for row in rows) for cell, name in enumerate("abcd")}
        total = sum(before.values())
        server = pool.pick(key, 0.0)
        # it had room, by everybody's count
        assert before[server.id] < FACTOR * (total + 1) / len(EQUALS)
        pool.started(server)
        running[worker].append(server)
    for cell, name in enumerate("abcd"):
        assert sum(row[cell] for row in rows) == sum(
            server.id == name for worker_servers in running for server in worker_servers
        )
    assert sum(row[4] for row in rows) == sum(map(len, running))


def test_a_hot_key_does_not_get_its_share_once_a_worker():
    pools, _ = bounded()
    first = pools[0].pick(b"hot", 0.0)
    pools[0].started(first)
    assert pools[1].pick(b"hot", 0.0).id != first.id  # alone it would have room for one of its own


def test_with_another_algorithm_counting_goes_on():
    pools, rows = bounded()
    pool = pools[0]
    server = pool.pick(b"x", 0.0)
    pool.started(server)
    pool.update(Pool("web", EQUALS, ConsistentHash(balance_factor=2.0)), {})
    assert sum(rows[0][:5]) == 2  # the server's and all of them
    pool.ended(server)
    assert sum(rows[0][:5]) == 0


# Algorithms that compare loads


def workers_with(algorithm, count):
    servers = tuple(Server(str(number), "127.0.0.1", number) for number in range(count))
    return workers({server.id: server.port for server in servers}, servers, algorithm), servers


@given(st.integers(1, 16), st.lists(st.tuples(st.integers(0, WORKERS - 1), st.integers(0, 40))))
def test_least_connections_counts_the_requests_of_all_workers(count, moves):
    pools, servers = workers_with(LeastConnections(), count)
    running: list = []
    for worker, ending in moves:
        if ending < len(running):
            pool, server = running.pop(ending)
            pool.ended(server)
        loads = Counter(server.id for _, server in running)
        picked = pools[worker].pick(None, 0.0)
        assert loads[picked.id] == min(loads[server.id] for server in servers)
        pools[worker].started(picked)
        running.append((pools[worker], picked))


def test_least_connections_fills_a_large_pool_evenly():
    pools, servers = workers_with(LeastConnections(), 100)
    for number in range(200):
        pool = pools[number % WORKERS]
        pool.started(pool.pick(None, 0.0))
    assert {sum(pool.active(server.id) for pool in pools) for server in servers} == {2}


@pytest.mark.parametrize("algorithm", [PowerOfTwo(), PeakEwma()])
def test_a_server_that_another_worker_keeps_busy_is_avoided(algorithm):
    (pool, other, *_), servers = workers_with(algorithm, 2)
    pool.pick(None, 0.0)
    for server in servers:
        pool.started(server)
        if pool.observe is not None:
            pool.observe(server.id, 0.1, True, 0.0)
        pool.ended(server)
    other.started(servers[0])
    assert sum(pool.pick(None, 0.0) == servers[0] for _ in range(200)) < 20
