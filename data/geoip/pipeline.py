"""Builds a GeoIP database of limited size from city databases.

The build weighs the places of the sources, chooses those to keep, reads both address families as
trees of these places, and prunes the trees until the file fits. The price of a branch (see
prune.py) is doubled until the file fits, and the last step is then refined. Each attempt starts
from the trees of the last price that was too low, so the attempts get faster.
"""

import math
import os
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from data.geoip import mmdb, prune
from data.geoip.gazetteer import Gazetteer, gather, network_weight, simplified
from data.geoip.sources import GazetteerPlace, SourceFile, open_families
from gslb.errors import GeoError

DEFAULT_SIZE_BYTES = 9 * 1024 * 1024
DATABASE_TYPE = "gslb-GeoIP2-City"  # readers of the City schema want "City" in the name
DESCRIPTION = (
    "IP Geolocation by DB-IP (https://db-ip.com), CC BY 4.0; "
    "coarsened by gslb to steer between regions"
)
RADIUS_KM = 25.0  # places within this distance are merged
FAMILY_SHARE = {4: 0.75, 6: 0.25}  # by IP version, the weight of its errors
COORDINATE_STEP = 0.05  # coordinates are rounded to this many degrees
LAST_RESORT_BORDER_KM = 1000.0  # the cost of a wrong country if not all borders fit
# The 2026 DB-IP database fills 9 MiB at a price of about 3e-5. Starting a little below that saves
# passes over larger trees.
FIRST_PRICE = 6e-6
SIZE_OF_FIRST_PRICE_BYTES = 8 * 1024 * 1024
# If the file is still too large at this multiple of the first price, borders may be merged.
BORDERS_UP_TO = 1000
DOUBLINGS = 50  # the limit for how often the price is doubled
REFINEMENTS = 7  # the limit for the attempts that then fill the file
CLOSE_ENOUGH = 0.995  # the share of the size limit at which refining stops

Progress = Callable[[str, float], None]


@dataclass(frozen=True, slots=True, kw_only=True)
class GeoBuildReport:
    """Statistics about a build.

    Attributes:
        destination: The file that was written.
        size_bytes: Its size.
        networks_v4: The number of its IPv4 networks.
        networks_v6: The number of its IPv6 networks.
        nodes: The number of nodes in its search tree.
        places: The number of its records.
        source_places: The number of distinct places in the sources.
        price: The price of a branch at which the file fits; see prune.py.
        build_epoch: The Unix time at which the newest source was built.
        duration_s: The duration of the build.
    """

    destination: str
    size_bytes: int
    networks_v4: int
    networks_v6: int
    nodes: int
    places: int
    source_places: int
    price: float
    build_epoch: int
    duration_s: float


@dataclass(frozen=True, slots=True)
class Fit:
    """The file that results from one price, with its number of networks by family."""

    file: mmdb.MmdbFile
    price: float
    networks: dict[int, int]

    @property
    def size_bytes(self) -> int:
        return len(self.file.content)


@dataclass(slots=True)
class Search:
    """A search for the largest file within a size limit.

    Attributes:
        gazetteer: The places that the file may contain.
        shapes: The tree of each family, which is pruned further as the search proceeds.
        scales: By family, the factor that normalizes network weights to shares of the total.
        header: The metadata of the file.
        size_bytes: The size limit.
        progress: Receives progress reports.
        border_km: The additional cost of a wrong country.
    """

    gazetteer: Gazetteer
    shapes: dict[int, prune.Shape]
    scales: dict[int, float]
    header: mmdb.MmdbHeader
    size_bytes: int
    progress: Progress
    border_km: float = math.inf

    def run(self) -> Fit:
        """Find the best file that fits.

        Raises:
            GeoError: If even the smallest possible file is too large.
        """
        too_low: Fit | None = None
        first_price = FIRST_PRICE * SIZE_OF_FIRST_PRICE_BYTES / max(1, self.size_bytes)
        price = first_price
        for _ in range(DOUBLINGS):
            self.progress(f"merge networks (price {price:.1e})", 0.4)
            best = self._build_at_price(price)
            if best.size_bytes <= self.size_bytes:
                break
            too_low = best
            price *= 2
            if price > first_price * BORDERS_UP_TO and self.border_km == math.inf:
                self.border_km = LAST_RESORT_BORDER_KM
                price = first_price
        else:
            raise GeoError(f"{self.size_bytes} bytes are too few for any database; increase --size")
        if too_low is None:  # a small source may fit without any merging
            too_low = self._build_at_price(0.0)
            if too_low.size_bytes <= self.size_bytes:
                return too_low
        for step in range(REFINEMENTS):
            if best.size_bytes >= self.size_bytes * CLOSE_ENOUGH:
                break
            self.progress(
                f"fill the file ({best.size_bytes:,} bytes so far)", 0.7 + 0.3 * step / REFINEMENTS
            )
            candidate = self._build_at_price(self._interpolate_price(too_low, best))
            if candidate.size_bytes <= self.size_bytes:
                best = candidate
            else:
                too_low = candidate
        return best

    def _interpolate_price(self, too_low: Fit, enough: Fit) -> float:
        """Interpolate the next price. The size is nearly linear in the logarithm of the price."""
        target = self.size_bytes * (1 + CLOSE_ENOUGH) / 2
        fraction = (too_low.size_bytes - target) / (too_low.size_bytes - enough.size_bytes)
        fraction = min(0.95, max(0.05, fraction))
        low = max(too_low.price, enough.price / 1e6)
        return math.exp(math.log(low) * (1 - fraction) + math.log(enough.price) * fraction)

    def _build_at_price(self, price: float) -> Fit:
        """Build the file for a price. If it is too large, later attempts start from its trees."""
        pruned = {
            family: prune.prune(
                shape, price, self.gazetteer, family, self.scales[family], self.border_km
            )
            for family, shape in self.shapes.items()
        }
        trees = {family: prune.labelled(shape) for family, shape in pruned.items()}
        tree = mmdb.graft(trees.get(4, mmdb.ABSENT), trees.get(6, mmdb.ABSENT))
        networks = {family: prune.leaves(part) for family, part in trees.items()}
        fit = Fit(
            mmdb.serialize(tree, self.gazetteer.records(COORDINATE_STEP), self.header),
            price,
            networks,
        )
        if fit.size_bytes > self.size_bytes:
            self.shapes = pruned
        return fit


def build(
    sources: Sequence[Path],
    destination: Path,
    *,
    size_bytes: int = DEFAULT_SIZE_BYTES,
    progress: Progress = lambda _stage, _done: None,
) -> GeoBuildReport:
    """Build a GeoIP2 City database of limited size. The same sources produce the same bytes.

    Args:
        sources: City databases. Each address family is read from the first one that covers it.
        destination: The file to write. It is replaced atomically.
        size_bytes: The size limit.
        progress: Called with the name of a stage and the completed fraction of the build.

    Raises:
        GeoError: If a source can't be used, the limit is too low, or the file can't be written.
    """
    started = time.monotonic()
    search, source_places = _read_sources(sources, size_bytes, progress)
    best = search.run()
    _write_atomically(destination, best.file.content)
    progress("done", 1.0)
    return GeoBuildReport(
        destination=str(destination),
        size_bytes=best.size_bytes,
        networks_v4=best.networks.get(4, 0),
        networks_v6=best.networks.get(6, 0),
        nodes=best.file.nodes,
        places=best.file.records,
        source_places=source_places,
        price=best.price,
        build_epoch=search.header.build_epoch,
        duration_s=round(time.monotonic() - started, 1),
    )


def _read_sources(
    sources: Sequence[Path], size_bytes: int, progress: Progress
) -> tuple[Search, int]:
    """Read the sources, and return the search together with the number of source places."""
    progress("open the sources", 0.0)
    families = open_families(sources)
    weights: dict[GazetteerPlace, float] = {}  # shares of all addresses
    places: dict[int, dict[int, GazetteerPlace]] = {}  # by family and record
    scales: dict[int, float] = {}
    for family, source in families.items():
        progress(f"weigh the locations of IPv{family}", 0.1)
        by_record = _weigh(source, family)
        located = ((record, source.place(record)) for record in by_record)
        places[family] = {
            record: simplified(place) for record, place in located if place is not None
        }
        total = sum(by_record[record] for record in places[family])
        scales[family] = FAMILY_SHARE[family] / total if total else 0.0
        for record, place in places[family].items():
            weights[place] = weights.get(place, 0.0) + by_record[record] * scales[family]
    progress(f"choose among {len(weights):,} locations", 0.2)
    gazetteer, labels = gather(weights, RADIUS_KM)
    shapes: dict[int, prune.Shape] = {}
    for family, source in families.items():
        progress(f"read the IPv{family} networks", 0.3)
        shapes[family] = prune.read(
            source, family, {record: labels[place] for record, place in places[family].items()}
        )
    header = mmdb.MmdbHeader(
        DATABASE_TYPE, DESCRIPTION, max(source.build_epoch for source in families.values())
    )
    return Search(gazetteer, shapes, scales, header, size_bytes, progress), len(weights)


def _weigh(source: SourceFile, family: int) -> dict[int, float]:
    """Return the weight of each record: the sum of the weights of its networks."""
    weights: dict[int, float] = {}
    by_length = [network_weight(family, length) for length in range(129)]
    for _, prefix_length, record in source.records(family):
        weights[record] = weights.get(record, 0.0) + by_length[prefix_length]
    return weights


def _write_atomically(destination: Path, content: bytes) -> None:
    """Replace a file atomically. Raise GeoError if it can't be written."""
    temporary = destination.with_name(f".{destination.name}.new")
    try:
        with temporary.open("wb") as file:
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
        temporary.replace(destination)
    except OSError as error:
        temporary.unlink(missing_ok=True)
        reason = error.strerror or error
        raise GeoError(
            f"{destination}: can't be written ({reason}); choose a writable directory"
        ) from error
