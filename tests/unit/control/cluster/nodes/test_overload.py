"""A host is overloaded if its timers are late again and again."""

from gslb.control.cluster.nodes.overload import RECOVERY_S, OverloadDetector


def detector_after(delays_s):
    detector = OverloadDetector("edge-1")
    for late_s in delays_s:
        detector.record(late_s, 100.0)
    return detector


def test_pauses_and_small_delays_are_no_overload():
    assert not list(detector_after([60.0, 2.0, 0.0, 0.0, 0.0, 0.0] * 5).problems(100.0))
    assert not list(detector_after([0.05] * 30).problems(100.0))


def test_an_overload_is_reported_until_the_host_has_recovered():
    detector = detector_after([0.3, 0.0] * 5)
    [problem] = detector.problems(100.0 + RECOVERY_S - 1)
    assert problem.text == "the host of edge-1 is overloaded: the node's timers are 0.3 s late"
    assert not list(detector.problems(100.0 + RECOVERY_S))
