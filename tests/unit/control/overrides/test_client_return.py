"""When a region ends its clients' connections, because another one gets its clients back."""

from dataclasses import replace

import pytest

from gslb.control.overrides.client_return import DURATION_S, ClientReturn
from gslb.model import (
    Factor,
    Location,
    Plan,
    Region,
    RegionStatus,
    Service,
    Spillover,
    State,
    Status,
    TrafficWeight,
)
from gslb.steering.policies.failover import Failover
from gslb.steering.policies.leader import Leader
from gslb.steering.policies.nearest import Nearest

EU, US, AP = (Region(name, Location(0, 0), (), (), "") for name in ("eu", "us", "ap"))
WWW = Service("www", (EU, US, AP), (Failover(),), ttl_max_s=10, spillover=Spillover.OFF)
WITH_SLOW_START = replace(WWW, spillover=Spillover.OUTAGE)
UP, DOWN, DRAINING, UNKNOWN = map(
    RegionStatus, (State.UP, State.DOWN, State.DRAINING, State.UNKNOWN)
)
DRAINED = replace(DRAINING, forced=State.DRAINING)
FAILING = replace(UP, traffic_weight=TrafficWeight(dns_passive_health=0.5))
HALF = replace(UP, traffic_weight=TrafficWeight(weight=Factor(0.5)))


def seconds_of_ending(*states, of="eu", service=WWW, step_s=5, **status):
    """Show us one state of a region in each step. Return when us ends connections of the service."""
    plan = Plan("test", 1, {one.name: one for one in service.regions}, {"www": service}, {})
    decision, seconds = ClientReturn("us"), []
    for now in range(400):
        step = min(now // step_s, len(states) - 1)
        seen = Status(step, {"eu": UP, "ap": UP, of: states[step]}, **status)
        if "www" in decision.evaluate(plan, seen, now):
            seconds.append(now)
    return seconds


def two_minutes_from(start_s):
    return list(range(start_s, start_s + int(DURATION_S)))


@pytest.mark.parametrize("before", [DOWN, DRAINING, HALF])
def test_connections_are_ended_for_two_minutes_after_the_ttl(before):
    assert seconds_of_ending(UP, before, UP) == two_minutes_from(20)


def test_the_ttl_counts_from_the_end_of_the_slow_start():
    assert seconds_of_ending(UP, DOWN, UP, service=WITH_SLOW_START) == two_minutes_from(80)
    assert seconds_of_ending(DRAINED, DRAINING, UP, service=WITH_SLOW_START) == two_minutes_from(20)


def test_no_client_is_sent_back_while_spillover_moves_others_away():
    assert seconds_of_ending(DOWN, FAILING, FAILING, UP, service=WITH_SLOW_START)[0] == 85


def test_a_region_with_a_lowered_weight_gets_its_clients_back_too():
    assert seconds_of_ending(HALF, DOWN, HALF) == two_minutes_from(20)


def test_a_region_that_flaps_ends_nothing_until_it_stays_up():
    assert seconds_of_ending(*(DOWN, UP) * 10) == two_minutes_from(105)


def test_it_stops_when_the_region_is_lost_again():
    assert seconds_of_ending(DOWN, UP, DOWN, step_s=20) == list(range(30, 40))


def test_a_time_without_news_hides_no_return():
    assert seconds_of_ending(DOWN, UNKNOWN, UP) == two_minutes_from(20)


@pytest.mark.parametrize("states", [(UP,), (UNKNOWN, UP), (UP, UNKNOWN, UP), (UP, HALF)])
def test_neither_a_start_nor_missing_news_nor_a_lower_weight_is_a_return(states):
    assert seconds_of_ending(*states) == []


def test_last_known_states_are_no_observation():
    assert seconds_of_ending(DOWN, UP, stale=True) == []


def test_a_region_returns_only_if_it_has_clients_of_its_own():
    assert seconds_of_ending(DOWN, UP, of="ap") == []
    assert seconds_of_ending(DOWN, UP, service=replace(WWW, regions=(US, EU))) == []
    assert seconds_of_ending(DOWN, UP, of="ap", service=replace(WWW, chain=(Nearest(),)))


@pytest.mark.parametrize(
    "change", [{"close_on_failback": False}, {"chain": (Leader(),)}, {"regions": (EU, AP)}]
)
def test_other_services_keep_their_connections(change):
    assert seconds_of_ending(DOWN, UP, service=replace(WWW, **change)) == []
