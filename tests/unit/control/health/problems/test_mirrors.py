import pytest

from gslb.control.health.problems.mirrors import with_mirror_tickets
from gslb.control.health.problems.services import services_down
from gslb.model import Location, Region, RegionStatus, Service, State, Status
from gslb.model.identifiers import service_key
from gslb.model.problems import Problem, Subject
from gslb.steering.policies.fence import Fence

SCHEMES = {"plain": "http", "a": "https", "b": "https"}
MIRRORS = tuple(
    Region(name, Location(0, 0), (), (), f"{scheme}://{name}.example.net", is_redirect_only=True)
    for name, scheme in SCHEMES.items()
)
SERVICE = Service("dl.example.org", MIRRORS, ())
UP = dict.fromkeys(SCHEMES, RegionStatus(State.UP))


def level(
    region, rule="address_down", mirrors=SCHEMES, services=(SERVICE,), regions=UP, starting=False
):
    page = Problem(rule, Subject(region=region), "It fails", level="page")
    [problem] = with_mirror_tickets(
        [page], mirrors, services, Status(regions=regions), is_starting=starting
    )
    return problem.level


def test_a_mirror_without_tls_does_not_replace_one_with_it():
    assert (level("plain"), level("a")) == ("ticket", "page")


def test_each_service_needs_substitutes():
    assert level("plain", services=(SERVICE, Service("iso.example.org", MIRRORS[:2], ()))) == "page"


def test_our_own_regions_and_mass_failures_still_page():
    assert level("plain", mirrors=()) == level("plain", "mass_failure") == "page"


@pytest.mark.parametrize(("region", "pages"), [("plain", False), ("a", True)])
def test_the_failed_check_of_a_service_does_not_page_for_a_mirror(region, pages):
    status = Status(
        regions=UP, services={service_key(SERVICE.name, region): RegionStatus(State.DOWN)}
    )
    [problem] = services_down([SERVICE], status)
    assert (problem.level == "page") == pages


@pytest.mark.parametrize(
    ("fence", "expected"),
    [(("plain", "a"), "page"), (("a",), "ticket"), (tuple(SCHEMES), "ticket")],
)
def test_substitutes_must_be_within_the_fences_of_the_mirror(fence, expected):
    service = Service(SERVICE.name, MIRRORS, (Fence(countries={"DE": fence}),))
    assert level("plain", services=[service]) == expected


def test_an_unchecked_mirror_is_a_substitute_only_at_the_start():
    regions = UP | {"a": RegionStatus(State.UNKNOWN)}
    assert level("plain", regions=regions, starting=True) == "ticket"
    assert level("plain", regions=regions) == "page"
