"""How regions are probed."""

from gslb.health.regions.probe_options import ProbeOptions
from gslb.model import State


def test_a_tracker_has_the_limits_of_its_options():
    options = ProbeOptions(rise=2, fall=1)
    assert options.limits == (2, 1, None)
    tracker = options.tracker()
    assert [tracker.observe(ok, now) for now, ok in enumerate((True, False, True, True))] == [
        State.UP,
        State.DOWN,
        None,
        State.UP,
    ]
