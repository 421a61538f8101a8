"""A country is found by its code, and by each of its English names."""

import pytest

from gslb.steering.geo import centroids, countries


@pytest.mark.parametrize(
    ("code", "texts"),
    [
        ("JP", ["JP", "jp", "Japan", " JAPAN "]),
        ("GB", ["UK", "U.K.", "GB", "United Kingdom"]),
        ("TR", ["Türkiye", "turkiye", "Turkey"]),
        ("KN", ["St. Kitts & Nevis", "Saint Kitts and Nevis"]),
        (None, ["", "XX", "Europe"]),
    ],
)
def test_a_country_is_found_as_people_write_it(code, texts):
    assert {countries.find(text) for text in texts} == {code}


def test_no_name_stands_for_two_countries():
    for code in centroids.table():
        assert {countries.find(name) for name in (code, *centroids.names(code))} == {code}
