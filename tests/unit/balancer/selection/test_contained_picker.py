import pytest

from gslb.balancer.algorithms.round_robin import RoundRobin
from gslb.balancer.pool import PoolState
from gslb.balancer.selection.algorithm import ObservingPicker, ReportingPicker, SharingPicker
from gslb.balancer.selection.contained_picker import new_picker
from gslb.common.tasks import BackgroundTasks, current_tasks
from gslb.model import Algorithm, Pool, Server

A, B, GONE = (Server(name, "127.0.0.1", 80) for name in "abc")


class Last(Algorithm, SharingPicker, ObservingPicker, ReportingPicker):
    """An algorithm that is its own picker."""

    name = "shop.last"

    def build(self, servers):
        return self

    def pick(self, key, now, skip):
        return B

    def ignore(self, *_): ...

    update = started = ended = share_inflight = observe = report = ignore


@pytest.fixture(autouse=True)
def own_failures():
    token = current_tasks.set(BackgroundTasks())
    yield
    current_tasks.reset(token)


def picks(tried=(), **bugs):
    """Return the servers of two requests, and what has failed."""
    algorithm = Last()
    vars(algorithm).update(bugs)
    state = PoolState(Pool("web", (A, B), algorithm))
    state.share_inflight(state.inflight)
    state.started(B)
    state.observe("b", 0.1, True, 0.0)
    state.report("b", None, 0.0)
    state.ended(B)
    servers = {state.pick(None, 0.0, tried).id for _ in range(2)}
    return servers, [one.task for one in current_tasks.get().failures.recent()]


def fail(*_):
    raise KeyError


def test_a_correct_algorithm_decides():
    assert picks() == ({"b"}, [])


@pytest.mark.parametrize("bugs", [{"build": fail}, {"pick": fail}, {"pick": lambda *_: GONE}])
def test_round_robin_replaces_a_failing_algorithm(bugs):
    assert picks(**bugs) == ({"a", "b"}, ["the algorithm shop.last"])


def test_a_skipped_server_is_not_used():
    assert picks(tried=["b"]) == ({"a"}, ["the algorithm shop.last"])


@pytest.mark.parametrize(
    "method", ["update", "started", "ended", "share_inflight", "observe", "report"]
)
def test_other_failures_are_only_reported(method):
    assert picks(**{method: fail}) == ({"b"}, ["the algorithm shop.last"])


def test_a_built_in_picker_is_not_wrapped():
    assert type(new_picker(RoundRobin())) is type(RoundRobin().build(()))
