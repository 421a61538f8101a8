"""What is wrong with a Redis server, and whose key is the wrong one."""

import pytest

from gslb.control.cluster.sync.models import StoreEndpointStatus
from gslb.control.cluster.sync.problems import StoreProblems, store_trouble, wrong_keys
from gslb.model.problems import Problem, Subject

WHERE = "redis://192.0.2.1:6379"


@pytest.mark.parametrize(
    ("state", "text"),
    [
        ({}, None),
        ({"up": False, "failures": 0, "reason": "not connected yet"}, None),
        (
            {"up": False, "reason": f"{WHERE} is read-only"},
            f"the shared store can't be used from {{nodes}}: {WHERE} is read-only",
        ),
        (
            {"up": False, "reason": "no answer"},
            "the shared store can't be used from {nodes}: no answer",
        ),
        (
            {"full": True},
            f"the shared store {WHERE} is full, and sessions are removed to make room: raise its `maxmemory`",
        ),
    ],
)
def test_store_problem_gives_the_reason(state, text):
    fields = {"endpoint": WHERE, "kind": "single", "up": True, "failures": 3, **state}
    problem = store_trouble(StoreEndpointStatus(**fields))
    assert (problem and problem.text) == text


def test_the_minority_has_the_wrong_key():
    [problem] = wrong_keys(
        "edge-1", ["edge-2"], {"edge-2", "eu-west/a", "us-east/a", "us-east/b"}, WHERE
    )
    assert problem.subject.name == "edge-2"
    assert problem.text.startswith(
        "the cluster key of edge-2 differs from that of 4 other nodes: give all nodes"
    )
    [problem] = wrong_keys(
        "edge-2", ["edge-1", "eu-west/a", "us-east/a", "us-east/b"], {"edge-1"}, WHERE
    )
    assert problem.subject.name == "edge-2"
    assert problem.text.startswith(
        "the cluster key of edge-2 differs from that of 4 other nodes: give all nodes"
    )
    assert [one.subject.name for one in wrong_keys("edge-1", [], {"edge-2"}, WHERE)] == [WHERE]


def test_wrong_signatures_are_reported_while_new_ones_come():
    detector = StoreProblems("edge-1")

    def places(count, now, own_key_problem=None):
        endpoint = StoreEndpointStatus(
            endpoint=WHERE,
            kind="single",
            up=True,
            ignored={"signature": count},
            unsigned=["edge-2"],
        )
        problems = detector.update([endpoint], {"edge-2", "edge-3"}, own_key_problem, now)
        return [problem.subject.name for problem in problems]

    assert places(0, 1.0) == []
    assert places(3, 2.0) == places(3, 61.0) == ["edge-2"]
    assert places(3, 62.0) == []
    assert places(4, 63.0) == ["edge-2"]
    assert places(5, 64.0, Problem("invalid_signature", Subject(node="edge-1"), "")) == ["edge-1"]


@pytest.mark.parametrize(("rejected_s", "remaining"), [(1, [WHERE]), (10, [])])
def test_a_repair_ends_the_problem_at_once_but_an_overwritten_forgery_does_not(
    rejected_s, remaining
):
    detector = StoreProblems("edge-1")
    for now, unsigned in ((0, ["edge-2"]), (rejected_s, [])):
        endpoint = StoreEndpointStatus(
            endpoint=WHERE, kind="single", up=True, ignored={"signature": 3}, unsigned=unsigned
        )
        problems = list(detector.update([endpoint], {"edge-2"}, None, now))
    assert [problem.subject.name for problem in problems] == remaining
