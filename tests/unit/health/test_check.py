"""The results of probes."""

from gslb.health.check import ProbeResult


def test_only_a_wrong_or_late_response_is_a_failure_of_a_running_target():
    assert ProbeResult(False, "status 500", excerpt=b"").failed_while_running
    assert ProbeResult(False, "no response", may_be_overload=True).failed_while_running
    assert not ProbeResult(False, "connection refused").failed_while_running
    assert not ProbeResult(True, "status 200", excerpt=b"").failed_while_running
