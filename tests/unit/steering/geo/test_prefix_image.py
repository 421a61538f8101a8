import random

import pytest

from gslb.model import Location
from gslb.steering.geo.prefix_image import MAGIC, pack, unpack
from gslb.steering.geo.prefixes import ClassTable, Network, build


def networks(classes: int, bits: int) -> list[Network]:
    """Every /`bits` of IPv4 has the next of `classes` locations; of IPv6 a /16 and a /96."""
    locations = [Location(0.0, number / 10_000) for number in range(classes)]
    four = [
        (4, number << 32 - bits, bits, locations[number % classes]) for number in range(1 << bits)
    ]
    six = [
        (6, 0, 16, None),
        (6, 0x2A00 << 112, 96, locations[0]),
        (6, 0x2A00 << 112 | 1 << 32, 96, locations[-1]),
    ]
    return [*four, *six]


def view(location: Location | None) -> tuple[object, ...]:
    return None, ("eu", "us"), location and (location.longitude, ("ünï", 1, True))


@pytest.mark.slow
@pytest.mark.parametrize(("classes", "bits"), [(5, 8), (300, 12), (70_000, 17)])
def test_an_image_finds_what_the_table_finds(classes: int, bits: int) -> None:
    table = build(networks(classes, bits), view)
    image = pack({b"a" * 16: table, b"b" * 16: build([(4, 0, 0, None), (6, 0, 0, None)], view)})
    mapped = unpack(memoryview(image))
    assert mapped.keys() == {b"a" * 16, b"b" * 16}
    assert mapped[b"b" * 16].find(5, 4) == (1, 0)
    seeded = random.Random(3)
    mapped_table = mapped[b"a" * 16]
    assert isinstance(mapped_table, ClassTable)
    edges = [start + offset for start in (1 << 16, 1 << 31, 0xFFFF << 16) for offset in (-1, 0, 1)]
    for address in (0, *edges, (1 << 32) - 1, *(seeded.getrandbits(32) for _ in range(2000))):
        assert mapped_table.find(address, 4) == table.find(address, 4)
        assert (
            mapped_table.views[mapped_table.find(address, 4)[0]]
            == table.views[table.find(address, 4)[0]]
        )
    for address in (
        1,
        0x2A00 << 112,
        (0x2A00 << 112) + (1 << 32) - 1,
        0x2A00 << 112 | 1 << 32,
        (1 << 128) - 1,
    ):
        assert mapped_table.find(address, 6) == table.find(address, 6)


def test_an_image_is_small_and_is_not_copied() -> None:
    all_networks = networks(7, 15)
    image = pack({b"a" * 16: build(all_networks, view)})
    assert len(image) < 6 * len(all_networks) + 4 * 2**16  # with the index by /16
    table = unpack(image)[b"a" * 16]
    assert isinstance(table.starts4, memoryview)
    assert table.starts4.obj is image


@pytest.mark.parametrize("data", [b"", b"gslb", MAGIC, b"gslbpfx0" + bytes(8)])
def test_anything_else_is_refused(data: bytes) -> None:
    with pytest.raises(ValueError, match="not an image of prefix tables"):
        unpack(data)
