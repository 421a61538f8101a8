import ipaddress
import itertools
import tracemalloc
from bisect import bisect_right
from collections.abc import Hashable, Iterator

from hypothesis import given
from hypothesis import strategies as st

from gslb.model import Location
from gslb.steering.geo.ipv4_in_ipv6 import RANGES
from gslb.steering.geo.prefixes import ClassTable, Network, build

BITS = {4: 32, 6: 128}
LOCATIONS = (None, *(Location(10.0 * number, 0.0) for number in range(6)))
TEREDO = ipaddress.ip_network("2001::/32")
NAT64 = ipaddress.ip_network("64:ff9b::/96")
NOBODY = ipaddress.ip_network("::/96")


def pair(location: Location | None) -> Hashable:
    """Two places to a class; those not located are a class of their own."""
    return None if location is None else location.latitude // 20


def split(
    bits: int, cuts: list[tuple[int, int]], locations: list[Location | None]
) -> Iterator[tuple[int, int, Location]]:
    """The whole space as networks in order, such that every one of `cuts` is one of them or made of several."""

    def part(first: int, length: int) -> Iterator[tuple[int, int]]:
        last = first + (1 << bits - length) - 1
        if any(length < cut_length and first <= cut <= last for cut, cut_length in cuts):
            yield from part(first, length + 1)
            yield from part(first + (1 << bits - length - 1), length + 1)
        else:
            yield first, length

    for index, (first, length) in enumerate(part(0, 0)):
        yield first, length, locations[index % len(locations)]


@st.composite
def spaces(draw: st.DrawFn) -> list[Network]:
    """All networks of both families, cut in a few places, of them some in and around what embeds IPv4."""
    edges = [
        first + offset
        for first, length in RANGES
        for offset in (0, 1 << 128 - length, -(1 << 128 - length))
    ]
    near6 = st.sampled_from(edges).filter(lambda edge: edge >= 0) | st.integers(0, (1 << 128) - 1)
    cuts4 = draw(st.lists(st.tuples(st.integers(0, (1 << 32) - 1), st.integers(0, 32)), max_size=3))
    cuts6 = draw(st.lists(st.tuples(near6, st.integers(0, 128)), max_size=3))
    locations = draw(st.lists(st.sampled_from(LOCATIONS), min_size=1, max_size=5))
    return [
        (family, first, length, location)
        for family, cuts in ((4, cuts4), (6, cuts6))
        for first, length, location in split(BITS[family], cuts, locations)
    ]


class Truth:
    """What a full-length client's class is, found the plain way, with the standard library's idea of embedding."""

    def __init__(self, networks: list[Network]) -> None:
        self.starts = {
            family: [first for network_family, first, *_ in networks if network_family == family]
            for family in (4, 6)
        }
        self.places = {
            family: [
                location for network_family, *_, location in networks if network_family == family
            ]
            for family in (4, 6)
        }

    def place(self, address: int, family: int) -> Location | None:
        if family == 6:
            value = ipaddress.IPv6Address(address)
            if value in NOBODY:
                return None
            client = (
                value.ipv4_mapped or value.sixtofour or (value.teredo[1] if value.teredo else None)
            )
            if value in NAT64:
                client = ipaddress.IPv4Address(address & 0xFFFFFFFF)
            if client is not None:
                if value in TEREDO and int(client) == 0xFFFFFFFF:
                    return None
                return self.place(int(client), 4)
        return self.places[family][bisect_right(self.starts[family], address) - 1]

    def corners(self, first: int, last: int, family: int) -> set[int]:
        """Every address from `first` to `last` where the class could be another than that of the one before it."""
        points = {first, last, *self.starts[family]}
        if family == 6:
            for start, length in RANGES:
                points |= {
                    start - 1,
                    start,
                    start + (1 << 128 - length) - 1,
                    start + (1 << 128 - length),
                }
                for client in self.starts[4]:
                    points |= {
                        start | client << 80 if length == 16 else start | client,
                        start | ~client & 0xFFFFFFFF,
                    }
                    points |= {first | ~client & 0xFFFFFFFF}
        return {point for point in points if first <= point <= last}


def check(table: ClassTable, truth: Truth, address: int, family: int) -> int:
    """The answer for `address` is right for everybody in its scope; returns the scope."""
    bits = BITS[family]
    class_id, scope = table.find(address, family)
    assert table.views[class_id] == pair(truth.place(address, family))
    first = address >> bits - scope << bits - scope
    for corner in truth.corners(first, first + (1 << bits - scope) - 1, family):
        assert pair(truth.place(corner, family)) == table.views[class_id]
        assert table.find(corner, family)[0] == class_id
    return scope


@given(spaces(), st.data())
def test_an_answer_is_right_for_everybody_in_its_scope(
    networks: list[Network], data: st.DataObject
) -> None:
    table = build(networks, pair)
    truth = Truth(networks)
    for family in (4, 6):
        bits = BITS[family]
        corners = sorted(truth.corners(0, (1 << bits) - 1, family))
        addresses = st.sampled_from(corners) | st.integers(0, (1 << bits) - 1)
        for address, source in data.draw(
            st.lists(st.tuples(addresses, st.integers(0, bits)), min_size=5, max_size=10)
        ):
            check(table, truth, address, family)
            # as a resolver asks: the bits beyond the source prefix are zero
            check(table, truth, address >> bits - source << bits - source, family)


@given(spaces(), st.integers(0, (1 << 32) - 1))
def test_no_wider_scope_would_do(networks: list[Network], address: int) -> None:
    table = build(networks, pair)
    truth = Truth(networks)
    scope = check(table, truth, address, 4)
    if scope:
        first = address >> 33 - scope << 33 - scope
        wider = truth.corners(first, first + (1 << 33 - scope) - 1, 4)
        assert {pair(truth.place(corner, 4)) for corner in wider} > {pair(truth.place(address, 4))}


@given(spaces())
def test_neighbours_are_merged(networks: list[Network]) -> None:
    table = build(networks, pair)
    for classes in (table.classes4, table.classes6):
        assert all(first != second for first, second in itertools.pairwise(classes))


@given(st.lists(st.sampled_from(LOCATIONS), min_size=1, max_size=5), spaces())
def test_one_class_has_scope_nought(
    locations: list[Location | None], networks: list[Network]
) -> None:
    table = build(networks, lambda location: "all")
    for address in (0, 5, 0xFFFFFFFF):
        assert table.find(address, 4) == (1, 0)
    for address in (0, 0x2002 << 112, 0x2001 << 112, (1 << 128) - 1):
        assert table.find(address, 6) == (1, 0)


@given(spaces())
def test_regrouped_table_equals_a_freshly_built_one(networks: list[Network]) -> None:
    by_location = build(networks, lambda location: location)
    first = by_location.regroup(pair)
    second = build(networks, pair)
    assert (first.starts4, first.classes4, first.starts6, first.lows6, first.classes6) == (
        second.starts4,
        second.classes4,
        second.starts6,
        second.lows6,
        second.classes6,
    )
    assert first.views == second.views


def test_build_classifies_each_location_once() -> None:
    classified = []
    networks = [(4, n << 24, 8, LOCATIONS[n % 7]) for n in range(256)] + [(6, 0, 0, None)]
    build(networks, classified.append)
    assert len(classified) == len(LOCATIONS)


def test_thousands_of_classes() -> None:
    networks = [(4, n << 12, 20, Location(0.0, n / 10_000)) for n in range(70_000)]
    # the last one stands for all that follow
    networks += [(4, 70_000 << 12, 20, None), (6, 0, 0, None)]
    table = build(networks, lambda location: location)
    assert table.views[table.find(69_999 << 12, 4)[0]] == Location(0.0, 6.9999)


def test_building_takes_few_bytes_for_each_interval() -> None:
    count = 20_000
    ipv6 = ((6, n << 96, 32, n % 7) for n in range(count))
    tracemalloc.start()
    try:
        table = build(itertools.chain([(4, 0, 0, None)], ipv6), str).regroup(str.upper)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert len(table.starts6) > count
    assert peak_bytes < 32 * count  # as a Python object, one address takes 48
