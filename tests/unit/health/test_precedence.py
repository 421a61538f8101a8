"""Every combination of health, override and patience."""

from dataclasses import replace
from types import NoneType
from typing import get_args

import pytest

from gslb.health.overrides.kinds import ForceDown, ForceUp, StateOverride
from gslb.health.precedence import ANY, PRECEDENCE, combine
from gslb.model import RegionStatus, State
from tests.support.clusters.sandbox import ROOT
from tests.support.control.overrides import active_overrides

# The state by override and health. A "!" means that a failure is expected, and doesn't page.
EXPECTED = """
                  up         unknown    draining   down
none              up         unknown    draining   down
patience          up         up         up         up
up                up!        up!        up!        up!
down              down!      down!      down!      down!
drain             draining!  draining!  draining!  down!
delayed_failback  draining!  draining!  draining!  down!
hold              draining!  draining!  draining   down
"""
HEALTHS, *ROWS = map(str.split, EXPECTED.strip().splitlines())
CELLS = [
    (action, health, expected)
    for action, *row in ROWS
    for health, expected in zip(HEALTHS, row, strict=True)
]
ACTIONS = [action for action, *_ in ROWS if action not in {"none", "patience"}]


def override(action):
    return active_overrides({"eu": action}, reason="disks")[0] if action in ACTIONS else None


@pytest.mark.parametrize(("action", "health", "expected"), CELLS)
def test_the_state(action, health, expected):
    observed = RegionStatus(State(health))
    status = combine(observed, override(action), 1, is_patient=action == "patience")
    assert status.state + "!" * bool(status.forced) == expected
    assert status.session_share == (0.0 if action in {"down", "hold"} else 1.0)
    if action in ACTIONS:
        assert combine(observed, override(action), 1, is_patient=True) == status


def test_the_expectations_cover_all_kinds_and_states():
    assert {type(override(action)) for action in ACTIONS} == set(get_args(StateOverride))
    assert set(HEALTHS) == set(State)


def test_the_architecture_shows_the_table():
    names = {type(override(action)): action.replace("_", " ") for action in ACTIONS}
    names |= {ForceUp: "force up", ForceDown: "force down", NoneType: "none"}
    lines = []
    for row in PRECEDENCE:
        kinds = ", ".join(name for kind, name in names.items() if kind in row.overrides)
        health = (
            "any" if row.health == ANY else ", ".join(one for one in State if one in row.health)
        )
        patience, pages = "yes" if row.needs_patience else "any", "no" if row.forced else "yes"
        lines.append(f"| {kinds} | {health} | {patience} | {row.state or 'by health'} | {pages} |")
    assert "\n".join(["--- |", *lines, "\n"]) in (ROOT / "gslb/ARCHITECTURE.md").read_text()


def test_no_row_is_hidden_by_those_before_it():
    seen = set()
    for row in PRECEDENCE:
        cells = {(kind, one, row.needs_patience) for kind in row.overrides for one in row.health}
        assert cells - seen, row
        seen |= cells


@pytest.mark.parametrize(
    ("action", "state", "reason"),
    [
        ("none", State.DOWN, "refused"),
        ("hold", State.DOWN, "refused"),
        ("hold", State.UP, "held for manual failback until `gslb undrain eu`"),
        ("up", State.DOWN, "an override forces it: disks, set by ada"),
        ("drain", State.DOWN, "drained (disks, set by ada), and down: refused"),
        ("patience", State.DOWN, "kept for `failover_delay`, but down: refused"),
    ],
)
def test_the_reason_names_what_has_decided(action, state, reason):
    health = RegionStatus(state, "refused")
    assert combine(health, override(action), 1, is_patient=action == "patience").reason == reason


def test_a_doubt_shortens_ttls_only_if_the_state_may_change():
    doubtful = RegionStatus(State.UP, changes_in_s=0.6)
    assert combine(doubtful, None, 1).changes_in_s == 0.6
    assert combine(doubtful, override("up"), 1).changes_in_s is None
    down = replace(doubtful, state=State.DOWN, changes_in_s=None)
    assert combine(down, None, 1, is_patient=True).changes_in_s == 0.0
