import pytest

from gslb.model import (
    Candidate,
    Client,
    ClientNetwork,
    Location,
    Region,
    RegionStatus,
    Service,
    State,
    Status,
)
from gslb.steering import engine
from gslb.steering.policies.tiers import Tiers
from tests.support.health.traffic_weights import traffic_weight_with

REGIONS = {
    name: Region(name, Location(0, 0), ("192.0.2.1",), (), "")
    for name in ("a1", "a2", "b1", "b2", "c1")
}
GROUPS = (("a1", "a2"), ("b1", "b2"))


def run(policy: Tiers, up: str, unknown: str = "", full: str = "") -> str:
    states = dict.fromkeys(up.split(), State.UP) | dict.fromkeys(unknown.split(), State.UNKNOWN)
    candidates = tuple(Candidate(REGIONS[name], state) for name, state in states.items())
    result = policy.apply(candidates, None, Client(1, full=frozenset(full.split())))
    kept = {candidate.region.name for candidate in result.candidates}
    assert {note.region: note.kept for note in result.notes} == {
        name: name in kept for name in states
    }
    return " ".join(candidate.region.name for candidate in result.candidates)


@pytest.mark.parametrize(
    ("up", "expected", "expected_with_two"),
    [
        ("a1 a2 b1 b2 c1", "a1 a2", "a1 a2"),
        ("c1 b2 b1 a2", "a2", "b2 b1"),  # the order stays
        ("b1 c1", "b1", "c1"),  # all of a smaller group
        ("b1 a1", "a1", "a1"),  # no group has two: the first one with any
        ("c1", "c1", "c1"),
    ],
)
def test_the_first_group_with_enough_regions_is_used(
    up: str, expected: str, expected_with_two: str
) -> None:
    assert run(Tiers(GROUPS), up) == expected
    assert run(Tiers(GROUPS, min_up=2), up) == expected_with_two


def test_unknown_regions_are_not_up() -> None:
    assert run(Tiers(GROUPS), "b1", unknown="a1 a2") == "b1"
    assert run(Tiers(GROUPS, min_up=2), "b1", unknown="a1 a2") == "b1"
    assert run(Tiers(GROUPS), "", unknown="a1 b1") == "a1"


def test_a_full_region_is_still_up() -> None:
    assert run(Tiers(GROUPS, min_up=2), "a2 b1 b2", full="a1") == "a2"
    assert run(Tiers(GROUPS), "b1 b2", full="a1 a2") == "b1 b2"  # nobody in the group has room


def test_clients_of_an_overloaded_region_stay_in_its_group() -> None:
    service = Service("any", tuple(REGIONS.values()), (Tiers(GROUPS, min_up=2),))
    status = Status(
        regions={
            name: RegionStatus(
                State.UP,
                traffic_weight=traffic_weight_with(slow_start=0.25 if name == "a1" else 1.0),
            )
            for name in REGIONS
        }
    )
    views = engine.views(service, ClientNetwork())
    chosen = {
        engine.decide(service, views, Client(unit), 4, status, 0.0).regions[0].name
        for unit in range(100)
    }
    assert chosen == {"a1", "a2"}
