"""Reduces the 700,000 places of a source to about 20,000.

Places are processed in order of their weight, which depends on their number of addresses. A place
is merged into a nearby heavier one in the same country, and in the same subdivision where those are
kept. Suburbs thus become part of their city, cities keep their coordinates, and borders remain.
"""

import csv
import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cache
from importlib.resources import files
from itertools import product

from data.geoip.mmdb import Value
from data.geoip.sources import GazetteerPlace
from gslb.steering.distance import EARTH_RADIUS_KM
from gslb.steering.geo.centroids import continent

# The longest prefix that is told apart, by IP version. Longer prefixes are merged, because a /64 is
# one network of one owner.
WEIGHT_DEPTH = {4: 32, 6: 64}
# By the number of addresses alone, a few idle /8s would outweigh whole countries, and for IPv6 the
# number is meaningless (a /32 has 2**96). The weight of a network is therefore a power of its
# number of addresses, or of /64s. In measurements, 0.8 instead of 1.0 gains more accuracy per
# network than it loses per address. Mobile carriers serve whole cities from IPv6 networks of /40 to
# /48, while most /29s and /32s are nearly empty: with 0.5, those took the space in the file.
WEIGHT_EXPONENT = {4: 0.8, 6: 0.25}

Point = tuple[float, float, float]


@cache
def subdivision_codes() -> dict[str, dict[str, tuple[str, str]]]:
    """Load the subdivisions of the countries in which they are kept.

    Returns:
        By country and by the name in the source, the ISO 3166-2 code and the English name.
    """
    text = files("data.geoip").joinpath("subdivisions.csv").read_text(encoding="utf-8")
    names: dict[str, dict[str, tuple[str, str]]] = {}
    english_names: dict[tuple[str, str], str] = {}
    for row in csv.DictReader(text.splitlines()):
        code = row["subdivision"]
        name = english_names.setdefault((row["country"], code), row["name"])
        names.setdefault(row["country"], {})[row["name"]] = (code, name)
    return names


def network_weight(family: int, prefix_length: int) -> float:
    """Return the weight of a network relative to others of its family; see WEIGHT_EXPONENT."""
    depth = WEIGHT_DEPTH[family]
    return float(2 ** ((depth - min(prefix_length, depth)) * WEIGHT_EXPONENT[family]))


def simplified(place: GazetteerPlace) -> GazetteerPlace:
    """Add the ISO 3166-2 code to a place in a large country; drop the subdivision elsewhere."""
    codes = subdivision_codes().get(place.country)
    if codes is None:
        return place._replace(subdivision_code="", subdivision_name="")
    if place.subdivision_code:
        return place
    code, name = codes.get(place.subdivision_name, ("", place.subdivision_name))
    return place._replace(subdivision_code=code, subdivision_name=name)


def _to_point(latitude: float, longitude: float) -> Point:
    """Convert to x, y and z in km. Straight-line distances rank like great-circle distances."""
    phi = math.radians(latitude)
    lam = math.radians(longitude)
    radius_km = EARTH_RADIUS_KM * math.cos(phi)
    return radius_km * math.cos(lam), radius_km * math.sin(lam), EARTH_RADIUS_KM * math.sin(phi)


@dataclass
class Gazetteer:
    """The places that a database may contain, and their positions in space.

    The index of a place in both lists is called its label. The leaves of the tree store labels.
    """

    places: list[GazetteerPlace] = field(default_factory=list)
    points: list[Point] = field(default_factory=list)

    def records(self, coordinate_step: float) -> list[Value]:
        """Build each label's GeoIP2 City record, rounded to `coordinate_step` degrees."""
        return [_record(place, coordinate_step) for place in self.places]


def gather(
    weights: Mapping[GazetteerPlace, float], radius_km: float
) -> tuple[Gazetteer, dict[GazetteerPlace, int]]:
    """Merge each place into a heavier one within `radius_km` in its country and subdivision.

    Returns:
        The places that are kept, and the label of every place in `weights`.
    """
    gazetteer = Gazetteer()
    labels = {}
    labels_by_cell: dict[tuple[str, str, int, int, int], list[int]] = {}
    for place in sorted(weights, key=lambda place: (-weights[place], place)):
        point = _to_point(place.latitude, place.longitude)
        x, y, z = (math.floor(part / radius_km) for part in point)
        nearest_label = -1
        nearest_km = radius_km
        for dx, dy, dz in product((-1, 0, 1), repeat=3):
            for label in labels_by_cell.get(
                (place.country, place.subdivision_name, x + dx, y + dy, z + dz), ()
            ):
                distance_km = math.dist(point, gazetteer.points[label])
                if distance_km < nearest_km:
                    nearest_label = label
                    nearest_km = distance_km
        if nearest_label < 0:
            nearest_label = len(gazetteer.places)
            gazetteer.places.append(place)
            gazetteer.points.append(point)
            labels_by_cell.setdefault((place.country, place.subdivision_name, x, y, z), []).append(
                nearest_label
            )
        labels[place] = nearest_label
    return gazetteer, labels


def _record(place: GazetteerPlace, step: float) -> Value:
    record: dict[str, Value] = {}
    if code := continent(place.country):
        record["continent"] = {"code": code}
    record["country"] = {"iso_code": place.country}
    record["location"] = {
        "latitude": round(round(place.latitude / step) * step, 4),
        "longitude": round(round(place.longitude / step) * step, 4),
    }
    if place.subdivision_name or place.subdivision_code:
        subdivision: dict[str, Value] = {}
        if place.subdivision_code:
            subdivision["iso_code"] = place.subdivision_code
        if place.subdivision_name:
            subdivision["names"] = {"en": place.subdivision_name}
        record["subdivisions"] = [subdivision]
    return record
