"""Events of all nodes: dates by a common clock, what a hostile value in Redis does, and which rows are one change."""

import json
from base64 import b64encode

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.common.events import Event
from gslb.common.json_documents import json_fields
from gslb.control.history.entries import (
    AHEAD_MAX_MS,
    BATCH_BYTES,
    BATCH_EVENTS_MAX,
    BATCH_MAX_BYTES,
    EventClock,
    concerns,
    decode,
    encode,
    first_batch,
    grouped,
)
from gslb.store.senders import Senders
from gslb.store.signatures import Signer
from gslb.store.store import EVENTS

SIGNER = Signer("test", ["a key of the tests: thirty-two characters"])
NOW_MS = 1_766_570_712_000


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


def entry(node="edge-1", at_ms=NOW_MS, **more):
    return EventClock(node, 7).entry(event(**more), at_ms, at_ms)


# Dates


def test_an_event_is_later_than_all_that_its_node_has_received():
    ours, theirs = EventClock("edge-1", 1), EventClock("edge-2", 2)
    cause = theirs.entry(event(), NOW_MS + 3000, NOW_MS + 3000)  # its clock is 3 s ahead
    ours.receive([cause])
    effect = ours.entry(event(), NOW_MS + 100, NOW_MS + 100)
    assert (effect.at_ms, effect.count) == (cause.at_ms, cause.count + 1)


def test_a_clock_that_was_wrong_dates_nothing_wrongly_once_it_is_known():
    dates = EventClock("edge-1", 1)
    dates.entry(event(), NOW_MS + 90_000, NOW_MS + 90_000)
    assert dates.entry(event(), NOW_MS, NOW_MS).at_ms == NOW_MS


def test_an_event_from_the_future_is_dated_now():
    late = entry(at_ms=NOW_MS + AHEAD_MAX_MS + 1)
    assert [
        one.at_ms for one in decode(encode("edge-1", [late], SIGNER), "edge-1", SIGNER, NOW_MS)
    ] == [NOW_MS]


# In Redis


def test_what_is_sent_is_read():
    sent = [
        entry(subject=f"r{number}", author="ada", details={"reason": "new disks \ud800"})
        for number in range(3)
    ]
    assert decode(encode("edge-1", sent, SIGNER), "edge-1", SIGNER, NOW_MS) == sent


def test_a_batch_has_a_size_limit():
    many = [
        entry(text="😀" * 1000, details={str(n): "😀" * 1000 for n in range(50)})
        for _ in range(100)
    ]
    assert len(first_batch(many)) == 1
    assert len(encode("edge-1", first_batch(many), SIGNER)) <= BATCH_MAX_BYTES
    small = first_batch([entry()] * 1000)
    assert BATCH_BYTES / 2 < len(encode("edge-1", small, SIGNER)) < BATCH_BYTES * 2


def test_the_events_of_a_batch_are_limited_but_a_full_batch_is_read():
    smallest = entry(at_ms=0, at_s=0.0, kind="", subject="", state="", text="")
    full = first_batch([smallest] * 1000)
    assert decode(encode("edge-1", full, SIGNER), "edge-1", SIGNER, NOW_MS) == full
    body = json.dumps({"events": [*[{}] * BATCH_EVENTS_MAX, GOOD]}).encode()
    assert decode(SIGNER.sign(f"{EVENTS}:edge-1", body), "edge-1", SIGNER, NOW_MS) == []


def test_an_event_cannot_name_another_node():
    body = json.dumps({"events": [GOOD | {"node": "edge-2"}]}).encode()
    assert decode(SIGNER.sign(f"{EVENTS}:edge-1", body), "edge-1", SIGNER, NOW_MS) == [entry()]


def test_only_the_node_itself_can_write_its_events():
    data = encode("edge-1", [entry()], SIGNER)
    assert decode(data, "edge-2", SIGNER, NOW_MS) == []
    assert decode(data.replace(b"down", b"over"), "edge-1", SIGNER, NOW_MS) == []
    assert decode(encode("edge-1", [entry()], Signer("test")), "edge-1", SIGNER, NOW_MS) == []


def test_with_node_keys_a_region_cannot_speak_for_an_edge():
    region = Signer("test", ["a key of the tests: thirty-two characters"])
    region.configure(
        ["a key of the tests: thirty-two characters"], required=True, node_key="11" * 32
    )
    edge = Signer("test")
    edge.configure(["a key of the tests: thirty-two characters"], required=True, node_key="22" * 32)
    keys = {"eu-west": frozenset({region.public_key}), "edge-1": frozenset({edge.public_key})}
    senders = Senders(frozenset({"edge-1"}), frozenset({"eu-west"}), keys)
    reader = Signer("test")
    reader.configure(["a key of the tests: thirty-two characters"], required=True, senders=senders)
    for signer, node, count in (
        (region, "eu-west/a", 1),
        (edge, "edge-1", 1),
        (region, "edge-1", 0),
        (edge, "eu-west/a", 0),
        (region, "eu-west", 0),
        (SIGNER, "edge-1", 0),
    ):
        assert len(decode(encode(node, [entry(node)], signer), node, reader, NOW_MS)) == count, (
            b64encode(node.encode())
        )


values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=5),
    lambda inner: (
        st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner, max_size=3)
    ),
    max_leaves=6,
)
GOOD = json.loads(encode("edge-1", [entry()], Signer("test")))["events"][0]


@given(
    st.fixed_dictionaries({name: values | st.just(value) for name, value in GOOD.items()}) | values
)
def test_no_signed_value_raises(row):
    body = json.dumps({"events": [row, GOOD]}).encode()
    found = decode(SIGNER.sign(f"{EVENTS}:edge-1", body), "edge-1", SIGNER, NOW_MS)
    assert found[-1] == entry()
    for one in found:
        json.dumps(json_fields(one.to_response()), ensure_ascii=False).encode()


JUNK = [b"", b"[]", b"{", b'{"events": 1}', b'"x"', b"[" * 60_000, b"9" * 5000, b"x" * 70_000]


@pytest.mark.parametrize("data", JUNK, ids=lambda data: repr(data)[:20])
def test_no_unsigned_value_raises(data):
    assert decode(data, "edge-1", Signer("test"), NOW_MS) == []


# For people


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
def test_what_concerns_a_region(subject, found):
    assert concerns("eu-west", entry("edge-1", subject=subject)) is found
    assert concerns("eu-west", entry("eu-west/host-a", subject=subject)) is found
    assert concerns("eu-west", entry("eu-west/host-a", subject=subject, kind="server"))


def test_a_change_that_many_nodes_report_is_one_row():
    def row(node, at, kind="region", state="down"):
        return entry(node, at * 1000, kind=kind, state=state).to_response()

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


def test_a_change_is_shown_in_the_words_of_an_edge():
    nodes = ("eu/a", "edge-2", "edge-1")
    [change] = grouped(entry(node, 1000 * at).to_response() for at, node in enumerate(nodes, 1))
    assert (change.at, change.node, change.nodes) == (1, "edge-2", 3)


def test_a_text_from_another_node_can_hide_nothing_on_a_terminal():
    body = {
        "events": [GOOD | {"text": "down\x1b[2J\nall \u202efine", "details": {"why\r": "a\x9bb"}}]
    }
    (found,) = decode(
        SIGNER.sign(f"{EVENTS}:edge-1", json.dumps(body).encode()), "edge-1", SIGNER, NOW_MS
    )
    assert (found.text, dict(found.details)) == ("down [2J all  fine", {"why ": "a b"})
