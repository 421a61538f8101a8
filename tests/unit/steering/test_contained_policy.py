import pytest

from gslb.common.tasks import BackgroundTasks, current_tasks
from gslb.model import Candidate, Client, Location, Policy, PolicyResult, Region, State
from gslb.steering.contained_policy import contained

A, B, DOWN = (Candidate(Region(name, Location(0, 0), (), (), ""), State.UP) for name in "abc")


class Reverse(Policy):
    name = "shop.reverse"

    def apply(self, candidates, view, client):
        return PolicyResult(candidates[::-1])


@pytest.fixture(autouse=True)
def own_failures():
    token = current_tasks.set(BackgroundTasks())
    yield
    current_tasks.reset(token)


def result_of(policy):
    view = contained(policy).classify(None, ())
    return contained(policy).apply((A, B), view, Client(1))


def test_a_correct_policy_decides():
    assert result_of(Reverse()) == PolicyResult((B, A))


@pytest.mark.parametrize(
    ("method", "bug"),
    [
        ("classify", lambda *_: 1 / 0),
        ("classify", lambda *_: []),
        ("apply", lambda *_: 1 / 0),
        ("apply", lambda *_: None),
        ("apply", lambda *_: PolicyResult(iter((B, A)))),
        ("apply", lambda *_: PolicyResult((DOWN,))),
        ("apply", lambda *_: PolicyResult((B,), alternatives=((B,), (DOWN,)))),
    ],
)
def test_a_failing_policy_is_skipped_and_reported(method, bug):
    policy = Reverse()
    setattr(policy, method, bug)
    result = result_of(policy)
    assert result.candidates == (A, B)
    assert "has failed" in result.notes[0].reason
    assert [one.task for one in current_tasks.get().failures.recent()] == [
        "the policy shop.reverse"
    ]
