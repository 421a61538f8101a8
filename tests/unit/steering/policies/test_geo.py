import pytest

from gslb.model import Candidate, Client, ClientNetwork, Location, PolicyResult, Region, State
from gslb.steering.policies.geo import Geo

REGIONS = tuple(
    Region(name, Location(0, 0), ("192.0.2.1",), (), "")
    for name in ("eu", "us-west", "us-east", "af")
)
POLICY = Geo(
    subdivisions={"US-CA": ("us-west",)},
    countries={"US": ("us-east", "us-west"), "NA": ("af",)},
    continents={"NA": ("us-east",), "EU": ("eu",)},
    default=("us-east", "eu"),
)
CALIFORNIA = Location(37, -122, "US", "NA", "CA")
TEXAS = Location(30, -97, "US", "NA", "TX")
CANADA = Location(45, -75, "CA", "NA", "ON")
NAMIBIA = Location(-22, 17, "NA", "AF")
FRANCE = Location(48, 2, "FR", "EU")
PERU = Location(-12, -77, "PE", "SA")


def run(
    location: Location | None, left: str = "eu us-west us-east af", policy: Geo = POLICY
) -> PolicyResult:
    candidates = tuple(
        Candidate(region, State.UP) for region in REGIONS if region.name in left.split()
    )
    return policy.apply(
        candidates, policy.classify(ClientNetwork(location), REGIONS), Client(1, location)
    )


def names(result: PolicyResult) -> list[str]:
    return [candidate.region.name for candidate in result.candidates]


@pytest.mark.parametrize(
    ("location", "expected"),
    [
        (CALIFORNIA, ["us-west"]),
        (TEXAS, ["us-east", "us-west"]),  # as the rule lists them
        (CANADA, ["us-east"]),
        (NAMIBIA, ["af"]),  # the country NA, not the continent
        (FRANCE, ["eu"]),
        (PERU, ["us-east", "eu"]),
        (None, ["us-east", "eu"]),
    ],
)
def test_the_most_specific_rule_wins(location: Location | None, expected: list[str]) -> None:
    assert names(run(location)) == expected


@pytest.mark.parametrize(
    ("left", "expected"),
    [
        ("eu us-east af", ["us-east"]),  # the country's rule
        ("eu af", ["eu"]),  # the default
        ("af", ["af"]),  # nobody named is left: everything
    ],
)
def test_a_wider_rule_takes_over_when_a_narrower_has_no_candidate(
    left: str, expected: list[str]
) -> None:
    assert names(run(CALIFORNIA, left)) == expected


def test_notes_name_the_rule() -> None:
    assert {(note.region, note.kept, note.reason) for note in run(CALIFORNIA).notes} == {
        ("us-west", True, "subdivision US-CA lists it"),
        ("eu", False, "subdivision US-CA does not list it"),
        ("us-east", False, "subdivision US-CA does not list it"),
        ("af", False, "subdivision US-CA does not list it"),
    }


def test_without_rules_all_are_kept() -> None:
    assert len(names(run(FRANCE, policy=Geo()))) == 4


def test_a_subdivision_without_its_country_matches_nothing() -> None:
    assert names(run(Location(0, 0, "", "", "CA"))) == ["us-east", "eu"]


def test_locations_matching_the_same_rules_share_a_view() -> None:
    peru, texas, new_york, nowhere = (
        POLICY.classify(ClientNetwork(location), REGIONS)
        for location in (PERU, TEXAS, Location(40, -74, "US", "NA", "NY"), None)
    )
    assert peru == nowhere
    assert texas == new_york


def test_names_every_region_of_its_options() -> None:
    assert POLICY.regions_named() == {"eu", "us-west", "us-east", "af"}


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"countries": {"de": ("eu",)}}, "'de' is not a country.*capitals, as DE"),
        ({"countries": {"EUR": ("eu",)}}, "'EUR' is not a country"),
        ({"continents": {"XX": ("eu",)}}, "'XX' is not a continent; known: AF, AN"),
        ({"subdivisions": {"CA": ("eu",)}}, "'CA' is not a subdivision.*as US-CA"),
    ],
)
def test_a_code_that_no_client_could_match_is_refused(
    options: dict[str, dict[str, tuple[str]]], message: str
) -> None:
    with pytest.raises(ValueError, match=message):
        Geo(**options)
