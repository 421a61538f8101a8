"""When a worker blames networks for overloading the queue of known resolvers."""

import pytest

from gslb.common.limit_log import LimitLog
from gslb.edge.dns.floods.guard import FloodGuard


@pytest.mark.parametrize(
    ("batches", "interval_s", "has_drops", "is_blamed"),
    [
        pytest.param(50, 1.0, True, True, id="a slow worker, or a flood in pulses"),
        pytest.param(160, 10.0, True, False, id="backlogs after pauses of the worker"),
        pytest.param(500, 1.0, False, False, id="a backlog without loss"),
    ],
)
def test_only_a_lasting_overflow_is_blamed(small, batches, interval_s, has_drops, is_blamed):
    reports = []
    guard = FloodGuard(small.responder, LimitLog(), send=reports.append)
    for number in range(4):
        now = number * interval_s
        if has_drops:
            guard.dropped(1000, now, is_known=True)
        for _ in range(batches):
            guard.flooded("192.0.2.1", now, is_known=True)
        guard.report()
    assert any(report.overloading for report in reports) is is_blamed
