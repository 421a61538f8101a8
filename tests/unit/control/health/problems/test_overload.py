"""When a pool is reported as overloaded, and with which remedy."""

import pytest

from gslb.balancer.server_stats import PoolCounters
from gslb.control.health.problems.overload import LoadStep, PoolOverload
from gslb.model import LimitShare, Server

BOTH = ("a", "b")


class Timeline:
    """A pool of two servers, in steps of 10 s."""

    def __init__(self, limit=0):
        self.servers = [Server(name, "192.0.2.1", 80, max_connections=limit) for name in BOTH]
        self.counters = [PoolCounters(BOTH, *[(0, 0)] * 5)]
        self.overload = None

    def play(self, steps, gets, answers, took_s=5.0, active=0, **signs):
        for _ in range(steps):
            last = self.counters[-1]
            total = [last.answers[0] + 5 * answers] * 2
            took_us = [last.took_us[0] + 5e6 * answers * took_s] * 2
            self.counters.append(PoolCounters(BOTH, total, (0, 0), (0, 0), took_us, (0, 0), active))
            load = LoadStep(self.counters[-7:], 10, 10 * gets, self.servers, **signs)
            if self.overload or load.is_under_pressure:
                self.overload = self.overload or PoolOverload(load)
                self.overload.update(load)
        return self

    @property
    def text(self):
        problem = self.overload and self.overload.problem("eu", "web")
        return problem and problem.text


def calm(limit=0):
    return Timeline(limit).play(6, 6, 6, took_s=0.4)


def test_the_figures_outlast_a_long_collapse_but_not_its_end():
    pool = calm().play(1, 20, 10, timing_out=BOTH).play(30, 20, 0, overloaded=BOTH)
    assert pool.text == (
        "pool web is overloaded at {nodes}: per node, it gets up to 20 requests a second, and answers 10; "
        "set `max_connections` to about 3, or add servers"
    )
    assert pool.play(4, 6, 6).text is None
    assert pool.play(3, 6, 6).overload.is_over


@pytest.mark.parametrize(
    ("limit", "timing_out", "remedy"),
    [
        (3, (), "add servers, or raise `max_connections` if they have capacity to spare"),
        (3, BOTH, "add servers"),
        (100, BOTH, "lower `max_connections` to about 3, or add servers"),
    ],
)
def test_the_remedy_for_a_pool_with_a_limit(limit, timing_out, remedy):
    assert calm(limit).play(2, 20, 10, active=6, timing_out=timing_out).text.endswith(f"; {remedy}")


def test_the_remedy_for_overload_has_no_number_without_the_response_time_or_the_throughput():
    for pool in (
        Timeline().play(2, 20, 10, timing_out=BOTH),
        calm().play(1, 90, 2, overloaded=BOTH),
    ):
        assert pool.text.endswith("set `max_connections`, or add servers")


def test_a_load_that_grows_slowly_gets_a_limit():
    pool = Timeline().play(6, 10, 10, took_s=0.4).play(9, 11, 10, timing_out=BOTH)
    assert "to about 3" in pool.play(1, 11, 0, overloaded=BOTH).text


def test_a_slow_dependency_gets_no_limit():
    assert calm().play(3, 6, 2, timing_out=BOTH).text.endswith("such as a database")


def test_long_polls_that_take_all_slots_are_named():
    assert "long polls" in calm(3).play(2, 6, 0, active=6).text


def test_a_burst_a_hang_slow_checks_or_new_long_polls_are_no_overload():
    assert calm(3).play(1, 20, 10, active=6).play(1, 6, 10, active=6).text is None
    assert calm(3).play(1, 6, 3, active=6).play(1, 6, 0, active=6, timing_out=BOTH).text is None
    assert calm().play(3, 6, 6, timing_out=BOTH).text is None
    assert calm().play(3, 20, 6, active=400).text is None


@pytest.mark.parametrize(
    ("traffic_share", "percent", "remedy"),
    [(0.5, 100, "to about 5, or"), (0.9, 50, "to about 5, or"), (0.0, 100, "; add servers")],
)
def test_the_suggested_limit_is_for_all_nodes_of_the_region(traffic_share, percent, remedy):
    shares = {"traffic_share": traffic_share, "limit_share": LimitShare(percent)}
    assert remedy in calm(100).play(2, 20, 10, timing_out=BOTH, **shares).text


def test_a_pool_is_overloaded_at_a_node_that_has_used_up_its_share():
    assert calm(6).play(2, 20, 10, active=6).text is None
    assert "add servers" in calm(6).play(2, 20, 10, active=6, limit_share=LimitShare(50)).text
