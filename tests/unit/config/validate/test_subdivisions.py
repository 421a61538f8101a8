"""A rule for a subdivision that no client can have is an error, and no new database may cause one."""

from dataclasses import replace

import pytest

from data.geoip.mmdb import MmdbHeader, serialize
from gslb.config.compile.plan import compile_plan
from gslb.config.files.source import KeyChecks
from gslb.config.load import load
from gslb.control.plans.plan_comparison import refuse_database
from gslb.errors import ConfigError, GeoError
from gslb.model import GeoSource
from gslb.steering.geo.database import Database
from tests.support.config.config_files import CLUSTER, FILES, write
from tests.support.geo.mmdb_tree import tree_of
from tests.support.geo.small_geo import small_geo

FENCE = "steering: [{fence: {subdivisions: {CODE: [west]}}}, nearest]"
OWN = "geo: {database: own.mmdb}\n"


def place(country, *subdivisions, city="a"):
    parts = [{"iso_code": code} if code.isupper() else {"name": code} for code in subdivisions]
    return {"city": city, "country": {"iso_code": country}, "subdivisions": parts}


def write_database(path, *records):
    tree = tree_of([((81 << 24) + (n << 8), 24, n) for n in range(len(records))], 32)
    path.write_bytes(serialize(tree, records, MmdbHeader("Test-City", "a test", 1), 4).content)
    return Database(path)


def config_of(folder, code, rules=FENCE, top=OWN):
    """Load the files as a node does."""
    text = CLUSTER.replace("steering: [nearest]", rules.replace("CODE", code)) + top
    write(folder, {**FILES, "gslb.yaml": text})
    return load(folder, environment={}, keys=KeyChecks("edge-1"))


@pytest.fixture
def folder(tmp_path):
    places = place("DE", "BE"), place("GB", "ENG", "LND"), place("AT", "BY"), place("CH", "BE")
    write_database(tmp_path / "own.mmdb", *places, place("DE", "BE", city="b"))
    return tmp_path


@pytest.mark.rule(16)
@pytest.mark.parametrize(
    "rules",
    [
        FENCE,
        FENCE.replace("fence", "geo"),
        "by_location: {subdivisions: {CODE: [nearest]}}",
        "by_location: {countries: {DE: [{geo: {subdivisions: {CODE: [west]}}}]}}",
    ],
)
def test_an_unknown_subdivision_stops_a_check_but_no_node(folder, rules):
    assert not config_of(folder, "DE-BE", rules).tolerated
    (problem,) = config_of(folder, "DE-BY", rules).tolerated
    assert "DE-BY" in problem.message and "DE-BE" in problem.remedy
    assert problem.line == CLUSTER[: CLUSTER.index("steering: [nearest]")].count("\n") + 1
    with pytest.raises(ConfigError, match="DE-BY"):
        load(folder, environment=None, geo_files=False, strict=True)


def test_a_database_knows_the_largest_subdivision_of_each_place(folder):
    assert set(Database(folder / "own.mmdb").subdivisions()) == {
        "DE-BE",
        "GB-ENG",
        "AT-BY",
        "CH-BE",
    }


def test_the_records_have_the_subdivisions_that_lookups_find():
    database = Database(small_geo())
    locations = {location for *_, location in database.networks() if location}
    codes = {f"{one.country}-{one.subdivision}" for one in locations if one.subdivision}
    assert set(database.subdivisions()) == codes


@pytest.mark.parametrize("record", [place("US", "California"), {"country": {"iso_code": "US"}}])
def test_a_database_without_any_codes(tmp_path, record):
    write_database(tmp_path / "own.mmdb", record)
    (problem,) = config_of(tmp_path, "US-CA").tolerated
    assert "no subdivisions of US" in problem.remedy


def test_the_bundled_database_has_only_large_countries(tmp_path):
    assert not config_of(tmp_path, "US-CA", top="").tolerated
    assert config_of(tmp_path, "DE-BY", top="").tolerated


@pytest.mark.parametrize("database", ["own.mmdb", "null"])
def test_a_correction_gives_clients_a_subdivision(folder, database):
    corrections = "{10.1.0.0/16: {country: DE, subdivision: DE-BY}}"
    top = f"geo: {{database: {database}, corrections: {corrections}}}\n"
    assert not config_of(folder, "DE-BY", top=top).tolerated
    assert config_of(folder, "DE-HH", top=top).tolerated


def test_a_database_that_is_only_on_the_nodes_is_left_to_them(folder):
    config_of(folder, "DE-BY")
    (folder / "own.mmdb").unlink()
    assert not load(folder, environment=None, geo_files=False, strict=True).tolerated


@pytest.mark.rule(16)
def test_a_new_database_may_not_open_a_fence(folder):
    old = Database(folder / "own.mmdb")
    plan = compile_plan(config_of(folder, "DE-BE: [west], DE-BY"))
    plan = replace(plan, geo=GeoSource(str(old.path), old.stamp))

    # The old one doesn't know DE-BY either.
    refuse_database(plan, 1.0, {}, write_database(folder / "good.mmdb", place("DE", "BE")))
    with pytest.raises(GeoError, match="DE-BE"):
        refuse_database(plan, 1.0, {}, write_database(folder / "bad.mmdb", place("DE", "Berlin")))
