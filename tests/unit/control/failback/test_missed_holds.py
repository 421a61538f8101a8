"""Whose word ends the doubt of a node that was away."""

from dataclasses import replace

import pytest

from gslb.control.failback.missed_holds import (
    Knowledge,
    first_knowledge,
    next_knowledge,
    possibly_held,
    released_by,
)
from gslb.health.overrides.kinds import FAILBACK, Drain, ForceUp, Removal
from tests.support.control.failback import EU, US, WWW

SURE, LISTENING, IN_DOUBT = Knowledge


@pytest.mark.parametrize(
    ("was_in_doubt", "facts", "expected"),
    [
        (None, {"was_away", "is_edge"}, LISTENING),
        (None, set(), SURE),  # an upgrade in place
        (False, {"knew_edges"}, SURE),
        (False, {"was_away", "knew_edges"}, IN_DOUBT),
        (False, {"was_away", "is_edge"}, SURE),
        (False, {"was_away"}, LISTENING),
        (True, set(), IN_DOUBT),
    ],
)
def test_what_a_node_knows_at_its_start(was_in_doubt, facts, expected):
    flags = {name: name in facts for name in ("was_away", "knew_edges", "is_edge")}
    assert first_knowledge(was_in_doubt=was_in_doubt, **flags) is expected


@pytest.mark.parametrize(
    ("own", "peers", "facts", "expected"),
    [
        (IN_DOUBT, [], {"is_edge"}, IN_DOUBT),
        (IN_DOUBT, [IN_DOUBT, LISTENING], {"is_edge"}, IN_DOUBT),
        (IN_DOUBT, [IN_DOUBT, SURE], set(), SURE),
        (IN_DOUBT, [IN_DOUBT], {"is_edge", "hears_all_edges"}, SURE),
        (IN_DOUBT, [IN_DOUBT], {"hears_all_edges"}, IN_DOUBT),
        (LISTENING, [], {"is_edge", "is_listening"}, LISTENING),
        (LISTENING, [LISTENING], {"is_edge"}, SURE),
        (LISTENING, [LISTENING], set(), LISTENING),
        (LISTENING, [IN_DOUBT], {"is_edge", "is_listening"}, IN_DOUBT),
        (SURE, [IN_DOUBT], set(), SURE),
    ],
)
def test_what_a_node_learns_from_its_peers(own, peers, facts, expected):
    flags = {name: name in facts for name in ("is_edge", "hears_all_edges", "is_listening")}
    assert next_knowledge(own, peers, **flags) is expected


def entry(kind, target, **fields):
    return kind(target=target, stamp=(1, 0, "edge-1"), **{"author": "ops"} | fields)


@pytest.mark.parametrize(
    ("override", "held", "remaining"),
    [
        (entry(Removal, "eu"), (), None),
        (entry(Removal, "www@eu"), (), None),
        (entry(ForceUp, "eu"), (), None),
        (entry(Drain, "eu"), ("eu",), None),
        (entry(Drain, "us"), ("us",), ("eu",)),
        (entry(Removal, "us"), (), ("eu",)),
        (entry(Removal, "blog@eu"), (), ("eu",)),
        (entry(Removal, "eu/web/web-1"), (), ("eu",)),
        (entry(Removal, "eu", of_weight=True), (), ("eu",)),
        (entry(Removal, "eu", author=FAILBACK), (), ("eu",)),
        (entry(Removal, "eu", lease_id="drill"), (), ("eu",)),
    ],
)
def test_only_an_operators_command_about_the_primary_decides(override, held, remaining):
    released = set(released_by([override], [WWW], {"www": held}))
    assert possibly_held([WWW], {"www": held}, released).get("www") == remaining


@pytest.mark.parametrize(
    ("regions", "held", "expected"),
    [
        ((EU,), (), None),
        ((EU, US), ("eu",), None),
        ((EU, US), ("us",), ("eu",)),  # the standby may have been undrained
        (WWW.regions, ("eu",), ("us",)),
    ],
)
def test_only_the_last_standby_cannot_have_lost_its_clients(regions, held, expected):
    service = replace(WWW, regions=regions)
    assert possibly_held([service], {"www": held}, ()).get("www") == expected
