"""Which of several overrides applies to a name."""

from gslb.health.overrides.index import OverrideIndex
from gslb.health.overrides.override_map import Overrides
from tests.support.control.overrides import set_override
from tests.support.health.overrides import NOW, states, with_override


def test_server_override_takes_precedence_over_pool_override():
    overrides = with_override("eu/web")
    # said later, though its clock says earlier
    set_override(overrides, "eu/web/a", "up", now_ms=NOW - 50)
    index = OverrideIndex(overrides.active(NOW))
    assert index.of_server("eu", "web", "a").kind == "up"
    assert index.of_server("eu", "web", "b").kind == "drain"


def test_the_newest_of_several_that_match_counts():
    overrides = with_override("eu-*")
    set_override(overrides, "eu-west", "up", now_ms=NOW)
    assert states(overrides, NOW).latest("eu-west").kind == "up"
    set_override(overrides, "*", "down", now_ms=NOW)
    assert states(overrides, NOW).latest("eu-west").kind == "down"
    set_override(overrides, "*", "auto", now_ms=NOW)
    assert states(overrides, NOW).latest("eu-west").kind == "up"


def test_a_failback_of_a_wildcard_is_not_one_of_the_names_below_it():
    overrides = Overrides("a")
    for action, others in (("hold", False), ("delayed_failback", False), ("drain", True)):
        set_override(overrides, "*.apps.test@eu", action, author="failback", now_ms=NOW)
        assert states(overrides, NOW).latest("*.apps.test@eu") is not None
        assert (states(overrides, NOW).latest("shop.apps.test@eu") is not None) is others
