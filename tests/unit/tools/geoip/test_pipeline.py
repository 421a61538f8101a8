"""The build, from a handmade source to a file that GeoIP2's own reader reads."""

import contextlib
import hashlib
import ipaddress
import json

import geoip2.database
import geoip2.errors
import maxminddb
import pytest

from gslb.common.json_documents import to_json
from gslb.errors import GeoError
from gslb.tools.geoip import agreement, pipeline
from gslb.tools.geoip.mmdb import MmdbHeader, graft, serialize
from gslb.tools.geoip.pipeline import build
from gslb.tools.geoip.sources import GazetteerPlace, place_of
from tests.support.mmdb_tree import tree_of

REGIONS = (
    ("eu-west", 53.34, -6.26, "IE"),
    ("us-east", 38.95, -77.45, "US"),
    ("ap-south", 19.08, 72.88, "IN"),
)
HEADER = MmdbHeader("city", "a source", 1_700_000_000)
DUBLIN = ("IE", "Leinster", 53.34, -6.26)
LONDON = ("GB", "England", 51.5, -0.12)
CROYDON = ("GB", "England", 51.37, -0.1)  # 14 km from the middle of London
FRISCO = ("US", "California", 37.77, -122.42)
AUSTIN = ("US", "Texas", 30.27, -97.74)
MUMBAI = ("IN", "Maharashtra", 19.08, 72.88)
NOWHERE = ("US", "Atlantis", 39.0, -60.0)
NETWORKS4 = {
    "1.0.0.0/8": DUBLIN,
    "2.0.0.0/9": LONDON,
    "2.128.0.0/10": CROYDON,
    "2.192.0.0/10": LONDON,
    "8.0.0.0/8": FRISCO,
    "8.8.8.0/24": AUSTIN,
    "9.0.0.0/8": NOWHERE,
    "49.0.0.0/8": MUMBAI,
    "49.1.2.3/32": DUBLIN,
}
NETWORKS6 = {
    "2400::/16": MUMBAI,
    "2600::/16": FRISCO,
    "2600:1::/32": AUSTIN,
    "2a00::/16": DUBLIN,
    "2a00:5::/48": LONDON,
}


def flat(country, state, latitude, longitude):
    return {
        "city": "x",
        "country_code": country,
        "state1": state,
        "latitude": latitude,
        "longitude": longitude,
    }


def geolite(country, state, latitude, longitude):
    codes = {"California": "CA", "Texas": "TX", "Maharashtra": "MH"}
    return {
        "country": {"iso_code": country, "names": {"en": country}},
        "location": {"latitude": latitude, "longitude": longitude, "time_zone": "x"},
        "subdivisions": [{"iso_code": codes.get(state, "ZZ"), "names": {"en": state}}],
    }


def tree(networks, locations, bits):
    parsed = [(ipaddress.ip_network(text), location) for text, location in networks.items()]
    return tree_of(
        [
            (int(net.network_address), net.prefixlen, locations.index(location))
            for net, location in parsed
        ],
        bits,
    )


def write_source(path, networks4, networks6=None, schema=flat):
    locations = [*networks4.values(), *(networks6 or {}).values()]
    if networks4 and networks6:
        file = serialize(
            graft(tree(networks4, locations, 32), tree(networks6, locations, 128)),
            [schema(*p) for p in locations],
            HEADER,
        )
    elif networks4:
        file = serialize(
            tree(networks4, locations, 32), [schema(*p) for p in locations], HEADER, ip_version=4
        )
    else:
        file = serialize(tree(networks6, locations, 128), [schema(*p) for p in locations], HEADER)
    path.write_bytes(file.content)
    return path


def measure(database, sources, regions=REGIONS):
    return to_json(agreement.measure(database, sources, regions, samples=300, seed=7))


@pytest.fixture
def sources(tmp_path):
    return [
        write_source(tmp_path / "v4.mmdb", NETWORKS4),
        write_source(tmp_path / "v6.mmdb", {}, NETWORKS6),
    ]


def city(reader, address):
    city_record = reader.city(address)
    part = city_record.subdivisions.most_specific
    return (
        city_record.continent.code,
        city_record.country.iso_code,
        part.iso_code,
        city_record.location.latitude,
        city_record.location.longitude,
    )


def test_a_city_database_comes_out(tmp_path, sources):
    target = tmp_path / "out.mmdb"
    progress = []
    report = build(sources, target, progress=lambda stage, done: progress.append((stage, done)))
    with geoip2.database.Reader(target) as reader:
        assert "City" in reader.metadata().database_type
        assert "DB-IP" in reader.metadata().description["en"]
        assert reader.metadata().build_epoch == report.build_epoch == HEADER.build_epoch
        assert city(reader, "1.2.3.4") == ("EU", "IE", None, 53.35, -6.25)
        assert city(reader, "8.1.1.1") == ("NA", "US", "CA", 37.75, -122.4)
        assert city(reader, "8.8.8.8") == ("NA", "US", "TX", 30.25, -97.75)
        assert city(reader, "49.1.2.2") == ("AS", "IN", "MH", 19.1, 72.9)
        assert city(reader, "49.1.2.3")[1] == "IE"  # a border is kept, be the network ever so small
        assert city(reader, "2600:1::1") == ("NA", "US", "TX", 30.25, -97.75)
        assert city(reader, "2600:2::1") == ("NA", "US", "CA", 37.75, -122.4)
        assert city(reader, "2a00:5::1")[1] == "GB"
        unknown = reader.city("9.9.9.9").subdivisions.most_specific
        assert (unknown.iso_code, unknown.name) == (None, "Atlantis")
        for absent in ("3.1.1.1", "127.0.0.1", "2001:db8::1", "::ffff:1.2.3.4"):
            with pytest.raises(geoip2.errors.AddressNotFoundError):
                reader.city(absent)
    assert report.size_bytes == target.stat().st_size
    assert report.destination == str(target)
    assert [done for _, done in progress] == sorted(done for _, done in progress)
    assert progress[-1] == ("done", 1.0)


def test_neighbours_become_their_city_and_merge(tmp_path, sources):
    build(sources, tmp_path / "out.mmdb")
    with maxminddb.open_database(tmp_path / "out.mmdb") as reader:
        record, length = reader.get_with_prefix_len("2.130.0.1")
        assert (record["location"], length) == ({"latitude": 51.5, "longitude": -0.1}, 8)


def test_the_same_sources_give_the_same_bytes(tmp_path, sources):
    for name in ("one", "two"):
        build(sources, tmp_path / name)
    digests = {
        hashlib.sha256((tmp_path / name).read_bytes()).hexdigest() for name in ("one", "two")
    }
    assert len(digests) == 1


def test_geoip2_files_are_sources_too_and_the_first_file_of_a_family_wins(tmp_path, sources):
    other = write_source(
        tmp_path / "other.mmdb", {"1.0.0.0/8": MUMBAI}, {"2600::/16": AUSTIN}, schema=geolite
    )
    build([other, *sources], tmp_path / "out.mmdb")
    with geoip2.database.Reader(tmp_path / "out.mmdb") as reader:
        assert city(reader, "1.2.3.4") == ("AS", "IN", "MH", 19.1, 72.9)
        assert city(reader, "2600:2::1")[1:3] == ("US", "TX")
        with pytest.raises(geoip2.errors.AddressNotFoundError):
            reader.city("2a00::1")


def many(count=400):
    """Networks in runs of 16 a country, each at a place of its own, with a stranger in some runs."""
    countries = ["DE", "FR", "IT", "ES"]
    return {
        f"{20 + index // 256}.{index % 256}.0.0/16": (
            "CH" if index % 23 == 0 else countries[index // 16 % 4],
            "",
            35.0 + index // 16 % 7 + index * 7919 % 200 / 50,
            index // 16 % 5 + index * 104729 % 250 / 50,
        )
        for index in range(count)
    }


@pytest.mark.parametrize("size_bytes", [1_500, 4_000, 8_000, 50_000])
def test_the_size_is_obeyed_and_used(tmp_path, size_bytes):
    source = write_source(tmp_path / "many.mmdb", many())
    report = build([source], tmp_path / "out.mmdb", size_bytes=size_bytes)
    assert report.size_bytes <= size_bytes
    assert report.size_bytes > size_bytes * 0.5 or report.price == 0.0
    with maxminddb.open_database(tmp_path / "out.mmdb") as reader:
        assert all(reader.get(text.split("/")[0]) is not None for text in many())


def test_more_room_gives_more_accuracy(tmp_path):
    source = write_source(tmp_path / "many.mmdb", many())
    rows = []
    for size_bytes in (1_500, 6_000, 50_000):
        build([source], tmp_path / "out.mmdb", size_bytes=size_bytes)
        rows.append(measure(tmp_path / "out.mmdb", [source])["rows"][0])
    assert rows[0]["median_error_km"] > rows[1]["median_error_km"] >= rows[2]["median_error_km"]
    assert rows[0]["country"] < rows[1]["country"] == rows[2]["country"] == 1.0


def test_measure_finds_a_copy_the_same_and_another_map_different(tmp_path, sources):
    build(sources, tmp_path / "out.mmdb")
    same = measure(tmp_path / "out.mmdb", sources)
    assert [(row["family"], row["by"]) for row in same["rows"]] == [
        (4, "address"),
        (4, "network"),
        (6, "address"),
        (6, "network"),
    ]
    for row in same["rows"]:
        assert (row["samples"], row["nearest"], row["country"], row["known"]) == (
            300,
            1.0,
            1.0,
            1.0,
        )
        assert row["p95_error_km"] < pipeline.RADIUS_KM
    assert same == measure(tmp_path / "out.mmdb", sources)
    inaccurate = write_source(tmp_path / "wrong.mmdb", {"0.0.0.0/1": MUMBAI}, schema=geolite)
    row = measure(inaccurate, sources[:1])["rows"][0]
    assert row["known"] == 1.0
    assert row["nearest"] < 0.5
    assert row["country"] < 0.5
    assert row["median_error_km"] > 5000
    assert json.dumps(same)


def test_measure_wants_a_region(tmp_path, sources):
    with pytest.raises(GeoError, match="at least one region"):
        measure(sources[0], sources, [])


def test_samples_are_spread_by_addresses_or_by_networks(tmp_path):
    source = agreement.open_families(
        [write_source(tmp_path / "s.mmdb", {"1.0.0.0/8": DUBLIN, "5.0.0.0/24": LONDON})]
    )
    numbers = agreement.random.Random(3)
    by_address = list(agreement._sample(source[4], 4, "address", 1000, numbers))
    assert {location.country for _, location in by_address} == {"IE"}
    assert all(address >> 24 == 1 for address, _ in by_address)
    by_network = [
        location.country
        for _, location in agreement._sample(source[4], 4, "network", 1000, numbers)
    ]
    assert 400 < by_network.count("GB") < 600


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (None, "no such file"),
        (b"", "can't be read"),
        (b"not a database at all" * 100, "can't be read"),
        ("half", "can't be read"),
        ("asn", "has no places"),
        ("numbers", "has no places"),
        ("nothing", "has no places"),
        ("damaged", "has no places"),
    ],
)
def test_a_bad_source_is_reported_in_one_line(tmp_path, sources, content, message):
    good = sources[0].read_bytes()
    bad = tmp_path / "bad.mmdb"
    target = tmp_path / "out.mmdb"
    target.write_bytes(b"what was there")
    if content == "asn":
        content = serialize(
            (0, -1), [{"autonomous_system_number": 64500}], HEADER, ip_version=4
        ).content
    elif content == "numbers":
        content = serialize(
            (0, -1), [{"country_code": "US", "latitude": "north", "longitude": []}], HEADER
        ).content
    elif content == "nothing":
        content = serialize((0, -1), [flat("", "", 1.0, 1.0)], HEADER, ip_version=4).content
    elif content == "half":
        content = good[: len(good) // 2]
    elif content == "damaged":  # a node that leads to itself
        content = bytes(6) + good[6:]
    if content is not None:
        bad.write_bytes(content)
    with pytest.raises(GeoError) as caught:
        build([bad], target)
    assert str(bad) in str(caught.value)
    assert message in str(caught.value)
    assert "\n" not in str(caught.value)
    assert target.read_bytes() == b"what was there"
    assert not list(tmp_path.glob(".out*"))


def test_no_source_no_room_and_no_folder_are_errors(tmp_path, sources):
    with pytest.raises(GeoError, match="no source"):
        build([], tmp_path / "out.mmdb")
    with pytest.raises(GeoError, match="too few"):
        build(sources, tmp_path / "out.mmdb", size_bytes=100)
    with pytest.raises(GeoError, match="can't be written"):
        build(sources, tmp_path / "missing" / "out.mmdb")
    assert not (tmp_path / "out.mmdb").exists()


def test_random_damage_gives_a_file_or_a_geo_error(tmp_path, sources):
    good = sources[0].read_bytes()
    numbers = agreement.random.Random(5)
    bad = tmp_path / "bad.mmdb"
    for _ in range(80):
        content = bytearray(good)
        for _ in range(numbers.randrange(1, 6)):
            content[numbers.randrange(len(content))] = numbers.randrange(256)
        bad.write_bytes(content)
        with contextlib.suppress(GeoError):
            build([bad], tmp_path / "out.mmdb", size_bytes=50_000)


def test_records_of_both_schemas_say_the_same():
    assert place_of(flat(*FRISCO)) == GazetteerPlace("US", "", "California", 37.77, -122.42)
    assert place_of(geolite(*FRISCO)) == GazetteerPlace("US", "CA", "California", 37.77, -122.42)
    country_only = place_of({"country": {"iso_code": "DE"}})
    assert country_only.country == "DE"
    assert 47 < country_only.latitude < 55
    assert place_of({"country": {"iso_code": "??"}}) is None
    assert place_of(flat("DE", "", 95.0, 0.0)) is None
    for other in ("text", {"asn": 1}, {"country_code": None}):
        assert place_of(other) is None
