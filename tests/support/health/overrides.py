"""A node's map with one override, and the index of its states."""

from gslb.health.overrides.index import OverrideIndex
from gslb.health.overrides.kinds import states_in
from gslb.health.overrides.override_map import Overrides
from tests.support.control.overrides import set_override

NOW = 1_800_000_000_000


def with_override(target="eu", action="drain", now=NOW, node="a", **options):
    """A node that was told this."""
    overrides = Overrides(node)
    set_override(overrides, target, action, reason="x", author="me", now_ms=now, **options)
    return overrides


def states(overrides, now_ms):
    return OverrideIndex(states_in(overrides.active(now_ms)))
