"""Above five regions, each target is probed by three of them, which are far apart."""

from collections import Counter

import pytest

from gslb.health.regions.observers import name_server_observers, region_observers
from gslb.model import Location, Region


def around_the_earth(count):
    """Return regions that are named after their longitude."""
    longitudes = range(-180, 180, 360 // count)
    return {str(east): Region(str(east), Location(0, east), (), (), "") for east in longitudes}


@pytest.mark.parametrize(("count", "expected"), [(2, 1), (5, 4), (6, 3), (8, 3), (24, 3)])
def test_all_regions_have_as_many_targets_as_observers(count, expected):
    regions = around_the_earth(count)
    observers = region_observers(regions.values(), regions)
    assert {len(others - {name}) for name, others in observers.items()} == {expected}
    work = Counter(name for others in observers.values() for name in others)
    assert work == dict.fromkeys(regions, expected)


def test_observers_are_far_apart_in_any_order_of_the_files():
    regions = around_the_earth(24)
    assert region_observers(reversed(regions.values()), regions)["0"] == {"15", "135", "-120"}
    assert name_server_observers(reversed(regions.values()), regions) == {"-180", "-60", "60"}


def test_regions_with_another_balancer_are_no_observers():
    observers = region_observers(around_the_earth(24).values(), {"0", "15"})
    assert (observers["0"], observers["90"]) == ({"15"}, {"0", "15"})
