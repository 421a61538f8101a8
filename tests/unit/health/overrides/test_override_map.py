"""Overrides: the newest for each target wins on every node, despite clock skew and reordering."""

import math
import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.common.json_documents import to_json
from gslb.common.lww_map import TOMBSTONES_PER_ENTRY
from gslb.health.overrides.index import OverrideIndex
from gslb.health.overrides.kinds import (
    Hold,
    action_of,
    sessions_end_in_s,
    weights_in,
)
from gslb.health.overrides.override_map import OVERRIDES_MAX, Overrides
from tests.support.control.overrides import set_override
from tests.support.health.overrides import NOW, states, with_override


@given(
    st.lists(
        st.tuples(
            st.integers(0, 2),
            st.sampled_from(["eu", "us", "eu/web"]),
            st.sampled_from(["drain", "up", "down", "hold", "weight:50", "auto"]),
            st.integers(-200_000, 200_000),
            st.booleans(),
        ),
        max_size=30,
    ),
    st.randoms(use_true_random=False),
)
def test_all_nodes_come_to_the_same_in_any_order(writes, chance: random.Random):
    nodes = [Overrides(name) for name in "abc"]
    for author, target, action, skew, is_received in writes:
        set_override(nodes[author], target, action, now_ms=NOW + skew)
        if is_received:
            nodes[(author + 1) % 3].merge(nodes[author].rows(), NOW)
    for _ in range(2):
        pairs = [
            (receiver, other) for receiver in nodes for other in nodes if receiver is not other
        ]
        chance.shuffle(pairs)
        for receiver, other in pairs:
            receiver.merge(other.rows(), NOW)
    texts = [sorted(map(repr, node.rows())) for node in nodes]
    assert texts[0] == texts[1] == texts[2]


@given(st.integers(-280_000, 280_000), st.integers(-280_000, 280_000))
def test_an_override_set_after_another_was_received_wins_despite_clock_skew(first, second):
    first_node = Overrides("a")
    second_node = Overrides("b")
    set_override(first_node, "eu", "drain", now_ms=NOW + first)
    assert second_node.merge(first_node.rows(), NOW)
    set_override(second_node, "eu", "auto", now_ms=NOW + second)
    assert first_node.merge(second_node.rows(), NOW)
    assert states(first_node, NOW).latest("eu") is None


@pytest.mark.parametrize("ahead_ms", [3_600_000, -3_600_000, -NOW + 60_000])
def test_each_node_counts_the_time_that_is_left_on_its_own_clock(ahead_ms):
    first = with_override(expires_ms=NOW + 600_000, sessions_until_ms=NOW + 300_000)
    second = Overrides("b")
    their_now = NOW + ahead_ms
    second.merge(first.rows(), their_now, NOW)
    assert states(second, their_now + 599_999).latest("eu")
    assert states(second, their_now + 600_000).latest("eu") is None
    assert sessions_end_in_s(states(second, their_now).latest("eu"), their_now) == 300
    three = Overrides("c")
    three.merge(second.rows(), NOW, their_now)  # as the first one has it
    assert states(three, NOW).latest("eu") == states(first, NOW).latest("eu")


def test_after_a_restart_the_first_other_node_says_how_much_time_is_left():
    """The host was off for a minute, and its clock shows that it was an hour."""
    first = with_override(expires_ms=NOW + 600_000)
    second = Overrides("b")
    second.restore(first.rows(), NOW + 60_000, NOW + 3_600_000)
    assert states(second, NOW + 60_000).latest("eu") is None
    assert second.merge(first.rows(), NOW + 60_000, NOW + 60_000)
    assert states(second, NOW + 599_999).latest("eu")
    assert not second.merge(first.rows(), NOW + 60_000, NOW + 3_600_000)  # only the first one


def test_merging_known_overrides_reports_no_change():
    first = with_override()
    second = Overrides("b")
    assert second.merge(first.rows(), NOW)
    assert not second.merge(first.rows(), NOW)
    assert states(second, NOW).latest("eu").author == "me"


def test_a_cleared_override_is_not_restored_by_a_node_that_missed_the_clearing():
    first = with_override()
    second = Overrides("b")
    second.merge(first.rows(), NOW)
    set_override(first, "eu", "auto", now_ms=NOW)
    first.merge(second.rows(), NOW)
    assert states(first, NOW).latest("eu") is None


@pytest.mark.parametrize(
    "change",
    [
        {"target": "a b"},
        {"target": 1},
        {"kind": "explode"},
        {"reason": 3},
        {"reason": "x" * 1000},
        {"author": None},
        {"stamp": [1, 2]},
        {"stamp": [-1, 0, "a"]},
        {"stamp": ["1", 0, "a"]},
        {"stamp": [1.5, 0, "a"]},
        {"stamp": [2**60, 0, "a"]},
        {"expires_ms": -1},
        {"expires_ms": True},
        {"broke_glass": 1},
        {"kind": ["up"]},
    ],
)
def test_what_is_no_override_is_refused_and_counted(change):
    (row,) = with_override().rows()
    overrides = Overrides("b")
    assert not overrides.merge([{**row, **change}, "x", None, 3, []], NOW)
    assert overrides.refused == 5
    assert overrides.rows() == []


def test_overrides_have_a_limit_and_tombstones_are_forgotten_in_time():
    overrides = Overrides("a")
    for number in range(OVERRIDES_MAX):
        set_override(overrides, f"r{number}", "drain", now_ms=NOW)
    with pytest.raises(ValueError, match="remove one first"):
        set_override(overrides, "one-more", "drain", now_ms=NOW)
    set_override(overrides, "r0", "auto", now_ms=NOW)
    # a removed one takes no room
    set_override(overrides, "one-more", "drain", now_ms=NOW)


def many(target, action, count):
    """Return rows for `count` targets, each newer than those of `with_override`."""
    [row] = with_override(action=action).rows()
    return [
        row | {"target": target.format(number), "stamp": [NOW + 1, number, "b"]}
        for number in range(count)
    ]


@pytest.mark.parametrize("target", ["eu", "www.example.com@eu", "us/web/web-1"])
def test_the_removals_of_a_long_deployment_do_not_displace_those_of_other_targets(target):
    off = with_override(target)
    overrides = with_override(target, "auto", now=NOW + 1)
    tombstones_max = OVERRIDES_MAX * TOMBSTONES_PER_ENTRY
    assert overrides.merge(many("eu/web/web-{}", "auto", tombstones_max + 1), NOW)
    assert len(overrides.entries) == tombstones_max
    assert not overrides.merge(off.rows(), NOW)


def test_the_overrides_of_one_region_do_not_displace_those_of_another():
    """The key of a region may set any number of overrides for that region."""
    overrides = with_override("us")
    assert overrides.merge(many("eu/web/web-{}", "drain", OVERRIDES_MAX), NOW)
    assert len(overrides.active(NOW)) == OVERRIDES_MAX
    assert states(overrides, NOW).latest("us")


@pytest.mark.parametrize(
    ("action", "shown"),
    [("hold", "drain"), ("delayed_failback", "drain")]
    + [(one, one) for one in ("drain", "up", "down", "auto", "weight:12.5", "weight:auto")],
)
def test_an_override_keeps_its_kind_between_nodes(action, shown):
    first, second = with_override(action=action), Overrides("b")
    second.merge(to_json(first.rows()), NOW)
    assert second.entries == first.entries
    assert [*map(action_of, second.entries.values())] == [shown]


def test_the_overrides_of_one_region_leave_room_for_the_wait_of_another():
    overrides = Overrides("edge-1")
    for number in range(OVERRIDES_MAX):
        set_override(overrides, f"us/web/s{number}", "drain", author="ada", now_ms=1)
    set_override(overrides, "eu", "hold", now_ms=2)
    assert isinstance(states(overrides, 2).latest("eu"), Hold)
    assert len(overrides.active(2)) == OVERRIDES_MAX


# Weights


def test_a_weight_holds_beside_a_state_and_each_is_taken_back_by_itself():
    overrides = Overrides("a")
    details = {"reason": "", "author": "ada"}
    set_override(overrides, "eu", "drain", now_ms=1, **details)
    set_override(overrides, "eu", "weight:25", now_ms=2, **details)
    assert [override.factor for override in weights_in(overrides.active(3))] == [0.25]
    assert states(overrides, 3).latest("eu").kind == "drain"
    set_override(overrides, "eu", "weight:auto", now_ms=4, **details)
    assert weights_in(overrides.active(5)) == []
    assert states(overrides, 5).latest("eu").kind == "drain"
    set_override(overrides, "eu", "weight:50", now_ms=6, **details)
    set_override(overrides, "eu", "auto", now_ms=7, **details)
    assert states(overrides, 8).latest("eu") is None
    assert [override.factor for override in weights_in(overrides.active(8))] == [0.5]


def test_weights_are_propagated_and_the_newest_counts():
    first = Overrides("a")
    second = Overrides("b")
    set_override(first, "eu/web/*", "weight:50", author="ada", now_ms=1)
    assert second.merge(first.rows(), 2)
    set_override(second, "eu/web/*", "weight:0", author="bob", now_ms=1)
    assert first.merge(second.rows(), 3)
    assert OverrideIndex(weights_in(first.active(4))).latest("eu/web/web-1").factor == 0.0


@pytest.mark.parametrize("percent", [None, -1, 1001, "50", True, math.nan])
def test_what_is_no_weight_is_refused(percent):
    overrides = Overrides("a")
    (row,) = with_override(action="weight:50").rows()
    row["percent"] = percent
    assert not overrides.merge([row], 2)
    assert overrides.refused == 1
