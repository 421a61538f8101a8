"""The shipped GeoIP database with one location for each /16: an edge builds its tables in 0.3 s, not in 4 s."""

import atexit
import fcntl
import ipaddress
import os
import shutil
import tempfile
from functools import cache
from pathlib import Path

import maxminddb

from data.geoip.mmdb import ABSENT, MmdbHeader, Tree, Value, graft, serialize
from gslb.common.packaged_data import geo_database

NEVER_OLD_S = 4_102_444_800  # a build date in 2100, so that no run sees `geo_database_old`
BITS = {4: 16, 6: 24}  # the longest prefix, but around these:
_EXACT = "8.8.8.0 81.2.69.142 103.21.124.0 192.0.2.0 198.51.100.0 203.0.113.0 2001:db8::"
EXACT = [int(ipaddress.ip_address(address)) for address in _EXACT.split()]


@cache
def small_geo() -> Path:
    """The file, which all processes of a test run share."""
    path = Path(os.environ.get("CACHE_DIRECTORY") or _own_folder()) / "small-geo.mmdb"
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with path.with_suffix(".lock").open("w") as lock:
        # if another process replaced it, running edges would take it for a new one
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not path.exists():
            path.write_bytes(_content())
    return path


def _own_folder() -> str:
    """A folder that is removed when this process ends; its forks leave it alone."""
    folder = tempfile.mkdtemp(prefix="gslb-geo-")
    owner = os.getpid()
    atexit.register(lambda: os.getpid() == owner and shutil.rmtree(folder, ignore_errors=True))
    return folder


def _content() -> bytes:
    records: dict[str, int] = {}
    values: list[Value] = []

    def tree(family: int, first: int, depth: int) -> Tree:
        address = ipaddress.IPv4Address(first) if family == 4 else ipaddress.IPv6Address(first)
        place, length = reader.get_with_prefix_len(address)
        half = 1 << address.max_prefixlen >> (depth + 1)
        if length > depth and (
            depth < BITS[family] or any(first <= address < first + 2 * half for address in EXACT)
        ):
            left = tree(family, first, depth + 1)
            right = tree(family, first + half, depth + 1)
            return left if left == right and isinstance(left, int) else (left, right)
        if place is None:
            return ABSENT
        if (key := repr(place)) not in records:
            records[key] = len(values)
            values.append(place)
        return records[key]

    with maxminddb.open_database(geo_database()) as reader:
        root = graft(tree(4, 0, 0), tree(6, 0, 0))
        return serialize(root, values, MmdbHeader("City", "a test", NEVER_OLD_S)).content
