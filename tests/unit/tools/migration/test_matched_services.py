"""The check of a service whose records lead to configured regions."""

import pytest

from gslb.tools.migration.health_checks import ImportedCheck
from gslb.tools.migration.matched_services import OWN_HEALTH, service_check
from gslb.tools.migration.notes import ImportNotes
from gslb.tools.migration.regions import Placement
from gslb.tools.migration.routing_policies import Endpoint


def placement(*paths, has_same_balancers=True):
    regions = {}
    for number, path in enumerate(paths, 1):
        address = f"192.0.2.{number}"
        check = ImportedCheck("http", f"http://{address}:81", address, path)
        regions[Endpoint((address,), conditions=(check,))] = f"r{number}"
    return Placement(regions, matched=tuple(regions), has_same_balancers=has_same_balancers)


def test_checks_that_differ_only_in_their_address_become_one():
    check = service_check("www.example.com", placement("/a", "/a"), ImportNotes())
    assert (check["url"], check["path"]) == ("http://www.example.com:81", "/a")
    assert "address" not in check


@pytest.mark.parametrize(
    ("name", "placed"),
    [
        ("www.example.com", placement("/a", "/b")),
        ("www.example.com", placement("/a", "/a", has_same_balancers=False)),
        ("*.example.com", placement("/a", "/a")),
    ],
)
def test_checks_that_do_not_fit_all_regions_are_left_out_with_a_note(name, placed):
    notes = ImportNotes()
    assert service_check(name, placed, notes) is None
    assert list(notes) == [f"{name}: {OWN_HEALTH}"]
