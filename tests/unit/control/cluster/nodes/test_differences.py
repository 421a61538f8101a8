"""Nodes that differ are named by the majority, and nobody is without one."""

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.control.cluster.nodes.differences import (
    UPGRADE_S,
    NodeComparison,
    comparable_entries,
    password_entries,
)
from gslb.control.cluster.nodes.models import SUMMARY, SUMMARY_ENTRIES_MAX

NODES = [f"eu{number}" for number in range(1, 7)]
VALUES = st.dictionaries(st.sampled_from(NODES), st.sampled_from("abc"), min_size=1)
ANYTHING = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(),
    lambda inner: (
        st.lists(inner)
        | st.dictionaries(st.text() | st.sampled_from(["cookie", "region west"]), inner)
    ),
)


def compare(entry, silent=(), **values):
    """What differs at once, without a canary of files."""
    return NodeComparison().update(
        {node: {entry: value} for node, value in values.items()}, silent, 0.0, 0.0
    )


def test_the_one_node_with_another_key_is_named_with_the_remedy():
    [found] = compare("cookie", **dict.fromkeys(NODES, "a") | {"eu2": "b"})
    assert found.nodes == ("eu2",)
    assert found.headline == "The cookie key of eu2 differs from that of 5 other nodes"
    assert "`secrets.cookie`" in found.remedy
    assert found.remedy.endswith("reload them")


def test_of_two_nodes_none_is_named_as_the_wrong_one():
    [found] = compare("region west", eu1="a", eu2="b")
    assert found.nodes == ()
    assert found.headline == "The file of region west differs between eu1 | eu2"


def test_the_smaller_half_of_a_cluster_does_not_take_itself_for_the_majority():
    values = {"eu1": "a", "eu2": "a", "eu3": "b", "eu4": "b", "eu5": "b"}
    [found] = compare("cookie", silent={"eu3", "eu4"}, **values)
    assert found.nodes == ("eu1", "eu2")
    assert compare("cookie", silent={"eu3", "eu4", "eu5"}, **values) != []
    assert compare("cookie", silent={"eu1", "eu2"}, **values) == [], (
        "a node that is away is named by `node_unreachable`"
    )


def test_an_upgrade_node_by_node_is_no_fault_unless_it_stops():
    comparison, step_s = NodeComparison(), UPGRADE_S / 4
    versions = dict.fromkeys(NODES, "1.0")
    for number, node in enumerate(NODES[:-1]):
        versions[node] = "1.1"
        summaries = {one: {"version": version} for one, version in versions.items()}
        assert comparison.update(summaries, (), 60.0, number * step_s) == []
    [found] = comparison.update(summaries, (), 60.0, 3 * UPGRADE_S)
    assert found.nodes == ("eu6",)
    assert "(1.0, not 1.1)" in found.headline


def test_new_files_may_differ_for_two_canaries():
    comparison, summaries = (
        NodeComparison(),
        {"a": {"configuration": "x"}, "b": {"configuration": "y"}, "c": {"configuration": "x"}},
    )
    assert [bool(comparison.update(summaries, (), 60.0, now)) for now in (0.0, 119.0, 120.0)] == [
        False,
        False,
        True,
    ]
    assert comparison.update(summaries | {"b": {"configuration": "x"}}, (), 60.0, 121.0) == []
    assert comparison.update(summaries, (), 60.0, 122.0) == [], "this is another change"


def test_fingerprints_by_another_key_of_the_cluster_are_not_compared():
    summaries = {name: {"cluster_key": "k1", "cookie": "a"} for name in ("a", "b")}
    summaries["c"] = {"cluster_key": "k2", "cookie": "b"}
    assert [one.entry for one in NodeComparison().update(summaries, (), 0.0, 0.0)] == [
        "cluster_key"
    ]


def test_files_are_not_compared_between_versions_which_may_have_other_keys():
    summaries = {
        name: {"version": "1.0", "configuration": "a", "cookie": "a"} for name in ("a", "b", "c")
    }
    summaries["c"] = {"version": "1.1", "configuration": "b", "cookie": "b"}
    assert [one.entry for one in NodeComparison().update(summaries, (), 0.0, 0.0)] == ["cookie"]


@given(VALUES, st.sets(st.sampled_from(NODES)))
def test_only_nodes_outside_the_majority_are_named(values, silent):
    found = compare("cookie", silent, **values)
    usual, count = Counter(values.values()).most_common(1)[0]
    heard = {node: value for node, value in values.items() if node not in silent}
    if 2 * count > len(values):
        named = tuple(sorted(node for node, value in heard.items() if value != usual))
        assert [one.nodes for one in found] == ([named] if named else [])
    else:
        assert [one.nodes for one in found] == ([()] if len(set(heard.values())) > 1 else [])


@pytest.mark.slow
@given(ANYTHING, st.sampled_from(["\x1b[31m", "a\nb", "", "x" * 65, "é"]))
def test_malformed_node_summary_is_sanitized_and_blames_no_other_node(said, hostile):
    kept = comparable_entries(SUMMARY.parse(said), {"west"})
    assert all(name in {"region west", "cookie"} for name in kept)
    assert SUMMARY.parse({"version": hostile, "cookie": "a"}) == {"cookie": "a"}
    honest = {node: {"cookie": "a"} for node in NODES[:3]}
    for one in NodeComparison().update({**honest, "liar": kept}, (), 0.0, 0.0):
        assert one.nodes == ("liar",)


def test_a_summary_is_bounded():
    summary = {f"region {number}": "a" for number in range(SUMMARY_ENTRIES_MAX + 1)}
    assert len(SUMMARY.parse(summary)) == SUMMARY_ENTRIES_MAX


def test_password_files_may_differ_for_three_minutes_also_between_versions():
    summaries = {
        node: {"version": version, **password_entries({"htpasswd": value})}
        for node, version, value in (("a", "1", "new"), ("b", "1", "new"), ("c", "2", "old"))
    }
    comparison = NodeComparison()
    assert not comparison.update(summaries, (), 0, 0.0)
    assert not comparison.update(summaries, (), 0, 179.0)
    [difference] = comparison.update(summaries, (), 0, 180.0)
    assert difference.headline.startswith("The password file htpasswd of c differs")
