"""Rules for networks and AS numbers, corrected locations: every client in a scope gets what a plain model says."""

from __future__ import annotations

import ipaddress
from pathlib import Path
from typing import Any

from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from gslb.model import ClientNetwork, GeoSource, Location, Region, Service
from gslb.steering.geo.build_tables import build_tables
from gslb.steering.geo.database import AsnDatabase, Database
from gslb.steering.geo.locate import Locator
from gslb.steering.geo.named_networks import NamedNetworks
from gslb.steering.geo.prefix_image import pack, unpack
from gslb.steering.policies.asn import Asn
from gslb.steering.policies.cidr import Cidr
from gslb.steering.policies.geo import Geo
from gslb.tools.geoip.mmdb import MmdbHeader, graft, serialize
from tests.support.mmdb_tree import tree_of

Network = ipaddress.IPv4Network | ipaddress.IPv6Network
Address = ipaddress.IPv4Address | ipaddress.IPv6Address

GERMANY, FRANCE = Location(52.5, 13.4, "DE", "EU"), Location(48.9, 2.4, "FR", "EU")
RECORDS = [
    {
        "country": {"iso_code": place.country},
        "location": {"latitude": place.latitude, "longitude": place.longitude},
    }
    for place in (GERMANY, FRANCE)
]
REGIONS = (Region("eu", GERMANY, ("192.0.2.1",), (), ""),)
EMBEDDING = [
    ipaddress.ip_network(text)
    for text in ("::/96", "::ffff:0:0/96", "64:ff9b::/96", "2001::/32", "2002::/16")
]


def service(named: list[Network]) -> Service:
    rules, asn = (
        Cidr({str(network): ("eu",) for network in named}),
        Asn({"AS64496": ("eu",), "AS64497": ("eu",)}),
    )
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
    known: dict[Network, str],
    numbers: dict[Network, int],
    named: list[Network],
    corrections: dict[Network, Location],
) -> tuple[tuple[str, ...], str, str | None]:
    """The networks with a rule that contain a client, its country, and its AS if that has a rule."""
    client = client_of(address)
    if client is None:
        return (), "", None

    def around(networks: list[Network]) -> list[Network]:
        return sorted((one for one in networks if client in one), key=lambda one: -one.prefixlen)

    country = next((known[one] for one in around([*known])), "")
    country = next((corrections[one].country for one in around([*corrections])), country)
    number = next((numbers[one] for one in around([*numbers])), 0)
    return (
        tuple(map(str, around(named))),
        country,
        f"AS{number}" if number in {64496, 64497} else None,
    )


def networks(bits: int, starts: list[int]) -> st.SearchStrategy[Network]:
    """Networks that often contain each other."""
    kind = ipaddress.IPv4Network if bits == 32 else ipaddress.IPv6Network
    first = st.sampled_from(starts) | st.integers(0, (1 << bits) - 1)
    lengths = st.integers(0, bits)
    return st.builds(
        lambda one, length: kind((one >> bits - length << bits - length, length)), first, lengths
    )


some = st.lists(networks(32, [81 << 24, 81 << 24 | 2 << 16, 0]), max_size=4, unique=True)
some6 = st.lists(
    networks(128, [0x2A00 << 112, 0x2002 << 112, 0x2003 << 112]), max_size=3, unique=True
)
both = st.tuples(some, some6).map(lambda pair: [*pair[0], *pair[1]])


def write(path: Path, values: dict[Network, int], records: list[Any]) -> GeoSource | None:
    """A database with the records of some networks; None without any."""
    if not values:
        return None
    rows = [
        (one.max_prefixlen, (int(one[0]), one.prefixlen, value)) for one, value in values.items()
    ]
    four, six = (tree_of([row for size, row in rows if size == bits], bits) for bits in (32, 128))
    path.write_bytes(serialize(graft(four, six), records, MmdbHeader("Test", "a test", 1)).content)
    stat = path.stat()
    return GeoSource(str(path), f"{stat.st_size}-{stat.st_mtime_ns}-1")


def locators(
    folder: Path,
    one: Service,
    corrections: dict[str, Location],
    known: dict[Network, str],
    numbers: dict[Network, int] | None = None,
) -> list[Locator]:
    """With and without a table, over databases of some networks' countries and AS numbers, if there are any."""
    numbers = numbers or {}
    held = sorted(set(numbers.values()))
    geo = write(
        folder / "city.mmdb",
        {net: ["DE", "FR"].index(code) for net, code in known.items()},
        RECORDS,
    )
    records = [{"autonomous_system_number": number} for number in held]
    asn = write(
        folder / "asn.mmdb", {net: held.index(number) for net, number in numbers.items()}, records
    )
    opened = (
        Database(geo.path) if geo else None,
        {"any": one},
        corrections,
        AsnDatabase(asn.path) if asn else None,
    )
    bare, full = Locator(*opened), Locator(*opened)
    full.install(unpack(pack(build_tables(geo, {"any": one}, corrections, asn))))
    assert full.complete
    return [bare, full]


COUNTRIES = {ipaddress.ip_network("81.0.0.0/8"): "DE", ipaddress.ip_network("2a00::/16"): "FR"}
NUMBERS = {
    ipaddress.ip_network("81.2.0.0/16"): 64496,
    ipaddress.ip_network("81.2.64.0/18"): 64500,  # without a rule
    ipaddress.ip_network("80.0.0.0/7"): 64497,
    ipaddress.ip_network("2a00:1::/32"): 64496,
}


@settings(suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow])
@given(both, both, st.sampled_from([{}, COUNTRIES]), st.sampled_from([{}, NUMBERS]), st.data())
def test_every_client_in_a_scope_gets_what_the_model_says(
    tmp_path: Path,
    named: list[Network],
    corrected: list[Network],
    known: dict[Network, str],
    numbers: dict[Network, int],
    data: st.DataObject,
) -> None:
    corrections = {one: (GERMANY, FRANCE)[number % 2] for number, one in enumerate(corrected)}
    one = service(named)
    found = locators(
        tmp_path, one, {str(each): place for each, place in corrections.items()}, known, numbers
    )
    edges = {
        int(end)
        for each in (*known, *numbers, *named, *corrected, *EMBEDDING)
        for end in (each[0], each[-1])
    }
    for _ in range(6):
        bits = data.draw(st.sampled_from([32, 128]))
        kind = ipaddress.IPv4Address if bits == 32 else ipaddress.IPv6Address
        near = sorted(edge for edge in edges if edge < 1 << bits)
        near += (
            [0x2002 << 112 | edge << 80 for edge in edges if edge < 1 << 32] if bits == 128 else []
        )
        address = data.draw(st.sampled_from(near) | st.integers(0, (1 << bits) - 1))
        for locator in found:
            _, (rules, levels, asn), scope = locator.find(
                "any", address, 4 if bits == 32 else 6, bits
            )
            first = address >> bits - scope << bits - scope
            last = first + (1 << bits - scope) - 1
            for client in {address, first, last, *(edge for edge in near if first <= edge <= last)}:
                assert (rules, levels[1], asn) == model(
                    kind(client), known, numbers, named, corrections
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
    known = NamedNetworks([service([ipaddress.ip_network("10.0.0.0/8")])], {"10.1.0.0/16": FRANCE})
    assert known.table is not None
    class_id, scope = known.table.find(10 << 24 | 1 << 16, 4)
    assert (known.table.views[class_id], scope) == (("10.1.0.0/16", "10.0.0.0/8"), 16)
    assert NamedNetworks([], {}).table is None


def test_what_is_known_of_a_network() -> None:
    locator = Locator(None, {}, {"10.0.0.0/8": GERMANY, "10.1.0.0/16": FRANCE})
    found = locator.locate(int(ipaddress.ip_address("10.1.2.3")), 4)
    assert found == (ClientNetwork(FRANCE, ("10.1.0.0/16", "10.0.0.0/8")), 16)
    assert (
        locator.location_name(int(ipaddress.ip_address("10.1.2.3")), 4) == "set in geo.corrections"
    )
    assert locator.locate(int(ipaddress.ip_address("11.0.0.0")), 4) == (ClientNetwork(), 8)
