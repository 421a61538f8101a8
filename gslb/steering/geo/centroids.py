"""The centre of each country's IP addresses, and its continent.

The centre replaces the coordinates in databases that have only countries. The data is in
`centroids.csv`, by ISO 3166-1 alpha-2 code in upper case. The continents are those of GeoNames. The
centres are the geometric medians of each country's addresses in the DB-IP city database (IP
Geolocation by DB-IP, CC BY 4.0). The names are those of the Unicode CLDR.
"""

import csv
from functools import cache
from importlib.resources import files

from gslb.model import Location

TABLE_NAME = "centroids.csv"


@cache
def _rows() -> dict[str, dict[str, str]]:
    """Return the rows of the file by country code. It is read once in each process."""
    text = files("gslb.steering.geo").joinpath(TABLE_NAME).read_text(encoding="utf-8")
    return {row["country"]: row for row in csv.DictReader(text.splitlines())}


@cache
def table() -> dict[str, Location]:
    """Return the centres by country code."""
    return {
        code: Location(
            float(row["latitude"]),
            float(row["longitude"]),
            country=code,
            continent=row["continent"],
        )
        for code, row in _rows().items()
    }


def radius_km(country: str) -> int:
    """Return the radius around a known country's centre that contains nearly all its addresses."""
    return int(_rows()[country]["radius_km"])


def names(country: str) -> list[str]:
    """Return the English names of a known country, the usual one first."""
    return _rows()[country]["names"].split("|")


def centroid(country: str) -> Location | None:
    """Return the point that is nearest on average to a country's addresses; None if unknown."""
    return table().get(country)


def continent(country: str) -> str:
    """Return the continent of a country (AF AN AS EU NA OC or SA); "" if it is unknown."""
    location = table().get(country)
    return location.continent if location else ""
