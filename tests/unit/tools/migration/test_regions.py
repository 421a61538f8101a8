"""Which endpoints share a region."""

from dataclasses import replace

import pytest

from gslb.tools.migration.aws_regions import AWS_REGIONS
from gslb.tools.migration.health_checks import ALWAYS_UP, ImportedCheck
from gslb.tools.migration.regions import ImportedRegion, Regions
from gslb.tools.migration.routing_policies import Endpoint

BLUE = Endpoint(("192.0.2.1",), label="Blue One")
IRELAND = AWS_REGIONS["eu-west-1"]
VIRGINIA = AWS_REGIONS["us-east-1"]


def names(regions, *endpoints):
    """The region of each endpoint, if each is that of another service."""
    placements = regions.assign({str(at): [endpoint] for at, endpoint in enumerate(endpoints)})
    return [placements[str(at)].regions[endpoint] for at, endpoint in enumerate(endpoints)]


def test_an_endpoint_without_a_location_uses_the_region_of_one_that_has_it():
    regions = Regions({})
    assert names(regions, BLUE, replace(BLUE, location=IRELAND)) == ["blue-one", "blue-one"]
    assert regions.new["blue-one"].location == IRELAND


@pytest.mark.parametrize(
    "other", [{"location": VIRGINIA}, {"conditions": (ImportedCheck("tcp", "http://a"),)}]
)
def test_the_same_address_with_another_location_or_check_is_another_region(other):
    in_ireland = replace(BLUE, location=IRELAND)
    assert names(Regions({}), in_ireland, replace(in_ireland, **other)) == [
        "blue-one",
        "blue-one-2",
    ]


def test_regions_of_the_folder_are_used_or_avoided():
    regions = Regions({"old": ImportedRegion(BLUE.targets, ALWAYS_UP), "green": None})
    others = Endpoint(("192.0.2.2",), label="green"), Endpoint(("192.0.2.3",), label="gslb")
    assert names(regions, BLUE, *others) == ["old", "green-2", "gslb-2"]
    assert list(regions.new) == ["green-2", "gslb-2"]


def test_a_name_that_is_cut_does_not_end_with_a_hyphen():
    assert names(Regions({}), replace(BLUE, label="x" * 49 + " y")) == ["x" * 49]
