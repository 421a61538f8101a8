"""The table of countries that ships: every country has a continent and a point."""

import csv
from pathlib import Path

import pytest

from gslb.model import Location
from gslb.steering.distance import distance_km
from gslb.steering.geo import centroids
from gslb.steering.geo.centroids import centroid, continent, table

CONTINENTS = {"AF", "AN", "AS", "EU", "NA", "OC", "SA"}


def test_the_file_is_sorted_and_read_whole():
    text = Path(centroids.__file__).with_name(centroids.TABLE_NAME).read_text(encoding="utf-8")
    countries = [row["country"] for row in csv.DictReader(text.splitlines())]
    assert countries == sorted(table())
    assert len(countries) == 250


def test_every_country_has_a_continent_and_a_point():
    for code, location in table().items():
        assert location.country == code
        assert location.continent in CONTINENTS
        assert -90 <= location.latitude <= 90
        assert -180 <= location.longitude <= 180
        assert (location.latitude, location.longitude) != (0.0, 0.0)


@pytest.mark.parametrize(
    ("code", "latitude", "longitude"),
    [("DE", 50.5, 9.5), ("JP", 35.6, 139.0), ("AU", -34.5, 149.0), ("CL", -33.4, -70.7)],
)
def test_the_point_is_where_people_live(code, latitude, longitude):
    assert distance_km(centroid(code), Location(latitude, longitude)) < 350


def test_an_unknown_country_has_neither():
    assert continent("DE") == "EU"
    assert (continent("??"), centroid("??")) == ("", None)
