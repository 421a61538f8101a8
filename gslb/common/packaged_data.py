"""Locates the sample configuration and the databases that ship with gslb.

In a checkout, they are in ``regions/`` and ``data/``. A wheel has them side by side in
``gslb/_shipped/``, so that ``../data/gslb-geo.mmdb`` in ``gslb.yaml`` works in either.
"""

from pathlib import Path

_PACKAGE = Path(__file__).resolve().parents[1]


def _root() -> Path:
    packed = _PACKAGE / "_shipped"
    return packed if packed.is_dir() else _PACKAGE.parent


def regions_directory() -> Path:
    """Return the directory of the sample configuration. Treat it as read-only."""
    return _root() / "regions"


def geo_database() -> Path:
    """Return the path of the bundled GeoIP database, which has the GeoIP2-City schema."""
    return _root() / "data" / "gslb-geo.mmdb"


def cities_file() -> Path:
    """Return the path of the table of cities."""
    return _root() / "data" / "cities.csv"
