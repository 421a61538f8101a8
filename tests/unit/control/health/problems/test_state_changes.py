"""Only what changes by itself is flapping."""

from gslb.control.health.problems.state_changes import (
    TRACKED_MAX,
    WINDOW_S,
    StateChanges,
    flapping_servers,
)
from gslb.model import State

UP, DOWN, DRAINING, UNKNOWN = State.UP, State.DOWN, State.DRAINING, State.UNKNOWN


def count(*steps):
    """The changes of `eu` after steps of (state, whether it was ordered)."""
    changes = StateChanges()
    found = [
        changes.update(
            {"eu": state} if state is not UP else {}, {"eu"} if ordered else (), float(at)
        )
        for at, (state, ordered) in enumerate(steps)
    ]
    return found[-1].get("eu", 0)


def test_failures_and_recoveries_count():
    assert count((UP, False), (DOWN, False), (UP, False), (DOWN, False)) == 3
    assert count((UNKNOWN, False), (UP, False), (UNKNOWN, False), (DOWN, False)) == 0


def test_overrides_and_drains_are_not_counted_as_state_changes():
    assert (
        count((DOWN, True), (UP, False), (DRAINING, True), (UP, False), (UP, True), (UP, False))
        == 0
    )
    assert count((DRAINING, False), (UP, False), (DRAINING, False), (UP, False)) == 0
    assert count((DOWN, False), (UP, True), (DOWN, False)) == 1, "it was down all the time"
    assert count((UP, False), (DRAINING, True), (DOWN, False)) == 1


def test_old_changes_are_forgotten_and_the_table_is_bounded():
    changes = StateChanges()
    many = {str(number): DOWN for number in range(TRACKED_MAX + 10)}
    assert len(changes.update(many, (), 0.0)) == TRACKED_MAX
    assert changes.update(many, (), WINDOW_S + 1) == {}


def test_a_server_flaps_when_it_goes_down_for_the_third_time():
    """A release and its rollback are two restarts."""
    changes = StateChanges()
    places = []
    for step, state in enumerate([State.DOWN, State.UP] * 3):
        counts = changes.update({"web/web-1": state}, (), 100.0 * step)
        problems = flapping_servers("eu", counts)
        places.append([problem.subject.name for problem in problems])
    assert places == [[]] * 4 + [["eu server web/web-1"]] * 2
