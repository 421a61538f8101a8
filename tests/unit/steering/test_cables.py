"""The cable model is consistent, and knows the well-known detours."""

import tomllib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.model import Location
from gslb.steering.cables import cable_km, model_text
from gslb.steering.distance import distance_km
from gslb.steering.geo import centroids
from gslb.steering.geo.cities import find_city

ZONES = tomllib.loads(model_text())["zones"].values()
LOCATIONS = st.builds(
    Location,
    st.floats(-90, 90),
    st.floats(-180, 180),
    st.sampled_from(["", "ZZ", *centroids.table()]),
)


def between_km(client, region):
    return cable_km(find_city(client).location, find_city(region).location)


@pytest.mark.parametrize(
    ("client", "nearer", "farther"),
    [
        ("Johannesburg", "Dublin", "Mumbai"),
        ("Johannesburg", "Frankfurt", "Sao Paulo"),
        ("Nairobi", "Frankfurt", "Dubai"),
        ("Cairo", "Milan", "Tel Aviv"),
        ("Tashkent", "Frankfurt", "Mumbai"),
        ("Vladivostok", "Tokyo", "Frankfurt"),
        ("Moscow", "Ashburn", "Tokyo"),
        ("Frankfurt", "Singapore", "Tokyo"),  # no transit through Russia or China
        ("Papeete", "Los Angeles", "Sydney"),
        ("Suva", "Sydney", "Los Angeles"),
    ],
)
def test_well_known_routes(client, nearer, farther):
    assert between_km(client, nearer) < between_km(client, farther)


def test_distance_within_a_zone_is_the_great_circle():
    assert between_km("Warsaw", "Vienna") == pytest.approx(556, abs=5)


@pytest.mark.parametrize("country", ["", "UK"])
def test_place_without_a_known_country_joins_the_zone_of_the_nearest_hub(country):
    client = find_city("Johannesburg").location
    expected_km = cable_km(client, Location(53.5, -2.2, "GB"))
    assert cable_km(client, Location(53.5, -2.2, country)) == expected_km


def test_each_inhabited_country_is_in_one_zone():
    listed = [country for zone in ZONES for country in zone["countries"].split()]
    inhabited = [country for country in centroids.table() if centroids.continent(country) != "AN"]
    assert sorted(listed) == sorted(inhabited)


def test_names_of_hubs_are_unique():
    names = [name for zone in ZONES for name in zone["hubs"]]
    assert len(names) == len(set(names))


def test_each_zone_reaches_all_others():
    places = [centroids.centroid(zone["countries"].split()[0]) for zone in ZONES]
    assert max(cable_km(start, end) for start in places for end in places) < 40_000


@given(LOCATIONS, LOCATIONS)
def test_path_is_symmetric_and_no_shorter_than_the_great_circle(start, end):
    assert cable_km(start, end) == pytest.approx(cable_km(end, start))
    assert cable_km(start, end) >= distance_km(start, end) - 0.001
