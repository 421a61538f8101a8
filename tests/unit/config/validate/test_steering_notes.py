"""The notes that `gslb check` prints about locations, policies and addresses."""

import pytest

from tests.support.config.config_files import CLUSTER, WEST
from tests.unit.config.validate.noted_cluster import OTHER, notes_of


@pytest.mark.parametrize(("count", "spares"), [(8, None), (10, "198.51.100.9, 198.51.100.10")])
def test_the_addresses_after_the_eighth_are_named_as_spares(tmp_path, count, spares):
    addresses = ", ".join(f"198.51.100.{host}" for host in range(1, count + 1))
    north = OTHER.format(name="north", host=80).replace("[192.0.2.80]", f"[{addresses}]")
    both = "{a.example.com: {regions: [north]}, b.example.com: {regions: [north]}}"
    zones = "{example.com: {nameservers: {ns1: [192.0.2.53]}}}"
    cluster = f"cluster: test\nzones: {zones}\nservices: {both}\n"
    found = [note for note in notes_of(tmp_path, north=north, gslb=cluster) if "spares" in note]
    expected = "north: DNS answers use only the first 8 IPv4 addresses that are up, so these are"
    assert found == ([f"{expected} spares: {spares}"] if spares else [])


@pytest.mark.parametrize(
    ("location", "is_near"),
    [
        ("53.34, longitude: -6.26, country: IE", True),
        ("53.34, longitude: 6.26, country: IE", False),
        ("40.71, longitude: -74.01, country: US", True),
        ("40.71, longitude: 74.01, country: US", False),
        ("21.3, longitude: -157.9, country: US", True),
        ("40.71, longitude: -74.01, country: DE", False),
        ("40.71, longitude: 74.01", True),
    ],
)
def test_a_region_far_from_its_country(tmp_path, location, is_near):
    messages = notes_of(
        tmp_path, west=WEST.replace("53.34, longitude: -6.26, country: IE", location)
    )
    assert [note.partition(":")[0] for note in messages] == ([] if is_near else ["west"])


@pytest.mark.parametrize(
    ("chain", "undone_by"),
    [
        ("[{cidr: {networks: {192.0.2.0/24: [east, west]}}}, nearest]", ["cidr"]),
        ("[{cidr: {networks: {192.0.2.0/24: [east]}}}, nearest]", []),
        ("[{cidr: {networks: {192.0.2.0/24: [east]}, others: last}}, failover]", ["cidr"]),
        ("[nearest, {cidr: {networks: {192.0.2.0/24: [east, west]}}}]", []),
        ("[{asn: {numbers: {AS64496: [east, west]}}}, {limit: {regions: 2}}, weighted]", ["asn"]),
        ("[{failover: {order: [east]}}, nearest]", ["failover"]),
        ("[{geo: {countries: {DE: [east, west]}}}, nearest]", []),
    ],
)
def test_an_order_of_regions_that_a_later_policy_undoes(tmp_path, chain, undone_by):
    settings = f"steering: {chain}\n    failback: immediate"
    messages = notes_of(tmp_path, gslb=CLUSTER.replace("steering: [nearest]", settings, 1))
    assert [note.rpartition("order of ")[2].partition(" ")[0] for note in messages] == undone_by


def test_nobody_is_located_without_a_database(tmp_path):
    [note] = notes_of(tmp_path, geo="geo: {database: null}\n")
    assert note.startswith("www.example.com: geo.database is null")
    failover_config = CLUSTER.replace("[nearest]", "[failover]\n    failback: immediate", 1)
    assert notes_of(tmp_path, geo="geo: {database: null}\n", gslb=failover_config) == []
    assert (
        notes_of(tmp_path, geo="geo: {database: null, corrections: {10.0.0.0/8: {region: east}}}\n")
        == []
    )
