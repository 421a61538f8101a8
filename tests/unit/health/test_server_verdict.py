"""Which failed checks of a server count."""

import math
from dataclasses import replace

import pytest

from gslb.health.check import ProbeResult
from gslb.health.server_verdict import (
    SLOW_GRACE_S,
    UNPASSED_MAX_S,
    CheckVerdict,
    FailureEvidence,
    PoolHistory,
    judge_failure,
)

TIMEOUT = FailureEvidence(
    ProbeResult(False, "", may_be_overload=True),
    is_strict=False,
    is_paused=False,
    is_working_off=False,
    is_busy=False,
    is_decisive=True,
    is_last=True,
    restarting_s=math.inf,
    restart_timeout_s=4.5,
    silent_s=3,
    unpassed_s=3,
    has_spillover=True,
    serves_most_clients=False,
)
ERROR = replace(TIMEOUT, probe=ProbeResult(False, "", b"", may_be_overload=True), restarting_s=9)
SILENT = replace(TIMEOUT, probe=ProbeResult(False, ""))
REFUSED = replace(SILENT, restarting_s=4.4)
UNPASSED = replace(TIMEOUT, has_spillover=False, unpassed_s=UNPASSED_MAX_S)


@pytest.mark.parametrize(
    ("evidence", "verdict"),
    [
        (TIMEOUT, CheckVerdict.SLOW),
        (replace(UNPASSED, has_spillover=True), CheckVerdict.SLOW),
        (replace(UNPASSED, serves_most_clients=True), CheckVerdict.SLOW),
        (replace(TIMEOUT, is_working_off=True, silent_s=50), CheckVerdict.OVERLOADED),
        (replace(ERROR, is_busy=True), CheckVerdict.BUSY),
        (replace(ERROR, is_paused=True), CheckVerdict.PAUSED),
        (REFUSED, CheckVerdict.RESTARTING),
        (replace(ERROR, restarting_s=4.4), CheckVerdict.RESTARTING),
        (replace(ERROR, restarting_s=4.4, is_busy=True), CheckVerdict.BUSY),
    ],
)
def test_which_failed_checks_count_only_in_a_strict_pool(evidence, verdict):
    assert judge_failure(evidence) is verdict
    strict = replace(evidence, is_strict=True, restart_timeout_s=0)
    assert judge_failure(strict) is CheckVerdict.COUNTS


def test_the_last_server_of_a_tcp_pool_may_restart():
    assert judge_failure(replace(REFUSED, is_strict=True)) is CheckVerdict.RESTARTING
    assert judge_failure(replace(REFUSED, is_strict=True, is_last=False)) is CheckVerdict.COUNTS


@pytest.mark.parametrize(
    "evidence",
    [
        ERROR,
        replace(ERROR, is_busy=True, has_spillover=False),
        replace(SILENT, is_paused=True),
        replace(TIMEOUT, silent_s=SLOW_GRACE_S),
        replace(TIMEOUT, is_last=False),
        replace(TIMEOUT, is_decisive=False),
        replace(UNPASSED, is_busy=True),
        replace(REFUSED, restarting_s=4.5),
        replace(REFUSED, is_last=False),
    ],
)
def test_which_failed_checks_count_against_a_server(evidence):
    assert judge_failure(evidence) is CheckVerdict.COUNTS


def test_only_a_server_in_use_that_passes_after_a_failure_can_take_over():
    pool = PoolHistory()
    pool.record_pass("b", 1, is_in_use=True, is_stable=True)
    pool.record_failure("a", 2, has_timed_out=False)
    pool.record_pass("drained", 3, is_in_use=False, is_stable=True)
    assert pool.is_last("a")
    assert [pool.take_recheck(), pool.take_recheck()] == ["b", None]

    pool.record_pass("b", 4, is_in_use=True, is_stable=True)
    assert not pool.is_last("a")
    pool.keep_only({"a"})
    assert pool.is_last("a")


def restarting_s(checks):
    """Return that time at the last of some checks, one a second: x fails, + passes, ! is stable."""
    pool = PoolHistory()
    for now, check in enumerate(checks):
        if check == "x":
            times = pool.record_failure("a", now, has_timed_out=False)
        else:
            pool.record_pass("a", now, is_in_use=True, is_stable=check == "!")
    return times.restarting_s(now)


@pytest.mark.parametrize(
    ("checks", "expected_s"),
    [("xxxx", 3), ("x++++xxx", 3), ("xxx++++x", 3), ("x+x+x+x+x+x", 5), ("xxx++!xx", 1)],
)
def test_only_failed_checks_use_up_the_time_for_a_restart(checks, expected_s):
    assert restarting_s(checks) == expected_s
