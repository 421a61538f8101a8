"""The votes on single addresses, and the addresses that answers may contain."""

from dataclasses import replace

import pytest

from gslb.health.address_view import usable_addresses
from gslb.model import State
from tests.support.address_votes import EU4, EU4B, EU6, ROUND_S, SETS, US6, Judge

DOWN, DRAINING = State.DOWN, State.DRAINING


@pytest.mark.parametrize(
    ("faults", "ipv4", "lost"),
    [
        ({EU4: DOWN}, (EU4B,), 0),
        ({EU4: DRAINING}, (EU4B,), 0),
        ({EU4: DRAINING, EU4B: DOWN}, (EU4,), 0),
        ({EU4: DOWN, EU4B: DOWN}, (EU4, EU4B), 4),
        ({EU6: DOWN}, (EU4, EU4B), 6),
        ({EU4: DOWN, EU4B: DOWN, EU6: DOWN}, (EU4, EU4B), 0),  # the region's state decides
    ],
)
def test_no_family_is_left_without_an_address(faults, ipv4, lost):
    usable = usable_addresses(SETS["eu"], faults)
    assert (usable.ipv4, usable.ipv6, usable.lost) == (ipv4, (EU6,), lost)


def test_internal_addresses_are_omitted_without_affecting_the_others():
    addresses = replace(SETS["eu"], internal=("10.0.0.1", "10.0.0.2"))
    usable = usable_addresses(addresses, {"10.0.0.1": DOWN})
    assert usable == replace(addresses.published, internal_omitted=("10.0.0.1",))


@pytest.mark.parametrize(
    ("votes", "is_omitted"),
    [
        ({"edge-1": "down"}, True),
        ({"edge-2": "down"}, True),  # this edge can't check it
        ({"edge-1": "down", "edge-2": "up"}, False),
        ({"edge-1": "up", "edge-2": "down", "us/a": "down"}, True),
        ({"edge-1": "up", "us/a": "down", "us/b": "down"}, False),  # a region has one vote
        ({"edge-1": "unconfirmed", "edge-2": "unconfirmed"}, False),
        ({"eu/a": "down"}, False),
        ({"edge-1": "draining", "edge-2": "up"}, True),
        ({"edge-1": "up", "us/a": "draining"}, False),
        ({"us/a": "draining", "edge-2": "up"}, False),
        ({"us/a": "draining", "edge-2": "draining"}, True),
    ],
)
def test_the_majority_of_those_who_can_check_an_address_decides(votes, is_omitted):
    omitted = Judge().count({node: {EU4: state} for node, state in votes.items()})
    assert omitted == [EU4] * is_omitted


def test_an_address_returns_when_the_votes_against_it_are_stale():
    judge = Judge()
    assert judge.count({"edge-2": {EU4: "down"}}) == [EU4]
    assert judge.count({}, now=3.1) == []


@pytest.mark.parametrize(
    ("from_eu", "is_omitted"),
    [
        ({EU6: "up", US6: "up"}, True),  # a firewall in front of eu
        ({EU6: "unconfirmed", US6: "unconfirmed"}, True),  # eu has lost its address
        ({EU6: "up", US6: "unconfirmed"}, False),  # either host may be at fault
    ],
)
def test_two_hosts_need_evidence_that_lasts_for_a_round(from_eu, is_omitted):
    judge = Judge(eu={"edge-1"}, us={"edge-2"})
    votes = {"edge-1": from_eu, "edge-2": {EU6: "unconfirmed", US6: "up"}}
    assert judge.count(votes) == []
    assert judge.count(votes, now=ROUND_S) == [EU6] * is_omitted
