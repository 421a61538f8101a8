"""What a Status says of a region for a service."""

from gslb.model import State
from gslb.model.world import RegionStatus, Status

UP = RegionStatus(State.UP)
DOWN = RegionStatus(State.DOWN, "an operator", forced=State.DOWN)


def test_service_status_takes_precedence_over_region_status():
    status = Status(regions={"eu": UP}, services={"www.a.example@eu": DOWN})
    assert status.of("www.a.example", "eu") is DOWN
    assert status.of("api.a.example", "eu") is UP
    assert status.of("www.a.example", "us") is None
