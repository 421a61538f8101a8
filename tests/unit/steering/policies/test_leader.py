"""The engine's answers for `leader`. tests/unit/control/health/test_leader_monitor.py starts from the checks."""

import pytest

from gslb.model import (
    Client,
    ClientNetwork,
    Leadership,
    Location,
    Region,
    RegionStatus,
    Service,
    State,
    Status,
)
from gslb.steering.engine import decide, views
from gslb.steering.policies.leader import Leader

REGIONS = tuple(Region(name, Location(0, 0), ("192.0.2.1",), (), "") for name in ("west", "east"))
SERVICE = Service("db.test", REGIONS, (Leader(),))


def decision(status):
    return decide(SERVICE, views(SERVICE, ClientNetwork()), Client(1), 4, status, 0.0)


def test_only_the_leader_is_answered_even_if_its_region_is_down():
    regions = {"west": RegionStatus(State.UP), "east": RegionStatus(State.DOWN)}
    status = Status(
        regions=regions, last_resort={"db.test": ("west",)}, leaders={"db.test": Leadership("east")}
    )
    assert decision(status).regions == REGIONS[1:]


def test_without_a_known_leader_nothing_is_answered():
    decided = decision(Status())
    assert (decided.outcome, decided.regions) == ("restricted", ())


@pytest.mark.parametrize(
    ("region", "check", "outcome", "health"),
    [
        (State.DOWN, State.UP, "steered", "up: its check"),
        (State.UP, State.DOWN, "all_down", "down: its check; it was the last single leader"),
    ],
)
def test_the_health_of_the_leader_is_that_of_its_check(region, check, outcome, health):
    leaders = {"db.test": Leadership("east", checks={"east": RegionStatus(check, "its check")})}
    decided = decision(
        Status(regions={"east": RegionStatus(region, "its region")}, leaders=leaders)
    )
    assert (decided.outcome, decided.regions) == (outcome, REGIONS[1:])
    assert [note.reason for note in decided.trace if note.stage == "health"] == [health]
