"""Which regions of a service are its standbys."""

from dataclasses import replace

from gslb.model import Factor, RegionStatus, State, Status, TrafficWeight
from gslb.steering.standbys import standbys_of
from tests.support.control.failback import WWW

DOWN = RegionStatus(State.DOWN)


def status(**regions):
    return Status(regions=dict.fromkeys(("eu", "us", "ap"), RegionStatus(State.UP)) | regions)


def test_no_old_session_returns_to_a_standby_that_is_passed_over_for_its_weight():
    weightless = RegionStatus(State.UP, traffic_weight=TrafficWeight(Factor(0.0)))
    seen = replace(status(us=weightless), held={"www": ("eu",)})
    assert standbys_of(WWW, seen) == {"us"}
    assert standbys_of(WWW, replace(status(us=weightless, ap=DOWN), held=seen.held)) == set()
