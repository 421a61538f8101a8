"""Which samples of servers are stored, and how those of several nodes add up."""

from dataclasses import replace

import pytest

from gslb.control.traffic.history.models import (
    HistoryReply,
    HistoryRequest,
    ServerSample,
    ServerSeries,
)
from gslb.control.traffic.history.samples import merge, worth_storing
from gslb.model import ServerKey

FIRST, SECOND = ServerKey("web", "web-1"), ServerKey("web", "web-2")
IDLE = ServerSample(0, "up", cpu_usage=0.02, memory_usage=0.4, check_age_s=0.3)


def reply(*samples, server="web-1", omitted=0):
    return HistoryReply(HistoryRequest(0, 120), (ServerSeries("web", server, samples),), omitted)


@pytest.mark.parametrize(
    ("change", "is_stored"),
    [
        ({"check_age_s": 0.9, "cpu_usage": 0.05}, False),
        ({"requests": 1}, True),
        ({"active_requests": 1}, True),
        ({"state": "down"}, True),
        ({"cpu_usage": 0.9}, True),
        ({"memory_usage": 0.6}, True),
    ],
)
def test_a_server_is_stored_only_if_it_is_busy_or_has_changed(change, is_stored):
    assert bool(worth_storing({FIRST: replace(IDLE, **change)}, {FIRST: IDLE})) == is_stored


def test_a_server_that_stays_down_is_stored_only_while_its_pool_is_busy():
    samples = {FIRST: replace(IDLE, state="down"), SECOND: IDLE}
    assert not worth_storing(samples, samples)
    assert FIRST in worth_storing(samples | {SECOND: replace(IDLE, requests=1)}, samples)


def test_the_samples_of_nodes_add_up():
    quick = ServerSample(0, "up", 100, 0, 100, 0.01, active_requests=2)
    slow = ServerSample(0, "down", 310, 10, 300, 0.05, active_requests=3, cpu_usage=0.5)
    [series], _ = merge("eu", [reply(quick, replace(quick, at_unix_s=60)), reply(slow)])
    assert series.samples[0] == ServerSample(0, "down", 410, 10, 400, 0.04, 5, 0.5)
    assert series.total == ServerSample(0, "down", 510, 10, 500, 0.034, 5, 0.5)


def test_a_server_that_one_node_may_have_omitted_is_marked():
    servers, omitted = merge("eu", [reply(IDLE, omitted=5), reply(IDLE, server="web-2")])
    assert [series.is_partial for series in servers] == [False, True]
    assert omitted == 4
