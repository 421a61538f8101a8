"""Timeouts of checks don't count while a server works through our burst of handshakes."""

import pytest

from gslb.health.connection_burst import BURST_CONNECTIONS, GRACE_S, ConnectionBurst


def excused(*, connects=3000, responses=500, timed_out=True):
    """For how many seconds failed checks don't count. The numbers are per second."""
    burst = ConnectionBurst()
    assert not burst.excuses(passed=True, timed_out=False, connects=9000, responses=0, now=0.0)
    return sum(
        burst.excuses(
            passed=False,
            timed_out=timed_out,
            connects=9000 + second * connects,
            responses=second * responses,
            now=second - 0.5,
        )
        for second in range(1, 60)
    )


def test_a_server_that_answers_during_a_burst_is_excused_for_a_limited_time():
    assert excused() == GRACE_S


@pytest.mark.parametrize(
    "fault", [{"responses": 0}, {"connects": BURST_CONNECTIONS - 1}, {"timed_out": False}]
)
def test_check_failure_is_not_excused_without_burst_responses_and_timeout(fault):
    assert excused(**fault) == 0


def test_a_check_that_passes_at_the_start_of_a_burst_does_not_end_it():
    burst = ConnectionBurst()
    for now, connects in enumerate((0, 3000)):
        burst.excuses(passed=True, timed_out=False, connects=connects, responses=0, now=now)
    assert burst.excuses(passed=False, timed_out=True, connects=3000, responses=10, now=4.0)
