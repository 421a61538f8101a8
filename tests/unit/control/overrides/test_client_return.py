"""When a region ends its clients' connections, because another one gets its clients back."""

import math
from dataclasses import replace

import pytest

from gslb.control.overrides.client_return import DURATION_S, LAG_S, ClientReturn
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


def play(*states, of="eu", service=WWW, step_s=5, **status):
    """Show us one state of a region in each step.

    Return the seconds in which us ends connections, each with the earliest time at which those began.
    """
    plan = Plan("test", 1, {one.name: one for one in service.regions}, {"www": service}, {})
    decision, seconds = ClientReturn("us"), {}
    for now in range(len(states) * step_s + 400):
        step = min(now // step_s, len(states) - 1)
        seen = Status(step, {"eu": UP, "ap": UP, of: states[step]}, **status)
        if reconnects := decision.evaluate(plan, seen, now):
            seconds[now] = reconnects["www"]
    return seconds


def seconds_of_ending(*states, **options):
    return list(play(*states, **options))


def lost_at(*states, **options):
    """Return, for each return in turn, the last second in which the region had those clients."""
    return [since + LAG_S for since in dict.fromkeys(play(*states, **options).values())]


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


def test_ending_connections_stops_when_the_returning_region_is_lost_again():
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


@pytest.mark.parametrize("lost", [DOWN, DRAINED, HALF, FAILING])
def test_only_connections_since_the_region_lost_its_clients_are_ended(lost):
    assert lost_at(UP, UP, lost, lost, UP, service=WITH_SLOW_START) == [9]


def test_each_loss_has_its_own_time():
    assert lost_at(UP, DRAINED, UP, DRAINED, UP, step_s=200) == [199, 599]


def test_a_return_that_was_cut_short_is_made_up_for():
    assert lost_at(UP, DOWN, UP, DOWN, UP, step_s=20) == [19]


def test_a_weight_that_returns_in_steps_gets_the_clients_of_each_step():
    assert lost_at(UP, HALF, DRAINED, HALF, UP, step_s=200) == [399, 199]


def test_the_clients_may_have_been_lost_in_a_time_without_news():
    assert lost_at(UP, UNKNOWN, UNKNOWN, DOWN, UP) == [4]
    assert lost_at(UP, UNKNOWN, UP, DOWN, UP) == [14]


@pytest.mark.parametrize("first", [DOWN, HALF])
def test_all_connections_are_ended_if_the_loss_was_before_the_start(first):
    assert lost_at(first, UP) == [-math.inf]
