"""Cities by name and by location."""

import pytest

from gslb.errors import GslbError
from gslb.model import Location
from gslb.steering.geo.cities import country_of, find_city
from gslb.tools.migration.aws_regions import AWS_REGIONS


@pytest.mark.parametrize(
    ("text", "city", "latitude", "longitude"),
    [
        ("Frankfurt", "Frankfurt am Main, DE", 50.1, 8.7),
        (" new  YORK ", "New York City, NY, US", 40.7, -74.0),
        ("sao paulo", "São Paulo, BR", -23.5, -46.6),
        ("Zürich", "Zürich, CH", 47.4, 8.5),
        ("Lodz", "Łódź, PL", 51.8, 19.5),
        ("Ashburn", "Ashburn, VA, US", 39.0, -77.5),
        ("London", "London, GB", 51.5, -0.1),
        ("London, uk", "London, GB", 51.5, -0.1),
        ("London, CA", "London, CA", 43.0, -81.2),
        ("Dublin,OH", "Dublin, OH, US", 40.1, -83.1),
    ],
)
def test_a_city_is_found(text, city, latitude, longitude):
    found = find_city(text)
    assert str(found) == city
    assert (found.location.latitude, found.location.longitude) == pytest.approx(
        (latitude, longitude), abs=0.1
    )
    assert find_city(city) == found


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("Frankfort", 'did you mean "Frankfurt am Main, DE"'),
        ("Salt Lake", 'did you mean "Salt Lake City, UT, US"'),
        ("Paris, France", 'did you mean "Paris, FR"'),
        ("Valencia", 'write "Valencia, VE" or "Valencia, ES"'),
        ("Qqqq", "write a large city nearby, or a name and coordinates, such as my-site="),
        ("", "unknown city ''"),
        ("\x1b[2J" + "a" * 100_000, r"unknown city '\x1b[2Jaaa"),
    ],
    ids=lambda text: repr(text[:20]),
)
def test_an_unknown_city_gets_suggestions(text, message):
    with pytest.raises(GslbError) as error:
        find_city(text)
    assert message in str(error.value)
    assert len(str(error.value)) < 400


def test_coordinates_give_the_country_of_each_aws_region():
    for location in AWS_REGIONS.values():
        assert country_of(Location(location.latitude, location.longitude)) == location.country


def test_configured_country_is_kept():
    assert country_of(Location(50.1, 8.7, "FR")) == "FR"
