"""A region with several addresses answers if one of them does, and fails as fast as a region with one."""

import pytest

from gslb.health.check import CheckRule
from gslb.health.probe_options import ProbeOptions
from gslb.health.targets import Targets, options_of
from gslb.model import RegionAddresses, State

A = "192.0.2.1"
B = "192.0.2.2"


def targets(*addresses, fall=3):
    checked = Targets()
    checked.configure(RegionAddresses(addresses), ProbeOptions(rise=2, fall=fall))
    return checked


def test_probe_of_a_single_address_is_the_region_result():
    only = targets(A)
    assert only.record_probe(A, True, "status 200", 1.0, 0.1).ok
    result = only.record_probe(A, False, "refused", 2.0, 0.5)
    assert (result.ok, result.reason, result.took_s) == (False, "refused", 0.5)


def test_probe_round_succeeds_if_any_address_passes():
    both = targets(A, B)
    assert both.record_probe(A, False, "refused", 1.0, 0.1) is None
    # again before the other one: still the same round
    assert both.record_probe(A, False, "refused", 1.5, 0.1) is None
    assert both.record_probe(B, True, "status 200", 2.0, 0.1).ok
    assert both.record_probe(B, False, "late", 3.0, 0.1) is None
    result = both.record_probe(A, False, "refused", 4.0, 0.1)
    assert (result.ok, result.reason) == (False, f"{A}: refused")
    assert round(result.took_s, 3) == 1.1  # since the first probe of the round was sent


def test_down_address_is_ignored_in_the_round_result():
    both = targets(A, B)
    for step in range(3):
        both.record_probe(A, False, "refused", step, 0.1)
        both.record_probe(B, True, "status 200", step, 0.1)
    assert both.trackers[A].state is State.DOWN
    # without waiting for the other
    assert both.record_probe(B, False, "refused", 4.0, 0.1).ok is False
    # one success doesn't hide the failures of B
    assert both.record_probe(A, True, "status 200", 4.5, 0.1) is None
    assert both.record_probe(B, False, "refused", 5.0, 0.1).ok is False


def test_addresses_that_stay_are_still_known():
    both = targets(A, B, fall=1)
    both.record_probe(A, False, "refused", 1.0, 0.1)
    both.configure(RegionAddresses((A,)), ProbeOptions(rise=2, fall=1))
    assert both.trackers[A].state is State.DOWN
    assert both.record_probe(B, True, "status 200", 2.0, 0.1) is None


def test_what_a_check_does_not_say_is_as_for_all_regions():
    defaults = ProbeOptions(interval_s=1.0, rise=10, spill=0.5)
    options = options_of(CheckRule(None, interval_s=0.2, fall=1), defaults)
    assert (options.interval_s, options.fast_interval_s, options.fall) == (0.2, 0.2, 1)
    assert (options.rise, options.spill, options.timeout_s) == (10, 0.5, defaults.timeout_s)


def test_a_dead_address_is_left_out_while_another_one_lives():
    both = targets(A, B, fall=1)
    both.record_probe(A, False, "refused", 1.0, 0.1)
    assert both.usable().ipv4 == (B,)
    assert both.excluded() == {A: "refused"}
    both.record_probe(A, True, "status 200", 1.0, 0.1)
    assert both.excluded() == {A: "status 200; recovering: 1 of 2 checks passed"}
    both.record_probe(B, False, "refused", 1.0, 0.1)
    assert both.usable().ipv4 == (A, B)
    assert both.excluded() == {}


SIX = "2001:db8::1"


@pytest.mark.parametrize("dead", [A, SIX])
def test_a_region_is_lost_for_the_family_of_which_no_address_answers(dead):
    both = Targets()
    alive = SIX if dead == A else A
    both.configure(RegionAddresses((A,), (SIX,)), ProbeOptions(rise=2, fall=1))
    assert both.usable() == RegionAddresses((A,), (SIX,))
    both.record_probe(alive, True, "status 200", 1.0, 0.1)
    both.record_probe(dead, False, "refused", 1.0, 0.1)
    assert both.usable() == RegionAddresses((A,), (SIX,), lost=4 if dead == A else 6), (
        "no answer gets empty"
    )
    assert both.excluded() == {dead: "refused"}
    both.record_probe(alive, False, "refused", 2.0, 0.1)
    assert both.usable().lost == 0, "the whole region is down"


def test_a_host_without_ipv6_knows_nothing_about_it():
    both = Targets()
    both.configure(RegionAddresses((A,), (SIX,)), ProbeOptions(rise=2, fall=1))
    both.record_probe(A, True, "status 200", 1.0, 0.1)
    both.record_probe(SIX, False, "Network is unreachable", 1.0, 0.1)
    assert both.usable().lost == 0


def test_a_node_that_drains_leaves_the_answers_while_another_one_serves():
    both = targets(A, B)
    leaving = b'{"state": "draining"}'
    serving = b'{"state": "up"}'
    both.record_probe(A, True, "status 200", 1.0, 0.1, leaving)
    # the region's best counts
    assert both.record_probe(B, True, "status 200", 1.0, 0.1, serving).body == serving
    assert both.usable().ipv4 == (B,)
    assert both.excluded() == {A: "its node is draining"}
    both.record_probe(B, True, "status 200", 2.0, 0.1, leaving)
    assert both.record_probe(A, True, "status 200", 2.0, 0.1, leaving).body == leaving
    assert both.usable().ipv4 == (A, B)
