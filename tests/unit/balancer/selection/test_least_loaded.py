"""Least requests per weight, with ties broken by weight and without a scan.

The reference implementation is nginx's scan.
"""

from collections import Counter
from fractions import Fraction
from heapq import heappop, heappush
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.balancer.selection import least_loaded
from gslb.balancer.selection.least_loaded import LeastLoadedPicker
from gslb.model import Server


def servers(*weights: int) -> tuple[Server, ...]:
    return tuple(Server(f"s{i}", "127.0.0.1", 9000 + i, weight) for i, weight in enumerate(weights))


def test_equals_take_turns_with_nothing_running():
    picker = LeastLoadedPicker(servers(1, 1, 1))
    order = []
    for _ in range(6):
        server = picker.pick(None, 0.0, ())
        picker.started(server)
        picker.ended(server)
        order.append(server.id)
    assert order == ["s0", "s1", "s2"] * 2


def test_weight_two_holds_twice_as_many():
    picker = LeastLoadedPicker(servers(2, 1))
    running = []
    for _ in range(9):
        server = picker.pick(None, 0.0, ())
        picker.started(server)
        running.append(server.id)
    assert running.count("s0") == 6


@given(
    st.lists(st.integers(1, 6), min_size=1, max_size=8), st.lists(st.integers(0, 99), max_size=150)
)
def test_always_a_least_loaded_one(weights, moves):
    """Random starts and ends; the pick is least by exact fractions, over updates that remove and return servers."""
    pool = servers(*weights)
    active = dict.fromkeys((server.id for server in pool), 0)
    picker = LeastLoadedPicker(pool)
    usable = pool
    for move in moves:
        if move % 10 == 9:
            usable = tuple(server for i, server in enumerate(pool) if i != move % len(pool)) or pool
            picker.update(usable)
        elif move % 3 and any(active.values()):
            server = next(s for s in pool if active[s.id])
            active[server.id] -= 1
            picker.ended(server)
        server = picker.pick(None, 0.0, ())
        load = {s.id: Fraction(active[s.id], s.weight) for s in usable}
        assert load[server.id] == min(load.values())
        picker.started(server)
        active[server.id] += 1


class LeastConn:
    """A transcription of ngx_http_upstream_get_least_conn_peer, without failures."""

    def __init__(self, servers: tuple[Server, ...]) -> None:
        # running requests, current weight
        self.peers = {server.id: [server, 0, 0] for server in servers}

    def pick(self, *_) -> Server:
        min_load = min(running / server.weight for server, running, _ in self.peers.values())
        equal = [peer for peer in self.peers.values() if peer[1] / peer[0].weight == min_load]
        if len(equal) > 1:
            for peer in equal:
                peer[2] += peer[0].weight
            best = max(equal, key=lambda peer: peer[2])
            best[2] -= sum(peer[0].weight for peer in equal)
            return best[0]
        return equal[0][0]

    def started(self, server: Server) -> None:
        self.peers[server.id][1] += 1

    def ended(self, server: Server) -> None:
        self.peers[server.id][1] -= 1


def closed_loop(picker, clients: int, count: int) -> Counter:
    """Requests of so many clients, each of which takes between 10 and 30 ms, by server."""
    random = Random(7)
    ends = [(0.0, client, None) for client in range(clients)]
    seen = Counter()
    for _ in range(count):
        now, client, server = heappop(ends)
        if server is not None:
            picker.ended(server)
        server = picker.pick(None, now, ())
        picker.started(server)
        seen[server.id] += 1
        heappush(ends, (now + random.uniform(0.01, 0.03), client, server))
    return seen


def test_light_servers_get_their_share_from_few_clients():
    """Weights 3 : 1, 100 servers, 16 clients: by weight, the 25 heavy ones get half."""
    seen = closed_loop(LeastLoadedPicker(servers(*[3] * 25, *[1] * 75)), 16, 6000)
    assert sum(seen[f"s{i}"] for i in range(25)) == pytest.approx(3000, rel=0.03)
    assert min(seen[f"s{i}"] for i in range(25, 100)) >= 35


@pytest.mark.slow
@pytest.mark.parametrize("clients", [1, 16, 256])
@pytest.mark.parametrize(
    "weights", [(3,) * 25 + (1,) * 75, (3, 1), (5, 1, 1), (3, 2, 1, 1), (100,) + (1,) * 100]
)
def test_at_least_as_near_to_the_weights_as_nginx(weights, clients):
    """The share of the heaviest servers is nginx's, or nearer to their share of the weights."""
    pool = servers(*weights)
    heavy = [server.id for server in pool if server.weight == max(weights)]

    def share(picker) -> float:
        seen = closed_loop(picker, clients, 3000)
        return sum(seen[server_id] for server_id in heavy) / 3000

    our_share = share(LeastLoadedPicker(pool))
    nginx = share(LeastConn(pool))
    expected = max(weights) * len(heavy) / sum(weights)
    assert abs(our_share - expected) <= abs(nginx - expected) + 0.02


def test_skipping_servers_picks_the_next_least_loaded():
    picker = LeastLoadedPicker(servers(4, 3, 2, 1))
    for server in servers(4, 3, 2, 1):
        picker.started(server)
    assert picker.pick(None, 0.0, {"s0", "s1"}).id == "s2"
    assert picker.pick(None, 0.0, {"s0", "s1", "s2", "s3"}) is None
    assert picker.pick(None, 0.0, ()).id == "s0"


def test_a_server_that_was_busy_for_long_gets_no_burst():
    pool = servers(1, 1, 1)
    picker = LeastLoadedPicker(pool)
    picker.started(pool[0])
    for _ in range(100):
        server = picker.pick(None, 0.0, ())
        picker.started(server)
        picker.ended(server)
    picker.ended(pool[0])
    order = []
    for _ in range(9):
        server = picker.pick(None, 0.0, ())
        picker.started(server)
        picker.ended(server)
        order.append(server.id)
    assert order.count("s0") == 4  # a third, and the one for which it was due


def test_looks_no_further_than_its_limit():
    picker = LeastLoadedPicker(servers(*[1] * 100))
    assert picker.pick(None, 0.0, {f"s{i}" for i in range(99)}) is None


def test_ended_once_too_often_is_ignored():
    picker = LeastLoadedPicker(servers(1, 1))
    picker.ended(servers(1, 1)[0])
    picker.started(servers(1, 1)[0])
    assert picker.pick(None, 0.0, ()).id == "s1"


def test_outdated_entries_are_bounded(monkeypatch):
    monkeypatch.setattr(least_loaded, "OUTDATED_MAX", 4)
    pool = servers(*range(1, 9))
    picker = LeastLoadedPicker(pool)
    for _ in range(300):
        picker.started(pool[3])
        picker.pick(None, 0.0, ())
    assert len(picker._heap) <= 2 * len(pool) + 4
    for server in pool[:3] + pool[4:]:
        picker.started(server)
    for _ in range(300):
        picker.ended(pool[3])
        picker.pick(None, 0.0, ())
        assert len(picker._heap) <= 2 * len(pool) + 4
    assert picker.pick(None, 0.0, ()).id == "s3"
