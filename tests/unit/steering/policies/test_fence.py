import pytest

from gslb.model import ClientNetwork, Location
from gslb.steering.policies.fence import Fence

FENCE = Fence(
    {"US-CA": ("west",)},
    {"DE": ("eu", "north"), "NA": ("africa",)},
    {"EU": ("eu",)},
    unknown=("north",),
)


def permitted(fence, *codes):
    return fence.regions_for(
        fence.classify(ClientNetwork(Location(0, 0, *codes) if codes else None), ())
    )


@pytest.mark.parametrize(
    ("codes", "regions"),
    [
        (("DE", "EU"), ("eu", "north")),
        (("FR", "EU"), ("eu",)),
        (("US", "NA", "CA"), ("west",)),
        (("US", "NA", "NY"), None),
        (("NA", "AF"), ("africa",)),
        (("", "EU"), ("eu",)),
        ((), ("north",)),
        (("", "AS"), ("north",)),
    ],
)
def test_the_most_specific_place_counts_and_unknown_is_for_clients_without_a_country(
    codes, regions
):
    assert permitted(FENCE, *codes) == regions


def test_without_unknown_such_clients_are_not_fenced():
    assert permitted(Fence(countries={"DE": ("eu",)})) is None


def test_the_regions_for_unknown_clients_are_a_rule_like_the_others():
    assert Fence(unknown=("north",)).rules() == {"unknown location": ("north",)}


def test_places_are_written_as_for_geo():
    with pytest.raises(ValueError, match="not a country"):
        Fence(countries={"de": ("eu",)})
