"""Which configured regions have the targets of a record."""

import pytest

from gslb.errors import GslbError
from gslb.tools.migration.matching import RegionMatcher

REGIONS = {
    "a": ("192.0.2.1", "2001:db8::1"),
    "b": ("192.0.2.2", "lb.example.net"),
    "c": ("192.0.2.2",),
}


@pytest.mark.parametrize(
    ("targets", "owners"),
    [
        (("192.0.2.1",), ["a"]),
        (("2001:DB8:0::1", "192.0.2.1"), ["a"]),
        (("192.0.2.2",), ["b", "c"]),
        (("192.0.2.1", "192.0.2.2"), []),
        (("lb.example.net",), []),  # b would answer with its address, too
    ],
)
def test_a_region_must_have_all_targets(targets, owners):
    assert RegionMatcher(REGIONS).owners(targets) == owners


def test_an_address_of_two_regions_needs_a_choice():
    with pytest.raises(GslbError, match=r"\(of www\) is in b and c"):
        RegionMatcher(REGIONS).refuse_undecided({("192.0.2.2",): ["www"]})


def test_the_first_choice_that_matches_applies():
    matcher = RegionMatcher(REGIONS, ["OLD.example.net.=a", "*.example.net=b"])
    hosts = ("old.example.net", "other.example.net", "example.org")
    assert [matcher.chosen((host,)) for host in hosts] == ["a", "b", None]
