"""Which services an edge reports as down in a region."""

from dataclasses import replace

import pytest

from gslb.control.health.problems.services import services_down
from gslb.model import (
    Location,
    Region,
    RegionStatus,
    Service,
    State,
    Status,
)


def test_a_service_that_is_down_alone_is_reported_and_none_that_an_operator_took_out():
    regions = tuple(Region(name, Location(0, 0), (), (), "") for name in ("eu", "us"))
    services = {
        name: Service(name, regions, (), home=home)
        for name, home in (("api", ""), ("eu.test", "eu"))
    }
    down = RegionStatus(State.DOWN, "status 503")
    status = Status(
        services={
            "api@eu": down,
            "api@us": replace(down, forced=State.DOWN),
            "eu.test@eu": down,
            "gone@eu": down,
        }
    )
    [problem] = services_down(services.values(), status)
    assert (problem.rule, problem.subject.name) == ("service_down", "api@eu")
    assert problem.text == "service api is down in region eu, and has no region left: status 503"


@pytest.mark.parametrize(
    ("service", "region", "left"),
    [
        (None, None, "only us"),
        (None, State.UP, "only us"),
        (State.UP, State.DOWN, "only us"),
        (State.DOWN, State.UP, "no region"),
        (None, State.DOWN, "no region"),
        (None, State.DRAINING, "no region"),
    ],
)
def test_a_service_with_one_region_left_or_none_pages(service, region, left):
    """By what is known of its other region, `us`."""
    regions = tuple(Region(name, Location(0, 0), (), (), "") for name in ("eu", "us"))
    status = Status(
        regions={"eu": RegionStatus(State.UP)} | ({"us": RegionStatus(region)} if region else {}),
        services={"api@eu": RegionStatus(State.DOWN, "status 503")}
        | ({"api@us": RegionStatus(service, forced=service)} if service else {}),
    )
    [problem] = services_down([Service("api", regions, ())], status)
    assert (problem.level, f"and has {left} left" in problem.text) == ("page", True)
    regions += (replace(regions[0], name="ap"),)
    [problem] = services_down([Service("api", regions, ())], status)
    assert problem.level == (None if left == "only us" else "page")
