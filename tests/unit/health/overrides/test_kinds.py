"""What an override means for its target, and for how long."""

import pytest

from gslb.health.overrides.kinds import session_share, sessions_end_in_s
from gslb.health.overrides.override_map import Overrides
from tests.support.control.overrides import set_override
from tests.support.health.overrides import NOW, states, with_override


def test_override_ends_exactly_at_its_expiry():
    overrides = with_override(expires_ms=NOW + 1000)
    assert states(overrides, NOW + 999).latest("eu")
    assert states(overrides, NOW + 1000).latest("eu") is None


@pytest.mark.parametrize(
    ("reason", "text"), [("", "set by ada"), ("new disks", '"new disks", set by ada')]
)
def test_the_text_names_the_author_and_any_reason(reason, text):
    override = set_override(
        Overrides("edge-1"), "eu", "drain", reason=reason, author="ada", now_ms=1
    )
    assert override.text == text


# Sessions of a region that drains


def test_sessions_leave_in_the_last_quarter_and_all_nodes_know_when():
    (row,) = with_override(sessions_until_ms=NOW + 80_000).rows()
    other = Overrides("b")
    other.merge([row], NOW)
    drain = states(other, NOW).latest("eu")
    shares = {
        left_s: session_share(drain, NOW + 1000 * (80 - left_s))
        for left_s in (80, 21, 20, 10, 1, 0, -1)
    }
    assert shares == {80: 1.0, 21: 1.0, 20: 1.0, 10: 0.5, 1: 0.05, 0: 0.0, -1: 0.0}
    assert [sessions_end_in_s(drain, NOW + ms) for ms in (0, 90_000)] == [80.0, 0.0]


def test_sessions_leave_in_time_after_an_override_of_a_clock_that_is_years_ahead():
    overrides = Overrides("a")
    overrides.merge(with_override("us", now=NOW + 10**11, node="b").rows(), NOW)
    set_override(overrides, "eu", "drain", now_ms=NOW, sessions_until_ms=NOW + 1000)
    drain = states(overrides, NOW).latest("eu")
    assert [session_share(drain, NOW + ms) for ms in (0, 749, 999, 1000, 10**6)] == [
        1.0,
        1.0,
        0.05,
        0.0,
        0.0,
    ]


def test_without_a_time_sessions_stay_until_they_end_but_force_down_sends_them_away():
    drain, down = (
        states(with_override(action=action), NOW).latest("eu") for action in ("drain", "down")
    )
    assert (session_share(drain, NOW + 10**9), sessions_end_in_s(drain, NOW)) == (1.0, None)
    assert (session_share(down, NOW), sessions_end_in_s(down, NOW)) == (0.0, 0.0)


def test_a_row_with_an_invalid_time_for_sessions_is_refused():
    (row,) = with_override().rows()
    other = Overrides("b")
    other.merge([row, {**row, "target": "us", "sessions_until_ms": "soon"}], NOW)
    assert session_share(states(other, NOW).latest("eu"), NOW) == 1.0
    assert other.refused == 1
