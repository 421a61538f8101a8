"""Whose word ends the doubt of a node that was away."""

import pytest

from gslb.control.failback.missed_holds import Knowledge, next_knowledge, possibly_held
from gslb.health.overrides import FAILBACK, Drain, ForceUp, Removal
from tests.support.control.failback import WWW

SURE, LISTENING, IN_DOUBT = Knowledge
EDGES = {"edge-2", "edge-3"}


@pytest.mark.parametrize(
    ("node", "peers", "expected"),
    [
        ("edge-1", {}, IN_DOUBT),
        ("edge-1", {"eu/a": IN_DOUBT, "eu/b": LISTENING}, IN_DOUBT),
        ("edge-1", {"eu/a": SURE}, SURE),
        ("edge-1", {"edge-2": IN_DOUBT}, IN_DOUBT),
        ("edge-1", {"edge-2": IN_DOUBT, "edge-3": LISTENING}, SURE),
        # Those edges may know of one that this node has never heard.
        ("eu/a", {"edge-2": IN_DOUBT, "edge-3": IN_DOUBT}, IN_DOUBT),
        ("eu/a", {"edge-2": SURE}, SURE),
    ],
)
def test_time_alone_ends_no_doubt(node, peers, expected):
    assert next_knowledge(node, IN_DOUBT, peers, EDGES, is_listening=False) is expected


@pytest.mark.parametrize(
    ("node", "peers", "expected"),
    [
        ("edge-1", {}, SURE),
        ("edge-1", {"edge-2": LISTENING}, SURE),
        ("edge-1", {"edge-2": IN_DOUBT}, IN_DOUBT),
        ("edge-1", {"eu/a": IN_DOUBT}, SURE),
        ("eu/a", {"eu/b": IN_DOUBT}, IN_DOUBT),
        ("eu/a", {"edge-1": IN_DOUBT}, IN_DOUBT),
    ],
)
def test_a_new_node_shares_the_doubt_of_those_that_do_not_wait_for_it(node, peers, expected):
    meanwhile = IN_DOUBT if expected is IN_DOUBT else LISTENING
    assert next_knowledge(node, LISTENING, peers, (), is_listening=True) is meanwhile
    assert next_knowledge(node, LISTENING, peers, (), is_listening=False) is expected


def entry(kind, target, **fields):
    fields = {"author": "ops", "since_ms": 2000} | fields
    return kind(target=target, stamp=(fields["since_ms"], 0, "edge-1"), **fields)


@pytest.mark.parametrize(
    ("override", "is_released"),
    [
        (entry(Removal, "eu"), True),
        (entry(Removal, "www@eu"), True),
        (entry(ForceUp, "eu"), True),
        (entry(Removal, "eu", since_ms=999), False),
        (entry(Removal, "us"), False),
        (entry(Removal, "blog@eu"), False),
        (entry(Removal, "eu/web/web-1"), False),
        (entry(Removal, "eu", of_weight=True), False),
        (entry(Removal, "eu", author=FAILBACK), False),
        (entry(Removal, "eu", lease_id="drill"), False),
        (entry(Drain, "us"), False),
    ],
)
def test_only_an_operators_undrain_since_the_start_releases_a_region(override, is_released):
    found = possibly_held([WWW], {}, [override], since_ms=1000)
    assert found == ({} if is_released else {"www": ("eu",)})


def test_the_last_region_that_is_not_held_cannot_have_been_left():
    assert possibly_held([WWW], {"www": ("eu", "us")}, [], since_ms=1000) == {}
