"""Finds a city by name or location, in the table that ships with gslb (see data/README.md)."""

import csv
import difflib
import math
import unicodedata
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cache, lru_cache, partial

from gslb.common.packaged_data import cities_file
from gslb.errors import GslbError
from gslb.model import Location

# A name stands for its largest city if that has this many times the population of the next one.
DOMINANCE = 3
SUGGESTIONS_MAX = 5
NAME_MAX = 100
LOCATIONS_CACHED = 1024  # a search takes a millisecond, and each reload repeats it
COORDINATES_HINT = "or a name and coordinates, such as my-site=50.11,8.68"
# Unicode doesn't decompose these into a base letter and an accent.
_LETTERS = str.maketrans({"ø": "o", "ł": "l", "ı": "i", "đ": "d", "æ": "ae", "ð": "d", "þ": "th"})


@dataclass(frozen=True, slots=True)
class City:
    """A city. ``state`` is set only in the United States."""

    name: str
    alias: str
    state: str
    location: Location
    population: int

    def __str__(self) -> str:
        """Format the city so that `find_city` finds it again."""
        return ", ".join(filter(None, (self.name, self.state, self.location.country)))


def slug(text: str) -> str:
    """Reduce a text to ASCII letters, digits and hyphens: "São Paulo" becomes "sao-paulo"."""
    decomposed = unicodedata.normalize("NFKD", text.casefold().translate(_LETTERS))
    letters = (letter for letter in decomposed if not unicodedata.combining(letter))
    spaced = "".join(letter if letter.isascii() and letter.isalnum() else " " for letter in letters)
    return "-".join(spaced.split())


def find_city(text: str) -> City:
    """Find a city like ``Frankfurt``, ``London, CA`` or ``Portland, ME, US``.

    Raises:
        GslbError: If it is unknown or ambiguous. The message has suggestions.
    """
    name, *qualifiers = (slug(part) for part in text[:NAME_MAX].split(","))
    codes = {"GB" if code == "uk" else code.upper() for code in qualifiers}
    namesakes = _cities_by_name().get(name, [])
    matches = [city for city in namesakes if codes <= {city.location.country, city.state}]
    if not matches:
        similar = namesakes or _similar_cities(name)
        suggestion = f"did you mean {_list_cities(similar)}? " if similar else ""
        raise GslbError(
            f"unknown city {text[:NAME_MAX]!r}; {suggestion}"
            f"{'Otherwise write' if similar else 'write'} a large city nearby, {COORDINATES_HINT}"
        )
    largest, *others = matches
    if others and largest.population < DOMINANCE * others[0].population:
        raise GslbError(f"several cities are called {text!r}: write {_list_cities(matches)}")
    return largest


@lru_cache(LOCATIONS_CACHED)
def country_of(location: Location) -> str:
    """Return the country of a location, or else that of the nearest city."""
    if location.country:
        return location.country
    # Straight lines through the globe have the order of great circles, and are faster to compute.
    countries = _countries_by_point()
    return countries[min(countries, key=partial(math.dist, _on_unit_sphere(location)))]


def _on_unit_sphere(location: Location) -> tuple[float, float, float]:
    north, east = math.radians(location.latitude), math.radians(location.longitude)
    return math.cos(north) * math.cos(east), math.cos(north) * math.sin(east), math.sin(north)


@cache
def _countries_by_point() -> dict[tuple[float, float, float], str]:
    return {_on_unit_sphere(city.location): city.location.country for city in _cities()}


def _similar_cities(name: str) -> list[City]:
    cities = _cities_by_name()
    longer = [other for other in cities if other.startswith(f"{name}-")]
    close = difflib.get_close_matches(name, cities, 3, cutoff=0.75)
    return list(dict.fromkeys(cities[other][0] for other in (*longer, *close)))


def _list_cities(cities: Iterable[City]) -> str:
    return " or ".join([f'"{city}"' for city in cities][:SUGGESTIONS_MAX])


@cache
def _cities_by_name() -> dict[str, list[City]]:
    """Return the cities by the `slug` of each name and alias, the largest first."""
    cities: dict[str, list[City]] = {}
    for city in _cities():
        for name in filter(None, (city.name, city.alias)):
            cities.setdefault(slug(name), []).append(city)
    return cities


@cache
def _cities() -> list[City]:
    cities = []
    with cities_file().open(encoding="utf-8", newline="") as file:
        for row in csv.DictReader(file):
            location = Location(float(row["latitude"]), float(row["longitude"]), row["country"])
            city = City(row["name"], row["alias"], row["state"], location, int(row["population"]))
            cities.append(city)
    return cities
