"""An override must name something that exists."""

import pytest

from gslb.control.overrides.validation import OverrideValidator
from gslb.errors import ChangeRefused
from gslb.health.overrides.override_map import Overrides
from gslb.model import Location, Plan, Region, Service
from tests.support.control.overrides import override_request, set_override

REGIONS = {name: Region(name, Location(0, 0), (), (), "") for name in ("eu", "us", "ap")}
WWW = Service("www", tuple(REGIONS.values()), ())
PLAN = Plan("test", 1, REGIONS, {"www": WWW}, {})


def validate(target, action, active=()):
    validator = OverrideValidator("edge-1", "", PLAN, False, active, ["us/web/web-1"])
    return str(validator.validate(override_request(target, action)))


@pytest.mark.parametrize("target", ["eu", "*", "www@us", "us/web", "us/web/web-1"])
def test_valid_targets(target):
    assert validate(target, "drain") == target


def test_the_error_for_an_unknown_region_lists_the_known_ones():
    with pytest.raises(ChangeRefused, match="known: ap, eu, us"):
        validate("mars", "drain")


def test_an_override_is_removed_by_its_own_target_even_if_that_is_gone():
    overrides = Overrides("edge-1")
    active = [set_override(overrides, target, "drain", now_ms=1) for target in ("e*", "mars")]
    assert validate("mars", "auto", active) == "mars"
    with pytest.raises(ChangeRefused, match=r"but drain e\*"):
        validate("eu", "auto", active)
