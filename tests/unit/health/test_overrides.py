"""Overrides: the newest for each target wins on every node, despite clock skew and reordering."""

import math
import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.common.json_documents import to_json
from gslb.common.lww_map import TOMBSTONES_PER_ENTRY
from gslb.common.patterns import WILDCARDS_MAX
from gslb.health.overrides import (
    OVERRIDES_MAX,
    ForceUp,
    Hold,
    OverrideIndex,
    Overrides,
    SafetyRule,
    action_of,
    describe_override,
    parse_target,
    session_share,
    sessions_end_in_s,
    states_in,
    violated_rule,
    weights_in,
)
from tests.support.control.overrides import set_override

NOW = 1_800_000_000_000


def with_override(target="eu", action="drain", now=NOW, node="a", **options):
    """A node that was told this."""
    overrides = Overrides(node)
    set_override(overrides, target, action, reason="x", author="me", now_ms=now, **options)
    return overrides


def states(overrides, now_ms):
    return OverrideIndex(states_in(overrides.active(now_ms)))


# Targets

TARGETS = ["eu-west", "eu-*", "*/web", "eu/web/10.0.0.1:80", "eu/web/[::1]:80", "www.a.example@eu?"]


@pytest.mark.parametrize("text", TARGETS)
def test_targets(text):
    assert str(parse_target(text)) == text


@pytest.mark.parametrize("text", ["", "a/b/c/d", "a@b@c", "a/b@c", "a b", "a/", "@a", "é"])
def test_what_is_no_target(text):
    with pytest.raises(ValueError, match="not a target"):
        parse_target(text)


@pytest.mark.parametrize(
    ("host", "service"),
    [
        ("alias.test", "www.test"),
        ("new.test", "new.test"),
        ("*.test", "*.test"),
        ("?.test", "?.test"),
    ],
)
def test_a_host_name_stands_for_its_service_but_a_pattern_does_not(host, service):
    target = parse_target(f"{host}@eu", lambda name: None if name == "new.test" else "www.test")
    assert target.service == service


@pytest.mark.parametrize(
    ("pattern", "name", "is_match"),
    [
        ("eu?", "eu1", True),
        ("eu/*", "us/web", False),
        ("www*@eu", "www.test@us", False),
        ("*", "www.test@eu", False),
    ],
)
def test_a_pattern_matches_only_if_each_part_does(pattern, name, is_match):
    assert bool(states(with_override(pattern), NOW).latest(name)) is is_match


def test_a_star_is_not_a_slash():
    overrides = with_override("eu*")
    assert states(overrides, NOW).latest("eu-west")
    assert states(overrides, NOW).of_server("eu-west", "web", "a") is None
    assert states(overrides, NOW).latest("www@eu-west") is None
    assert states(with_override("*/web/*"), NOW).of_server("eu", "web", "a")
    assert states(with_override("eu/web/[::1]:80"), NOW).of_server("eu", "web", "[::1]:80")
    assert states(with_override("eu/web/a.c"), NOW).of_server("eu", "web", "abc") is None
    assert states(with_override("www.*@*"), NOW).latest("www.example.com@eu")


# Patterns that would take for ever

# an engine that goes back tries all ways to share 60 letters among 20 stars
MANY_STARS = "*a" * 20 + "*b"


@pytest.mark.timeout(60)
def test_the_most_wildcards_that_are_taken_are_matched_without_going_back():
    overrides = with_override("*a" * (WILDCARDS_MAX - 1) + "*b")
    assert states(overrides, NOW).latest("a" * 250) is None
    assert states(overrides, NOW).latest("a" * 250 + "b")


@pytest.mark.parametrize(
    "target", [MANY_STARS, f"eu/{MANY_STARS}", f"eu/web/{MANY_STARS}", f"www@{MANY_STARS}"]
)
def test_a_target_with_too_many_wildcards_is_refused(target):
    overrides = Overrides("a")
    with pytest.raises(ValueError, match=f"more than {WILDCARDS_MAX} wildcards"):
        set_override(overrides, target, "drain", now_ms=NOW)
    assert overrides.rows() == []


@pytest.mark.timeout(60)
def test_too_many_wildcards_of_another_node_are_refused_and_the_rest_is_taken():
    (row,) = with_override("eu").rows()
    overrides = Overrides("b")
    assert overrides.merge([{**row, "target": MANY_STARS}, row], NOW)
    assert states(overrides, NOW).latest("a" * 60) is None
    assert states(overrides, NOW).latest("eu")
    assert overrides.refused == 1


def test_server_override_takes_precedence_over_pool_override():
    overrides = with_override("eu/web")
    # said later, though its clock says earlier
    set_override(overrides, "eu/web/a", "up", now_ms=NOW - 50)
    assert states(overrides, NOW).of_server("eu", "web", "a").kind == "up"
    assert states(overrides, NOW).of_server("eu", "web", "b").kind == "drain"


def test_the_newest_of_several_that_match_counts():
    overrides = with_override("eu-*")
    set_override(overrides, "eu-west", "up", now_ms=NOW)
    assert states(overrides, NOW).latest("eu-west").kind == "up"
    set_override(overrides, "*", "down", now_ms=NOW)
    assert states(overrides, NOW).latest("eu-west").kind == "down"
    set_override(overrides, "*", "auto", now_ms=NOW)
    assert states(overrides, NOW).latest("eu-west").kind == "up"


def test_override_ends_exactly_at_its_expiry():
    overrides = with_override(expires_ms=NOW + 1000)
    assert states(overrides, NOW + 999).latest("eu")
    assert states(overrides, NOW + 1000).latest("eu") is None


def test_a_drain_says_how_long_resolvers_may_still_send_clients():
    drain = with_override("eu-*", expires_ms=NOW + 60_000).active(NOW)[0]
    ttls = {"eu-1": 10.0, "eu-2": 30.0, "us": 300.0}
    shown = describe_override(drain, NOW + 5000, ttls)
    assert (shown.age_s, shown.ends_in_s, shown.dns_ends_in_s) == (5.0, 55.0, 25.0)
    assert describe_override(drain, NOW + 40_000, ttls).dns_ends_in_s == 0.0
    assert (
        describe_override(ForceUp(target="eu-*", stamp=drain.stamp), NOW, ttls).dns_ends_in_s
        is None
    )


# Several nodes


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


# Rules

CAPACITIES = {"eu": 100, "us": 100, "ap": 50}


@pytest.mark.parametrize(
    ("rule", "out", "expected"),
    [
        (SafetyRule(keep_up=1, of=("eu", "us")), {"eu": "drain"}, ""),
        (
            SafetyRule(keep_up=1, of=("eu", "us")),
            {"eu": "drain", "us": "unhealthy"},
            "us (unhealthy)",
        ),
        (SafetyRule(keep_up=2, of=("eu", "us", "ap")), {"ap": "drain"}, ""),
        (SafetyRule(capacity=0.5), {"eu": "drain"}, ""),
        (SafetyRule(capacity=0.6), {"eu": "drain"}, ""),
        (SafetyRule(keep_up=2, of=("eu", "us")), {"us": "drain"}, "take out us (drain)"),
        (
            SafetyRule(capacity=0.5),
            {"eu": "drain", "ap": "down"},
            "40% of the capacity would remain",
        ),
        (SafetyRule(), {"eu": "drain", "us": "down", "ap": "down"}, ""),
    ],
)
def test_rules(rule, out, expected):
    violation = violated_rule([rule], CAPACITIES, out)
    assert (expected in violation) if expected else violation is None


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


def test_a_failback_of_a_wildcard_is_not_one_of_the_names_below_it():
    overrides = Overrides("a")
    for action, others in (("hold", False), ("delayed_failback", False), ("drain", True)):
        set_override(overrides, "*.apps.test@eu", action, author="failback", now_ms=NOW)
        assert states(overrides, NOW).latest("*.apps.test@eu") is not None
        assert (states(overrides, NOW).latest("shop.apps.test@eu") is not None) is others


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


@pytest.mark.parametrize(
    ("reason", "text"), [("", "set by ada"), ("new disks", '"new disks", set by ada')]
)
def test_the_text_names_the_author_and_any_reason(reason, text):
    override = set_override(
        Overrides("edge-1"), "eu", "drain", reason=reason, author="ada", now_ms=1
    )
    assert override.text == text
