"""Which results of checks count."""

import pytest

from gslb.balancer.server_stats import ServerStats
from gslb.control.health.servers.monitor import ServerMonitor
from gslb.control.health.servers.results import Circumstances, record_result
from gslb.health.check import ProbeResult
from gslb.health.server_verdict import CheckVerdict
from gslb.model import State
from gslb.runtime.publisher import Publisher
from tests.unit.control.health.servers.checked_pools import HEALTH, monitor_of, plan, result


@pytest.mark.parametrize(
    ("panic", "answers", "states"),
    [("all", 1, {}), ("all", 0, {"web/web-1": State.DOWN}), ("fail", 1, {"web/web-1": State.DOWN})],
)
def test_timeouts_of_a_server_that_answers_count_only_in_a_strict_pool(panic, answers, states):
    stats = (ServerStats(answers=n * answers, slow_answers=n * answers) for n in range(9))
    monitor = ServerMonitor(Publisher(), stats_of=lambda _: next(stats))
    monitor.configure(plan(HEALTH, panic=panic))
    result(monitor, True, -1.0)
    result(monitor, True, 0.0)
    for now in (3.0, 6.0, 9.0):
        result(monitor, False, now, took_s=HEALTH.timeout_s)
    assert monitor.evaluate({}) == states


@pytest.mark.parametrize(
    ("is_paused", "verdict", "states"),
    [(True, CheckVerdict.PAUSED, {}), (False, CheckVerdict.COUNTS, {"web/web-1": State.DOWN})],
)
def test_the_errors_of_a_paused_service_do_not_count(is_paused, verdict, states):
    monitor = monitor_of(HEALTH)
    server, pool = monitor.health.checked["web/web-1"], monitor.health.pools["web"]
    error = ProbeResult(False, "status 503", round_trip_s=0.001, excerpt=b"")
    for now in (1.0, 2.0):
        last, _ = record_result(server, pool, error, Circumstances(is_paused=is_paused), now)
    assert (last, monitor.evaluate({})) == (verdict, states)


def test_a_server_that_late_errors_take_down_has_them_as_its_reason():
    monitor = monitor_of(HEALTH)
    server, pool = monitor.health.checked["web/web-1"], monitor.health.pools["web"]
    timeout = ProbeResult(False, "no answer within 1 s", took_s=HEALTH.timeout_s)
    late = ProbeResult(False, "status 503", round_trip_s=0.001, excerpt=b"", took_s=9)
    reasons = []
    for now in (1.0, 2.0, 3.0):
        record_result(server, pool, timeout, Circumstances(), now)
        reasons.append(server.reason.partition(",")[0])
        pool.busy.record_patient_check("web-1", late, now, timeout_s=HEALTH.timeout_s)
    assert reasons == [timeout.reason, timeout.reason, late.reason]
