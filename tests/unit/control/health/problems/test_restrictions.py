from gslb.control.health.problems.restrictions import fences_down
from gslb.model import RegionStatus, Service, State, Status
from gslb.steering.policies.fence import Fence

FENCE = Fence(countries={"DE": ("west", "north"), "FR": ("north", "west")})
SERVICES = [Service(name, (), (FENCE,)) for name in ("a.test", "b.test")]
UP, DOWN, FORCED = (
    RegionStatus(State.UP),
    RegionStatus(State.DOWN),
    RegionStatus(State.DOWN, forced=State.DOWN),
)


def found(west, north, **services):
    return list(
        fences_down(
            SERVICES, Status(regions={"west": west, "north": north, "us": UP}, services=services)
        )
    )


def test_a_fence_that_is_down_is_one_problem_for_all_its_services():
    (problem,) = found(DOWN, FORCED)
    assert (problem.rule, problem.subject.name) == ("service_down", "fence north, west")
    assert problem.level == "page"
    assert "of a.test and b.test for country DE and country FR are down" in problem.text


def test_a_fence_of_regions_that_are_being_installed_does_not_page():
    status = Status(regions={"west": DOWN, "north": DOWN})
    [problem] = fences_down(SERVICES, status, new={"west", "north"})
    assert problem.level == "ticket"


def test_a_fence_is_down_for_a_service_whose_own_check_fails():
    (problem,) = found(DOWN, UP, **{"b.test@north": DOWN})
    assert "the fence of b.test for" in problem.text


def test_a_fence_is_not_reported_if_a_region_serves_or_all_are_forced_down():
    assert (
        found(DOWN, UP) == found(DOWN, RegionStatus(State.DRAINING)) == found(FORCED, FORCED) == []
    )
