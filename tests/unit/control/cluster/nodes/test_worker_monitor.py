"""A worker that does not serve, or serves by an older state, is reported after a moment."""

import pytest

from gslb.control.cluster.nodes.worker_monitor import REPORTED_AFTER_S, WorkerMonitor
from gslb.runtime.shared_memory import PLAN_GENERATION, READY, STATUS_NUMBER

LATE = REPORTED_AFTER_S + 1


@pytest.fixture
def node(new_node):
    """The headers of control and two workers, all up to date, and the monitor."""
    context = new_node("eu-west/a").context
    headers = [row.header for row in context.scoreboard.rows]
    for header in headers:
        header[READY], header[PLAN_GENERATION], header[STATUS_NUMBER] = 1, 5, 40
    return WorkerMonitor(context), headers


@pytest.mark.parametrize(
    ("cell", "value", "text"),
    [
        (READY, 0, "worker 2 is not responding, for 4 s"),
        (PLAN_GENERATION, 4, "worker 2 uses an outdated configuration (plan 4, not 5), for 4 s"),
        (STATUS_NUMBER, 39, "worker 2 uses an outdated health state, for 4 s"),
    ],
)
def test_unresponsive_or_outdated_worker_is_reported_after_a_delay(node, cell, value, text):
    monitor, (_, _, worker) = node
    worker[cell] = value
    monitor.check(10.0)
    assert monitor.problems(10.0 + REPORTED_AFTER_S) == {}
    monitor.check(10.0 + LATE)
    assert monitor.problems(10.0 + LATE) == {2: text}
    worker[cell] = monitor._control.header[cell]
    monitor.check(20.0)
    assert monitor.problems(20.0) == {}


def test_a_worker_that_follows_a_little_later_is_fine(node):
    monitor, (control, worker, _) = node
    for number in range(41, 60):
        control[STATUS_NUMBER], worker[STATUS_NUMBER] = number, number - 1
        monitor.check(number)
        assert 1 not in monitor.problems(number + 0.9)


def test_while_control_starts_nothing_is_expected(node):
    monitor, (control, worker, _) = node
    control[READY], worker[STATUS_NUMBER] = 0, 1
    monitor.check(0.0)
    assert monitor.problems(LATE) == {}
