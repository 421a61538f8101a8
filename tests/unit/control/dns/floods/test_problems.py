"""What the status says about floods."""

from gslb.control.dns.floods.problems import FloodDetector
from gslb.edge.dns.floods.report import SourceReport


def test_a_flood_is_reported_with_its_losses_until_it_is_over():
    detector = FloodDetector("edge-1")
    detector.add(SourceReport(dropped_unknown=5000), 0.0)
    detector.add(SourceReport(dropped_unknown=1000, dropped_known=7), 1.0)
    [problem] = detector.problems(12, [b"\xc0\0\2"], 2.0)
    assert problem.text == (
        "edge-1 is flooded with DNS queries: in 10 s it dropped 6,000 from unknown sources and 7 "
        "from known resolvers (12 networks); suspended for flooding: 192.0.2.0/24"
    )
    assert not list(detector.problems(12, [], 12.0))


def test_a_flood_without_losses_is_reported_with_its_effect():
    detector = FloodDetector("edge-1")
    detector.add(SourceReport(is_flooded=True), 0.0)
    [problem] = detector.problems(12, [], 1.0)
    assert problem.text.endswith("dropped none, but may send those without a cached answer to TCP")


def test_limited_responses_do_not_hide_a_flood():
    detector = FloodDetector("edge-1")
    detector.add(SourceReport(is_flooded=True, limited=100, last_limited=b"\xc0\0\2"), 0.0)
    components = [problem.subject.name for problem in detector.problems(0, [], 1.0)]
    assert components == ["edge-1 queries", "edge-1 responses"]


def test_a_few_limited_responses_are_no_problem():
    detector = FloodDetector("edge-1")
    report = SourceReport(limited=60, last_limited=b"\x20\x01\x0d\xb8\0\1")
    detector.add(report, 0.0)
    assert not list(detector.problems(0, [], 0.0))
    detector.add(report, 1.0)
    [problem] = detector.problems(0, [], 1.0)
    assert problem.text.endswith("truncated 120, such as those to 2001:db8:1::/48")
