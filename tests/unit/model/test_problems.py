"""The name of a subject identifies an alert, so it must not change between versions."""

import pytest

from gslb.model.problems import Aspect, Problem, ProblemState, Subject


@pytest.mark.parametrize(
    ("subject", "name", "site"),
    [
        (Subject(node="edge-1", aspect=Aspect.WORKERS), "edge-1 workers", "edge-1"),
        (Subject(node="eu/a@us", region="us"), "eu/a@us", "eu"),
        (Subject(zone="example.com", aspect="keys"), "example.com keys", None),
        (Subject(service="www"), "www", None),
        (Subject.of_target("www@eu", address="::1"), "www@eu ::1", "eu"),
        (Subject.of_target("eu", aspect=Aspect.FLAPPING), "region eu", "eu"),
        (Subject.of_target("eu/web/a", aspect=Aspect.FLAPPING), "eu server web/a", "eu"),
    ],
)
def test_the_name_and_the_site_of_a_subject(subject, name, site):
    assert (subject.name, subject.site) == (name, site)


def test_the_text_has_the_state_the_headline_and_the_details():
    problem = Problem("latency", Subject(), "It is slow", ("a", "b"), state=ProblemState.RECOVERED)
    assert problem.text == "in the last minute, but not right now, it is slow: a; b"
