"""When a node confirms that it is idle, healthy or up."""

from dataclasses import replace

import pytest

from gslb.control.overrides.node_wait import NodeEvidence, NodeWait

DRAINED = NodeEvidence(
    is_withdrawn=True,
    is_drained=True,
    fault=None,
    edges_without_alternative=(),
    ttl_s=30,
    active=0,
    finished=7,
)


def is_done(wait, now, **changes):
    return not wait.observe(replace(DRAINED, **changes), now).pending


@pytest.mark.parametrize(
    "at_first",
    [{"is_drained": False}, {"is_withdrawn": False}, {"edges_without_alternative": ["edge-1"]}],
)
def test_the_ttl_begins_when_the_node_can_leave_dns(at_first):
    wait = NodeWait("idle", 0)
    assert not any(is_done(wait, now, **at_first) for now in (0, 100))
    assert [is_done(wait, now) for now in (132, 133)] == [False, True]


def test_active_and_recent_requests_keep_a_node_busy():
    wait = NodeWait("idle", 0)
    assert not is_done(wait, 0)
    assert not is_done(wait, 50, active=1)
    assert [is_done(wait, now, finished=8) for now in (51, 60, 61)] == [False, False, True]


def test_a_drained_node_is_healthy_without_a_fault():
    wait = NodeWait("healthy", 0)
    assert [is_done(wait, 1, fault=fault) for fault in ("it is stopping", None)] == [False, True]


def test_a_node_is_up_when_it_has_served_long_enough_for_a_balancer_to_notice():
    wait = NodeWait("up", 0)
    assert not is_done(wait, 20)
    serving = {"is_drained": False, "is_withdrawn": False}
    assert [is_done(wait, now, **serving) for now in (29, 30)] == [False, True]
