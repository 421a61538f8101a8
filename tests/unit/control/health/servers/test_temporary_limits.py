"""Which servers get a temporary limit, and how the status shows it."""

from dataclasses import replace

import pytest

from gslb.balancer.server_stats import ServerStats
from gslb.control.health.servers.monitor import ServerMonitor
from gslb.health.checks.tcp import TcpCheck
from gslb.model import State, TemporaryLimit
from gslb.runtime.publisher import Publisher
from tests.unit.control.health.servers.checked_pools import HEALTH, WEB_1, plan, result

KEY = "web/web-1"
WITHOUT_LIMIT = {
    "turned off": plan(replace(HEALTH, shed_load=False)),
    "TCP check": plan(replace(HEALTH, check=TcpCheck())),
    "written limit": plan(HEALTH, replace(WEB_1, max_connections=1000)),
    "strict pool": plan(HEALTH, panic="fail"),
}


def timing_out(served):
    """Return a monitor whose server answers 5 requests a second, and has just missed a check."""
    stats = ServerStats()
    monitor = ServerMonitor(Publisher(), stats_of=lambda _: stats)
    monitor.configure(served)
    for now in range(0, 20, 2):
        stats = ServerStats(active=1002, slots_in_use=2, answers=5 * now)
        result(monitor, True, now)
    result(monitor, False, 20, took_s=HEALTH.timeout_s)
    return monitor


def limit_of(monitor):
    return monitor.flags(is_draining=False)[KEY].temporary_limit


def test_workers_and_operators_learn_the_limit():
    monitor = timing_out(plan(HEALTH))
    assert limit_of(monitor) == TemporaryLimit(152, passed_at=18)
    row = monitor.rows()[KEY]
    assert row.temporary_limit == 152
    assert row.reason.endswith("; limited to 152 requests, because checks have timed out")


@pytest.mark.parametrize("case", WITHOUT_LIMIT)
def test_which_servers_get_no_temporary_limit_although_their_checks_time_out(case):
    assert limit_of(timing_out(WITHOUT_LIMIT[case])) is None


@pytest.mark.parametrize("case", ["turned off", "written limit"])
def test_a_reload_ends_the_limit_at_once(case):
    monitor = timing_out(plan(HEALTH))
    monitor.configure(plan(HEALTH))
    assert limit_of(monitor)
    monitor.configure(WITHOUT_LIMIT[case])
    assert limit_of(monitor) is None


def test_a_server_that_is_forced_up_has_no_limit():
    monitor = timing_out(plan(HEALTH))
    monitor.evaluate({KEY: (State.UP, "it is needed")})
    assert limit_of(monitor) is None
