import os
import random
from pathlib import Path

import pytest

from data.geoip.mmdb import MmdbHeader, serialize
from gslb.errors import GeoError
from gslb.model import GeoSource, Location, Region, Service
from gslb.steering.geo.build_tables import build_tables
from gslb.steering.geo.database import Database
from gslb.steering.geo.locate import Locator, chain_key
from gslb.steering.geo.prefix_image import pack, unpack
from gslb.steering.policies.failover import Failover
from gslb.steering.policies.nearest import Nearest
from tests.support.geo.mmdb_tree import tree_of
from tests.support.geo.small_geo import small_geo

REGIONS = (
    Region("eu-west", Location(53.34, -6.26, "IE"), ("192.0.2.1",), (), ""),
    Region("us-east", Location(39.04, -77.49, "US"), ("192.0.2.2",), (), ""),
    Region("ap-south", Location(19.08, 72.88, "IN"), ("192.0.2.3",), (), ""),
)
NEAR, NEAR_TOO, FIXED = (
    Service("any", REGIONS, (chain,)) for chain in (Nearest(), Nearest(), Failover())
)


def small(path: Path) -> Path:
    record = {"country": {"iso_code": "DE"}, "location": {"latitude": 52.5, "longitude": 13.4}}
    tree = tree_of([(81 << 24, 8, 0)], 32)
    path.write_bytes(serialize(tree, [record], MmdbHeader("Test-City", "a test", 1), 4).content)
    return path


def source(path: Path) -> GeoSource:
    return GeoSource(str(path), Database(path).stamp)


def test_a_table_for_every_different_chain(tmp_path: Path) -> None:
    path = small(tmp_path / "small.mmdb")
    tables = build_tables(source(path), {"a": NEAR, "b": NEAR_TOO, "c": FIXED})
    assert tables.keys() == {chain_key(NEAR), chain_key(FIXED)}
    near = tables[chain_key(NEAR)]
    fixed = tables[chain_key(FIXED)]
    class_id, scope = near.find(81 << 24, 4)
    assert (near.views[class_id], scope) == (((("eu-west", "us-east", "ap-south"), (1, 2, 3)),), 8)
    assert near.views[near.find(82 << 24, 4)[0]] == (None,)
    assert fixed.find(81 << 24, 4) == (1, 0)


def test_a_file_that_was_replaced_is_left_to_the_next_plan(tmp_path: Path) -> None:
    old = source(small(tmp_path / "small.mmdb"))
    os.utime(old.path, (1, 1))
    with pytest.raises(GeoError, match="has changed"):
        build_tables(old, {"a": NEAR})


def test_no_services_no_tables(tmp_path: Path) -> None:
    assert build_tables(source(small(tmp_path / "small.mmdb")), {}) == {}


def test_a_file_that_is_missing_or_damaged(tmp_path: Path) -> None:
    path = small(tmp_path / "small.mmdb")
    with pytest.raises(GeoError, match="no such file"):
        build_tables(GeoSource(str(tmp_path / "none.mmdb"), ""), {"a": NEAR})
    content = bytearray(path.read_bytes())
    content[3:6] = bytes(3)  # the right of the first node leads back to it
    path.write_bytes(content)
    with pytest.raises(
        GeoError, match="damaged: the search tree is deeper than an address is long"
    ):
        build_tables(source(path), {"a": NEAR})


def test_a_database_of_the_world_says_the_same_with_and_without_tables() -> None:
    database = Database(small_geo())
    services = {"near": NEAR}
    bare = Locator(database, services)
    full = Locator(database, services)
    full.install(unpack(pack(build_tables(source(small_geo()), services))))
    seeded = random.Random(5)
    for _ in range(3000):
        family = seeded.choice((4, 6))
        address = (
            seeded.getrandbits(32)
            if family == 4
            else seeded.choice((0x2A, 0x26, 0x24)) << 120 | seeded.getrandbits(120)
        )
        _, seen, scope = full.find("near", address, family, 32 if family == 4 else 128)
        _, plain_seen, plain_scope = bare.find("near", address, family, 32 if family == 4 else 128)
        assert seen == plain_seen and scope <= plain_scope
        assert seen != (None,) or database.lookup(address, family)[0] is None
