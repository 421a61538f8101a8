"""Events in reports, and their filtering and grouping."""

import pytest

from gslb.common.events import EVENTS_MAX, Event
from gslb.control.status.history.entries import (
    EARLIER_EVENTS,
    EVENTS,
    NEWEST_MAX,
    RELATED_MAX,
    SHARED_S,
    RecentEvents,
    concerns,
    entry_of,
    grouped,
)
from gslb.model.problems import Subject


def event(at_s=1.0, subject="eu-west", **more):
    fields = {
        "kind": "region",
        "state": "down",
        "text": f"region {subject} is down",
        "author": "",
        "details": {},
        **more,
    }
    return Event(subject=subject, at_s=at_s, **fields)


def entry(node, **more):
    return entry_of(event(**more), 0.0).to_response(node)


def test_an_event_is_shared_until_redis_has_worked_long_enough():
    recent = RecentEvents()
    recent.add(entry_of(event(), 0.0))
    assert recent.report(SHARED_S, connected_s=900.0)
    assert recent.report(900.0, connected_s=SHARED_S - 1)
    assert not recent.report(901.0, connected_s=SHARED_S)
    assert not recent.report(902.0, connected_s=0.0)


def test_a_burst_loses_only_its_excess_and_is_not_sent_again_with_the_next_event():
    recent = RecentEvents()
    *burst, last = (entry_of(event(at_s), 0.0) for at_s in range(50 * (NEWEST_MAX + 1) + 1))
    for one in burst:
        recent.add(one)
    assert recent.is_full
    before = recent.report(0.0, 0.0)
    recent.add(last)
    after = recent.report(0.0, 0.0)
    assert after["earlier_events"] is before["earlier_events"]
    assert EARLIER_EVENTS.read(after) + EVENTS.read(after) == (*burst[-EVENTS_MAX:], last)


@pytest.mark.parametrize(
    ("subject", "found"),
    [
        ("eu-west", True),
        ("eu-west/web/web-1", True),
        ("www.example.com@eu-west", True),
        ("eu-west-2", False),
        ("us-east", False),
    ],
)
def test_region_filter_matches_its_servers_services_and_nodes(subject, found):
    assert concerns("eu-west", entry("edge-1", subject=subject)) is found
    assert concerns("eu-west", entry("eu-west/host-a", subject=subject)) is found
    assert concerns("eu-west", entry("eu-west/host-a", subject=subject, kind="server"))


@pytest.mark.parametrize(
    ("subject", "names"),
    [
        (Subject(node="eu/a", aspect="workers"), {"eu", "eu/a"}),
        (Subject.of_target("eu/web/b", aspect="flapping"), {"eu", "web", "eu/web", "eu/web/b"}),
        (Subject.of_target("www@eu", address="192.0.2.1"), {"eu", "www", "www@eu", "192.0.2.1"}),
        (Subject(node="edge-1", aspect="web server"), set()),
    ],
)
def test_a_problem_is_found_by_the_parts_of_its_subject(subject, names):
    problem = entry("edge-1", kind="problem", subject=subject.name, related=subject.names)
    searched = "eu", "eu/a", "web", "eu/web", "eu/web/b", "www", "www@eu", "192.0.2.1"
    assert {name for name in searched if concerns(name, problem)} == names


@pytest.mark.parametrize("count", [RELATED_MAX, 10_000])
def test_an_event_keeps_its_first_related_names(count):
    names = tuple(f"region-{number}" for number in range(count))
    assert entry("edge-1", related=names).related == names[:RELATED_MAX]


def test_a_change_that_many_nodes_report_is_one_row():
    def row(node, at, kind="region", state="down"):
        return entry(node, at_s=at, kind=kind, state=state)

    rows = [
        row("b", 2),
        row("a", 1),
        row("c", 3),
        row("a", 4, state="up"),
        row("a", 5),
        row("a", 6, "process"),
        row("b", 7, "process"),
        row("b", 100),
    ]
    assert [(change.at, change.nodes) for change in grouped(rows)] == [
        (1, 3),
        (4, 1),
        (5, 1),
        (6, 1),
        (7, 1),
        (100, 1),
    ]


def test_control_characters_and_surrogates_are_replaced():
    found = entry("edge-1", text="down\x1b[2J\nall \u202efine", details={"why\r": "a\ud800b"})
    assert (found.text, found.details) == ("down [2J all  fine", {"why ": "a b"})
