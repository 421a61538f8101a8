"""When the report of another region shows that a primary is only unreachable."""

from dataclasses import replace

import pytest

from gslb.control.cluster.members import Member
from gslb.health.unreachable_primary import (
    PRIMARY_VIEWS,
    PrimaryView,
    UnreachablePrimaryDetector,
    misses_primary,
)


def view(servers, primaries="", silent=""):
    """Each letter is the address of a server."""
    return PrimaryView(tuple(servers), tuple(primaries), tuple(silent), period_s=3)


OURS = view("ab", silent="a")
THEIRS = view("ab", primaries="a")


@pytest.mark.parametrize(
    ("ours", "theirs", "expected"),
    [
        pytest.param(OURS, THEIRS, True, id="a broken link"),
        pytest.param(view("tb", silent="t"), THEIRS, True, id="a broken tunnel"),
        pytest.param(OURS, view("ab"), False, id="no primary"),
        pytest.param(OURS, view("ab", primaries="b"), False, id="a promoted standby"),
        pytest.param(view("at", silent="a"), view("ab", "b"), False, id="the same in a tunnel"),
        pytest.param(view("xy", silent="xy"), THEIRS, False, id="another database"),
        pytest.param(view("b", silent="b"), THEIRS, False, id="a primary that we don't list"),
    ],
)
def test_the_silent_server_must_be_their_primary(ours, theirs, expected):
    assert misses_primary(ours, theirs) is expected


def unreachable_at(reports, ours=OURS):
    """Return the seconds in which the primary counts as unreachable. None is a lost heartbeat."""
    detector = UnreachablePrimaryDetector()
    other = Member("dublin/a", since=0, heard_at=0)
    seconds = []
    for now, theirs in enumerate(reports):
        if theirs is not None:
            other.heard_at = now
            other.values = {PRIMARY_VIEWS.name: {"db": theirs}}
        if detector.update({"db": ours}, [other], now) == {"db": "dublin"}:
            seconds.append(now)
    return seconds


def test_both_nodes_must_have_had_time_to_check_again():
    assert unreachable_at([THEIRS] * 8) == [6, 7]
    assert unreachable_at([replace(THEIRS, period_s=10)] * 14) == [13]
    assert unreachable_at([THEIRS] * 14, replace(OURS, period_s=10)) == [13]


def test_a_report_without_a_primary_starts_the_time_again():
    assert unreachable_at([*[THEIRS] * 7, view("ab"), *[THEIRS] * 7]) == [6, 14]


def test_a_silent_region_confirms_nothing():
    assert unreachable_at([THEIRS] * 6 + [None] * 10) == []
    assert unreachable_at([THEIRS] * 7 + [None] * 10) == [6, 7, 8, 9]
