import pytest

from gslb.health.services.leadership import find_leader, possible_leaders
from gslb.model import RegionStatus, State

STATES = {"+": State.UP, "-": State.DOWN, "?": State.UNKNOWN}


def checks(results):
    return {
        region: RegionStatus(STATES[result]) for region, result in zip("abc", results, strict=True)
    }


@pytest.mark.parametrize(
    ("last", "results", "leader"),
    [
        (None, "-+-", "b"),
        ("a", "-+-", "b"),
        ("b", "---", "b"),
        ("b", "++-", "b"),
        ("b", "+-+", "b"),
        ("b", "???", "b"),
        ("b", "+?-", "b"),
        ("b", "+-?", "b"),  # the unknown one may pass, too
        (None, "---", None),
        (None, "++-", None),
        (None, "+??", None),
        ("removed", "---", None),
    ],
)
def test_the_leader_changes_only_if_one_check_passes_and_all_others_fail(last, results, leader):
    assert find_leader(last, checks(results)).region == leader


@pytest.mark.parametrize(
    ("results", "forced_down", "leader"),
    [("++-", "a", "b"), ("++-", "ab", "a"), ("+--", "a", "a"), ("-+-", "b", "b")],
)
def test_force_down_only_decides_between_several_that_pass(results, forced_down, leader):
    assert find_leader("a", checks(results), tuple(forced_down)).region == leader


@pytest.mark.parametrize(
    ("results", "possible"), [("++-", "a"), ("-++", "bc"), ("-+?", "b"), ("--?", "c"), ("---", "")]
)
def test_a_leader_whose_check_fails_is_not_among_those_that_may_be_serving(results, possible):
    assert possible_leaders(find_leader("a", checks(results))) == list(possible)
