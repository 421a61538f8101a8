"""Cities by name."""

import pytest

from gslb.errors import GslbError
from gslb.tools.init.cities import find_city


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
    assert (found.latitude, found.longitude) == pytest.approx((latitude, longitude), abs=0.1)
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
