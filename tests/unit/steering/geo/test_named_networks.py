"""Rules for networks and AS numbers, corrected locations: every client in a scope gets what a plain model says."""

import ipaddress
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from data.geoip.mmdb import MmdbHeader, graft, serialize
from gslb.model import ClientNetwork, GeoSource, InternalAddresses, Location, Region, Service
from gslb.steering.geo.build_tables import build_tables
from gslb.steering.geo.database import AsnDatabase, Database
from gslb.steering.geo.locate import Locator
from gslb.steering.geo.named_networks import NamedNetworks
from gslb.steering.geo.prefix_image import pack, unpack
from gslb.steering.policies.asn import Asn
from gslb.steering.policies.cidr import Cidr
from gslb.steering.policies.geo import Geo
from tests.support.geo.mmdb_tree import tree_of

Network = ipaddress.IPv4Network | ipaddress.IPv6Network
Address = ipaddress.IPv4Address | ipaddress.IPv6Address

GERMANY = Location(52.5, 13.4, "DE", "EU")
FRANCE = Location(48.9, 2.4, "FR", "EU")
RECORDS = [
    {
        "country": {"iso_code": location.country},
        "location": {"latitude": location.latitude, "longitude": location.longitude},
    }
    for location in (GERMANY, FRANCE)
]
REGIONS = (Region("eu", GERMANY, ("192.0.2.1",), (), ""),)
EMBEDDING = [
    ipaddress.ip_network(text)
    for text in ("::/96", "::ffff:0:0/96", "64:ff9b::/96", "2001::/32", "2002::/16")
]


def service(named: list[Network]) -> Service:
    rules = Cidr({str(network): ("eu",) for network in named})
    asn = Asn({"AS64496": ("eu",), "AS64497": ("eu",)})
    return Service("any", REGIONS, (rules, Geo(countries={"DE": ("eu",), "FR": ("eu",)}), asn))


def client_of(address: Address) -> Address | None:
    """The address by which a client is located, by the standard library; None if no client has the address."""
    if address.version == 4:
        return address
    if address in EMBEDDING[0]:
        return None
    if address in EMBEDDING[2]:
        return ipaddress.IPv4Address(int(address) & 0xFFFF_FFFF)
    inside = (
        address.ipv4_mapped or address.sixtofour or (address.teredo[1] if address.teredo else None)
    )
    if address in EMBEDDING[3] and str(inside) == "255.255.255.255":
        return None
    return inside or address


def model(
    address: Address,
    countries: dict[Network, str],
    numbers: dict[Network, int],
    named: list[Network],
    corrections: dict[Network, Location],
) -> tuple[tuple[str, ...], str, str | None]:
    """The networks with a rule that contain a client, its country, and its AS if that has a rule."""
    client = client_of(address)
    if client is None:
        return (), "", None

    def around(networks: list[Network]) -> list[Network]:
        return sorted(
            (network for network in networks if client in network),
            key=lambda network: -network.prefixlen,
        )

    country = next((countries[network] for network in around([*countries])), "")
    country = next((corrections[network].country for network in around([*corrections])), country)
    number = next((numbers[network] for network in around([*numbers])), 0)
    return (
        tuple(map(str, around(named))),
        country,
        f"AS{number}" if number in {64496, 64497} else None,
    )


def test_the_internal_networks_of_a_region_are_named() -> None:
    region = replace(REGIONS[0], internal=InternalAddresses(("10.0.0.0/8",), ipv4=("10.0.0.1",)))
    assert NamedNetworks([Service("any", (region,), ())], {}).cidrs == {"10.0.0.0/8"}


def networks(bits: int, starts: list[int]) -> st.SearchStrategy[Network]:
    """Networks that often contain each other."""
    kind = ipaddress.IPv4Network if bits == 32 else ipaddress.IPv6Network
    first = st.sampled_from(starts) | st.integers(0, (1 << bits) - 1)
    lengths = st.integers(0, bits)
    return st.builds(
        lambda first, length: kind((first >> bits - length << bits - length, length)),
        first,
        lengths,
    )


ipv4_networks = st.lists(networks(32, [81 << 24, 81 << 24 | 2 << 16, 0]), max_size=4, unique=True)
some6 = st.lists(
    networks(128, [0x2A00 << 112, 0x2002 << 112, 0x2003 << 112]), max_size=3, unique=True
)
both = st.tuples(ipv4_networks, some6).map(lambda pair: [*pair[0], *pair[1]])


def write(path: Path, values: dict[Network, int], records: list[Any]) -> GeoSource | None:
    """A database with the records of some networks; None without any."""
    if not values:
        return None
    rows = [
        (network.max_prefixlen, (int(network[0]), network.prefixlen, value))
        for network, value in values.items()
    ]
    four, six = (tree_of([row for size, row in rows if size == bits], bits) for bits in (32, 128))
    path.write_bytes(serialize(graft(four, six), records, MmdbHeader("Test", "a test", 1)).content)
    stat = path.stat()
    return GeoSource(str(path), f"{stat.st_size}-{stat.st_mtime_ns}-1")


def locators(
    folder: Path,
    steered: Service,
    corrections: dict[str, Location],
    countries: dict[Network, str],
    numbers: dict[Network, int] | None = None,
) -> list[Locator]:
    """With and without a table, over databases of some networks' countries and AS numbers, if there are any."""
    numbers = numbers or {}
    distinct_numbers = sorted(set(numbers.values()))
    geo = write(
        folder / "city.mmdb",
        {net: ["DE", "FR"].index(code) for net, code in countries.items()},
        RECORDS,
    )
    records = [{"autonomous_system_number": number} for number in distinct_numbers]
    asn = write(
        folder / "asn.mmdb",
        {net: distinct_numbers.index(number) for net, number in numbers.items()},
        records,
    )
    opened = (
        Database(geo.path) if geo else None,
        {"any": steered},
        corrections,
        AsnDatabase(asn.path) if asn else None,
    )
    bare = Locator(*opened)
    full = Locator(*opened)
    full.install(unpack(pack(build_tables(geo, {"any": steered}, corrections, asn))))
    assert full.complete
    return [bare, full]


COUNTRIES = {ipaddress.ip_network("81.0.0.0/8"): "DE", ipaddress.ip_network("2a00::/16"): "FR"}
NUMBERS = {
    ipaddress.ip_network("81.2.0.0/16"): 64496,
    ipaddress.ip_network("81.2.64.0/18"): 64500,  # without a rule
    ipaddress.ip_network("80.0.0.0/7"): 64497,
    ipaddress.ip_network("2a00:1::/32"): 64496,
}


@pytest.mark.slow
@settings(suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow])
@given(both, both, st.sampled_from([{}, COUNTRIES]), st.sampled_from([{}, NUMBERS]), st.data())
def test_every_client_in_a_scope_gets_what_the_model_says(
    tmp_path: Path,
    named: list[Network],
    corrected: list[Network],
    countries: dict[Network, str],
    numbers: dict[Network, int],
    data: st.DataObject,
) -> None:
    corrections = {
        network: (GERMANY, FRANCE)[number % 2] for number, network in enumerate(corrected)
    }
    steered = service(named)
    both_locators = locators(
        tmp_path,
        steered,
        {str(network): location for network, location in corrections.items()},
        countries,
        numbers,
    )
    edges = {
        int(end)
        for network in (*countries, *numbers, *named, *corrected, *EMBEDDING)
        for end in (network[0], network[-1])
    }
    for _ in range(6):
        bits = data.draw(st.sampled_from([32, 128]))
        kind = ipaddress.IPv4Address if bits == 32 else ipaddress.IPv6Address
        near = sorted(edge for edge in edges if edge < 1 << bits)
        near += (
            [0x2002 << 112 | edge << 80 for edge in edges if edge < 1 << 32] if bits == 128 else []
        )
        address = data.draw(st.sampled_from(near) | st.integers(0, (1 << bits) - 1))
        for locator in both_locators:
            _, (rules, levels, asn), scope = locator.find(
                "any", address, 4 if bits == 32 else 6, bits
            )
            first = address >> bits - scope << bits - scope
            last = first + (1 << bits - scope) - 1
            for client in {address, first, last, *(edge for edge in near if first <= edge <= last)}:
                assert (rules, levels[1], asn) == model(
                    kind(client), countries, numbers, named, corrections
                )


def test_a_network_finer_than_that_of_the_database_narrows_the_scope(tmp_path: Path) -> None:
    office = ipaddress.ip_network("81.2.69.128/25")
    for locator in locators(tmp_path, service([office]), {}, COUNTRIES):
        inside, beside = (int(ipaddress.ip_address(text)) for text in ("81.2.69.142", "81.2.69.1"))
        assert locator.find("any", inside, 4, 32)[1:] == (
            (("81.2.69.128/25",), ("", "DE", ""), None),
            25,
        )
        assert locator.find("any", beside, 4, 32)[1:] == (((), ("", "DE", ""), None), 25)


def test_networks_around_a_client_come_with_the_most_specific_first() -> None:
    named_networks = NamedNetworks(
        [service([ipaddress.ip_network("10.0.0.0/8")])], {"10.1.0.0/16": FRANCE}
    )
    assert named_networks.table is not None
    class_id, scope = named_networks.table.find(10 << 24 | 1 << 16, 4)
    assert (named_networks.table.views[class_id][0], scope) == (("10.1.0.0/16", "10.0.0.0/8"), 16)


def test_locate_returns_the_most_specific_correction_and_enclosing_networks() -> None:
    locator = Locator(None, {}, {"10.0.0.0/8": GERMANY, "10.1.0.0/16": FRANCE})
    location = locator.locate(int(ipaddress.ip_address("10.1.2.3")), 4)
    assert location == (ClientNetwork(FRANCE, ("10.1.0.0/16", "10.0.0.0/8"), is_private=True), 16)
    assert (
        locator.location_name(int(ipaddress.ip_address("10.1.2.3")), 4) == "set in geo.corrections"
    )
    assert locator.locate(int(ipaddress.ip_address("11.0.0.0")), 4) == (ClientNetwork(), 8)
