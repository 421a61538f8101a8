"""Events in reports, and their filtering and grouping."""

import pytest

from gslb.common.events import EVENTS_MAX, Event
from gslb.common.json_documents import dumps, to_json
from gslb.control.status.history.entries import (
    BATCH_BYTES,
    EVENTS,
    REPORTED_S,
    Outbox,
    concerns,
    entry_of,
    grouped,
)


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


def test_event_is_reported_until_it_has_been_in_the_store_long_enough():
    outbox = Outbox()
    outbox.add(entry_of(event(), 0.0))
    outbox.confirm([], 0.0)  # the report had no room for it
    outbox.confirm(outbox.batch(), 100.0)
    outbox.confirm(outbox.batch(), 99.9 + REPORTED_S)
    assert outbox.batch()
    outbox.confirm(outbox.batch(), 100.0 + REPORTED_S)
    assert not outbox.batch()


def test_burst_is_reported_in_small_batches_and_only_the_excess_is_dropped():
    outbox = Outbox()
    sent = [entry_of(event(at_s, subject="", text=""), 0.0) for at_s in range(EVENTS_MAX + 1)]
    for one in sent:
        outbox.add(one)
    received = []
    while batch := outbox.batch():
        assert len(dumps(batch)) < 1.1 * BATCH_BYTES
        received += EVENTS.parse(to_json(batch))
        outbox.confirm(batch, 0.0)
        outbox.confirm(batch, REPORTED_S)
    assert received == sent[1:]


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
