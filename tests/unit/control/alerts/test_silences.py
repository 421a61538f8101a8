"""Silences: said to one node, they hold on all, end on all, and no stranger's row is one."""

import pytest

from gslb.control.alerts.silences import SILENCES_MAX, Silences

NOW, HOUR = 1_800_000_000_000, 3_600_000
ROW = {
    "rule": "region_down",
    "until_ms": NOW + HOUR,
    "reason": "a drill",
    "author": "ada",
    "stamp": [NOW, 0, "b"],
}


def said(node, rule="region_*", until_ms=NOW + HOUR, now_ms=NOW):
    one = Silences(node)
    one.set(rule, until_ms, reason="a drill", author="ada", now_ms=now_ms)
    return one


def test_a_silence_holds_until_its_end():
    one = said("a")
    assert one.covers("region_down", NOW)
    assert one.covers("region_down", NOW + HOUR - 1)
    assert not one.covers("latency", NOW)
    assert not one.covers("region_down", NOW + HOUR)


@pytest.mark.timeout(60)
def test_silence_pattern_with_too_many_wildcards_is_rejected():
    """Nodes send silences to each other, and read them at each start: one that is slow to match must not get so far."""
    one = Silences("a")
    with pytest.raises(ValueError, match="more than 10 wildcards"):
        one.set("*a" * 20 + "*b", NOW + HOUR, reason="", author="", now_ms=NOW)
    assert not one.merge([ROW | {"rule": "*a" * 20 + "*b"}, ROW | {"rule": "é*"}], NOW)
    assert one.merge([ROW | {"rule": "*a" * 9 + "*b"}], NOW)
    assert not one.covers("a" * 60, NOW)


def test_silence_replicates_and_can_be_ended_on_another_node():
    here, there = said("a"), Silences("b")
    assert there.merge(here.rows(), NOW)
    assert there.covers("region_down", NOW)
    there.set("region_*", 0, reason="", author="bob", now_ms=NOW)  # by a clock that is no later
    assert here.merge(there.rows(), NOW)
    assert not here.covers("region_down", NOW)
    assert not there.merge(said("a").rows(), NOW), "an older word changes nothing"


def test_a_silence_that_has_ended_takes_no_room():
    one = Silences("a")
    for number in range(SILENCES_MAX):
        one.set(f"rule{number}", NOW + HOUR, reason="", author="", now_ms=NOW)
    with pytest.raises(ValueError, match="limit of 32 silences"):
        one.set("another", NOW + HOUR, reason="", author="", now_ms=NOW)
    one.set("rule1", 0, reason="", author="", now_ms=NOW)  # to end one there is always room
    assert len(one.active(NOW)) == SILENCES_MAX - 1
    one.set("another", NOW + HOUR, reason="", author="", now_ms=NOW)
    assert one.covers("another", NOW)


def test_a_silence_that_was_ended_early_does_not_return_with_a_node_that_was_off():
    here, off = (said(node, until_ms=NOW + 7 * 24 * HOUR) for node in "ab")
    here.set("region_*", 0, reason="", author="", now_ms=NOW + 1)
    later_ms = NOW + 48 * HOUR
    here.set("latency", later_ms + HOUR, reason="", author="", now_ms=later_ms)
    assert not here.merge(off.rows(), later_ms)


@pytest.mark.parametrize(
    "change",
    [
        {"rule": ""},
        {"rule": "x" * 65},
        {"rule": 1},
        {"until_ms": -1},
        {"until_ms": True},
        {"until_ms": 1e9},
        {"reason": "x" * 301},
        {"author": None},
        {"stamp": [NOW, 0]},
        {"stamp": None},
    ],
)
def test_merge_rejects_an_invalid_silence(change):
    assert Silences("a").merge([ROW], NOW)
    assert not Silences("a").merge([ROW | change], NOW)
