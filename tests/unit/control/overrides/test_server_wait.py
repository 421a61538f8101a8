"""When a node confirms that a server is idle, healthy or up."""

from dataclasses import replace

import pytest

from gslb.balancer.server_stats import ServerStats
from gslb.control.overrides.server_wait import ServerEvidence, ServerWait
from gslb.model import ServerKey, State

DRAINED = ServerEvidence(
    state=State.DRAINING,
    stats=ServerStats(),
    check_result="status 200",
    passed_at=1.0,
    is_standby=False,
    has_substitute=False,
    is_breaker_open=False,
    session_idle_s=None,
)


def is_done(wait, now, *, are_workers_current=True, **changes):
    servers = {ServerKey("web", "a"): replace(DRAINED, **changes)}
    return not wait.observe(servers, now, are_workers_current=are_workers_current).pending


@pytest.mark.parametrize(
    "at_first",
    [{"state": State.UP}, {"stats": ServerStats(active=1)}, {"are_workers_current": False}],
)
def test_the_idle_time_begins_when_no_worker_uses_the_server(at_first):
    wait = ServerWait("idle", 0)
    assert not any(is_done(wait, now, **at_first) for now in (0, 9))
    assert [is_done(wait, now) for now in (10, 11, 12)] == [False, False, True]


def test_a_request_between_two_observations_prolongs_a_session():
    wait = ServerWait("idle", 0)
    assert not is_done(wait, 0, session_idle_s=120)
    used = {"session_idle_s": 120, "stats": ServerStats(answers=1)}
    assert [is_done(wait, now, **used) for now in (100, 219, 220)] == [False, False, True]


def test_only_a_check_that_began_after_the_command_counts():
    wait = ServerWait("healthy", 10)
    assert [is_done(wait, 12, passed_at=at) for at in (None, 9.9, 10.1)] == [False, False, True]
    assert not is_done(wait, 12, check_result=None, passed_at=None)


def test_a_server_is_up_without_a_drain_or_an_open_breaker():
    wait = ServerWait("up", 0)
    assert not is_done(wait, 1)
    assert not is_done(wait, 1, state=State.UP, is_breaker_open=True)
    assert is_done(wait, 1, state=State.UP)
