"""Measures how well a database agrees with its source, using random addresses.

The main figure concerns where clients are sent: how often the database and the source give the same
nearest region. Networks without a location in the source are excluded.
"""

import random
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal, get_args

from data.geoip.sources import GazetteerPlace, SourceFile, open_families
from gslb.errors import GeoError
from gslb.model import Location
from gslb.steering.cables import cable_km
from gslb.steering.distance import distance_km
from gslb.steering.geo.database import Database

# What is equally likely in a sample: every address, or every network.
SampleKind = Literal["address", "network"]
Region = tuple[str, float, float, str]  # name, latitude, longitude and country


@dataclass(frozen=True, slots=True, kw_only=True)
class SampleAccuracy:
    """The accuracy of a database for one sample. Shares are fractions of `samples`.

    Attributes:
        family: The address family: 4 or 6.
        by: The kind of sample.
        samples: The number of addresses.
        nearest: The share that has the same nearest region as in the source.
        country: The share that has the same country.
        known: The share that has a location.
        median_error_km: The median distance from the location in the source.
        p95_error_km: The 95th percentile of that distance.
    """

    family: int
    by: SampleKind
    samples: int
    nearest: float
    country: float
    known: float
    median_error_km: float
    p95_error_km: float


@dataclass(frozen=True, slots=True)
class GeoAccuracyReport:
    """The parameters of a measurement, and a row for each family and kind of sample."""

    database: str
    size_bytes: int
    regions: Sequence[Region]
    seed: int
    rows: Sequence[SampleAccuracy]


def measure(
    database: Path, sources: Sequence[Path], regions: Sequence[Region], *, samples: int, seed: int
) -> GeoAccuracyReport:
    """Compare a database with its sources on random addresses.

    Args:
        database: The database to measure.
        sources: The city databases from which it was built.
        regions: The regions among which the nearest is chosen.
        samples: The number of addresses for each family and each kind of sample.
        seed: The same seed gives the same addresses.

    Raises:
        GeoError: If there is no region, or a file can't be used.
    """
    if not regions:
        raise GeoError("at least one region is required")
    reader = Database(database)
    rows = []
    for family, source in sorted(open_families(sources).items()):
        for by in get_args(SampleKind):
            rng = random.Random(seed)  # noqa: S311 - not used for secrets
            drawn = _sample(source, family, by, samples, rng)
            rows.append(_compare(reader, drawn, regions, family, by))
    return GeoAccuracyReport(str(database), database.stat().st_size, regions, seed, rows)


def _sample(
    source: SourceFile, family: int, by: SampleKind, count: int, rng: random.Random
) -> Iterator[tuple[int, GazetteerPlace]]:
    """Draw random addresses that the source locates; yield them in order, with their places."""

    def located_networks() -> Iterator[tuple[int, int, GazetteerPlace]]:
        for first, prefix_length, record in source.records(family):
            place = source.place(record)
            if place is not None:
                yield first, 1 << (32 if family == 4 else 128) - prefix_length, place

    total = sum(size if by == "address" else 1 for _, size, _ in located_networks())
    targets = sorted((rng.randrange(total) for _ in range(count if total else 0)), reverse=True)
    if not targets:
        return
    passed = 0
    for first, size, place in located_networks():
        passed += size if by == "address" else 1
        while targets and targets[-1] < passed:
            targets.pop()
            yield first + rng.randrange(size), place


def _compare(
    reader: Database,
    drawn: Iterable[tuple[int, GazetteerPlace]],
    regions: Sequence[Region],
    family: int,
    by: SampleKind,
) -> SampleAccuracy:
    """Compute the errors in km, and the shares of samples that are located and that agree.

    Agreement is measured for the nearest region and for the country.
    """
    region_locations = [
        Location(latitude, longitude, country) for _, latitude, longitude, country in regions
    ]
    count = 0
    same_nearest = 0
    same_country = 0
    errors_km: list[float] = []
    for address, place in drawn:
        count += 1
        location = reader.lookup(address, family)[0]
        if location is None:
            continue
        truth = Location(place.latitude, place.longitude, place.country)
        errors_km.append(distance_km(truth, location))
        if _nearest(truth, region_locations) == _nearest(location, region_locations):
            same_nearest += 1
        if place.country == location.country:
            same_country += 1
    errors_km.sort()
    located = len(errors_km)
    total = max(1, count)
    median_km = errors_km[located // 2] if located else 0.0
    p95_km = errors_km[located * 95 // 100] if located else 0.0
    return SampleAccuracy(
        family=family,
        by=by,
        samples=count,
        nearest=same_nearest / total,
        country=same_country / total,
        known=located / total,
        median_error_km=round(median_km, 1),
        p95_error_km=round(p95_km, 1),
    )


def _nearest(client: Location, regions: Sequence[Location]) -> int:
    return min(range(len(regions)), key=lambda index: cable_km(client, regions[index]))
