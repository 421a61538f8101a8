"""When a region begins to wait for its manual failback, and what that changes in a Status."""

import math
from dataclasses import replace

import pytest

from gslb.control.overrides.manual_failback import (
    RETURN_TOGETHER_S,
    SAME_LOSS_MS,
    SELF_DRAIN_S,
    ServingRegions,
    Witness,
    held_regions,
    is_confirmed,
    standbys_of,
)
from gslb.health.overrides import Overrides
from gslb.model import Factor, Location, Region, RegionStatus, Service, State, Status, TrafficWeight
from gslb.steering.policies.failover import Failover
from gslb.steering.policies.fence import Fence
from gslb.steering.policies.nearest import Nearest
from gslb.steering.policies.tiers import Tiers
from tests.support.control.overrides import set_override

EU, US, AP = (Region(name, Location(0, 0), (), (), "") for name in ("eu", "us", "ap"))
WWW = Service("www", (EU, US, AP), (Failover(),), failback_s=math.inf, is_active_passive=True)
ONLY_EU = replace(WWW, regions=(replace(EU, failback_s=math.inf), US, AP), failback_s=0.0)
DOWN, DRAINING, UNKNOWN = map(RegionStatus, (State.DOWN, State.DRAINING, State.UNKNOWN))


def status(**regions):
    return Status(regions=dict.fromkeys(("eu", "us", "ap"), RegionStatus(State.UP)) | regions)


def observe(serving, seen, now=0.0, service=WWW, *, is_isolated=False, **facts):
    return serving.observe([service], seen, {}, now, is_isolated=is_isolated, **facts)


def after_all_were_up(service=WWW):
    serving = ServingRegions()
    assert observe(serving, status(), service=service) == []
    return serving


def drains(*targets, action="hold"):
    overrides = Overrides("edge-1")
    for target in targets:
        set_override(overrides, target, action)
    return overrides.active(1)


# When a region begins to wait


@pytest.mark.parametrize(
    ("service", "seen", "targets"),
    [
        (WWW, status(eu=DOWN), ["www@eu"]),
        (ONLY_EU, status(eu=DOWN), ["eu"]),
        (ONLY_EU, replace(status(), services={"www@eu": DOWN}), ["www@eu"]),
        (replace(WWW, chain=(Nearest(),)), status(us=DOWN), ["www@us"]),
        (replace(ONLY_EU, chain=(Nearest(),)), status(us=DOWN), []),
        (WWW, status(us=DOWN), []),
        (replace(WWW, chain=(Fence(countries={"DE": ("eu",)}), Failover())), status(us=DOWN), []),
        (
            replace(WWW, chain=(Fence(countries={"US": ("us",)}), Failover())),
            status(us=DOWN),
            ["www@us"],
        ),
        (replace(WWW, chains_by_location={"country JP": (Failover(),)}), status(us=DOWN), []),
        (replace(WWW, chain=(Tiers((("eu", "us"),)), Nearest())), status(ap=DOWN), []),
        (WWW, status(eu=replace(DOWN, forced=State.DOWN)), []),
        (WWW, status(eu=DOWN, us=DOWN, ap=DRAINING), []),
    ],
)
def test_a_region_waits_if_its_clients_go_elsewhere_because_it_has_failed(service, seen, targets):
    serving = after_all_were_up(service)
    assert observe(serving, seen, service=service) == targets
    assert observe(serving, seen, service=service) == []  # so an early `undrain` holds


@pytest.mark.parametrize(
    ("service", "seen", "targets"),
    [
        (WWW, status(eu=DOWN, us=DOWN), ["www@eu", "www@us"]),
        (WWW, replace(status(us=DOWN), held={"www": ("eu",)}), ["www@us"]),
        (WWW, status(eu=DOWN, ap=DOWN), ["www@eu"]),
        (WWW, status(eu=DOWN, us=UNKNOWN, ap=DOWN), ["www@eu"]),
        (ONLY_EU, status(eu=DOWN, us=DOWN), ["eu"]),
        (
            replace(WWW, chain=(Tiers((("eu",), ("us", "ap"))), Nearest())),
            status(eu=DOWN, us=DOWN),
            ["www@eu"],
        ),
    ],
)
def test_a_standby_that_misses_its_turn_is_held(service, seen, targets):
    """Otherwise it would take the clients from the next standby when it recovers."""
    serving = after_all_were_up(service)
    assert observe(serving, seen, service=service) == targets
    assert observe(serving, seen, service=service) == []


def test_the_view_from_a_partition_does_not_hold_the_standby_that_has_the_clients():
    """The other side's hold arrives with the link, and only then do the probes pass again."""
    serving = after_all_were_up()
    held = {"www": ("eu",)}
    assert observe(serving, replace(status(us=DOWN), held=held), missed={"www@eu"}) == []
    assert (serving.by_service, serving.undecided) == ({"www": ("us",)}, {"www@us"})
    assert observe(serving, replace(status(), held=held), 1.0, missed={"www@eu"}) == []
    assert (serving.by_service, serving.undecided) == ({"www": ("us",)}, set())


def test_a_standby_that_stays_down_after_a_partition_is_held_without_a_further_delay():
    service = replace(WWW, failover_delay_s=60.0)
    serving = after_all_were_up(service)
    seen = replace(status(us=DOWN), held={"www": ("eu",)})
    for now, targets in ((0.0, []), (RETURN_TOGETHER_S - 1, []), (RETURN_TOGETHER_S, ["www@us"])):
        assert observe(serving, seen, now, service, missed={"www@eu"}) == targets
    assert serving.by_service == {"www": ("ap",)}


def test_a_primary_that_was_never_up_is_held_when_its_clients_go_elsewhere():
    serving = ServingRegions()
    serving.begin(WWW)
    observe(serving, status(eu=UNKNOWN, us=UNKNOWN, ap=UNKNOWN))
    assert observe(serving, status(eu=DOWN)) == ["www@eu"]


def test_a_primary_whose_state_is_unknown_keeps_its_clients():
    serving = after_all_were_up()
    assert observe(serving, status(eu=UNKNOWN)) == []
    assert (serving.by_service, serving.undecided) == ({"www": ("eu",)}, {"www@eu"})
    assert observe(serving, status(eu=DOWN)) == ["www@eu"]
    assert serving.undecided == set()


def test_a_primary_that_no_edge_can_check_does_not_keep_them_for_ever():
    serving = after_all_were_up()
    observe(serving, status(eu=UNKNOWN))
    observe(serving, status(eu=UNKNOWN), now=RETURN_TOGETHER_S)
    assert (serving.by_service, serving.undecided) == ({"www": ("us",)}, set())


def test_one_of_several_active_regions_may_start_late():
    service = replace(WWW, chain=(Nearest(),))
    serving = ServingRegions()
    serving.begin(service)
    assert observe(serving, status(ap=DOWN), service=service) == []


def test_an_edge_that_restarts_while_no_region_is_up_keeps_what_it_has_saved():
    serving = ServingRegions()
    serving.restore({"www": ("us",)}, now=0)
    serving.begin(WWW)
    serving.forget([WWW], status(eu=DOWN, us=DOWN, ap=DOWN))
    assert serving.by_service == {"www": ("us",)}


def test_an_edge_that_joins_later_holds_no_region_whose_clients_have_left_already():
    serving = ServingRegions()
    serving.begin(WWW)
    serving.forget([WWW], status(eu=DOWN))
    assert observe(serving, status(eu=DOWN), now=1) == []
    assert (serving.by_service, serving.last_resort) == ({"www": ("us",)}, {})


def test_an_isolated_edge_keeps_the_clients_where_they_were():
    serving = after_all_were_up()
    assert observe(serving, status(eu=DOWN), is_isolated=True) == []
    assert serving.last_resort == {"www": ("eu",)}


def test_after_a_failure_of_all_the_one_that_served_last_has_some_time_to_return():
    serving = after_all_were_up()
    observe(serving, status(eu=DOWN))
    observe(serving, status(eu=DOWN, us=DOWN, ap=DOWN), now=100)
    assert observe(serving, status(eu=DOWN, us=DOWN), now=99 + RETURN_TOGETHER_S) == []
    assert serving.last_resort == {"www": ("us",)}
    seen = replace(status(eu=DOWN, us=DOWN), held={"www": ("eu",)})
    assert observe(serving, seen, now=100 + RETURN_TOGETHER_S) == ["www@us"]
    assert serving.last_resort == {}


def test_the_same_holds_after_a_restart_of_the_edge():
    serving = ServingRegions()
    serving.restore(after_all_were_up().by_service, now=0)
    assert observe(serving, status(eu=DOWN), now=1) == []
    assert observe(serving, status(eu=DOWN), now=RETURN_TOGETHER_S) == ["www@eu"]


def test_a_region_that_drains_by_itself_waits_unless_an_override_explains_it_soon():
    serving = after_all_were_up()
    assert observe(serving, status(eu=DRAINING), now=1) == []
    assert observe(serving, status(eu=DRAINING), now=1 + SELF_DRAIN_S) == ["www@eu"]


# The effects


def test_only_regions_with_a_manual_failback_wait_in_the_order_of_their_drains():
    assert held_regions({"www": WWW}, drains("us", "www@eu")) == {"www": ("us", "eu")}
    assert held_regions({"www": ONLY_EU}, drains("us", "eu", action="drain")) == {"www": ("eu",)}


@pytest.mark.parametrize(
    ("commands", "held"),
    [
        ("eu=weight:0", ("eu",)),
        ("us=weight:0", None),
        ("eu=drain us=weight:0", ("eu", "us")),
        ("www@eu=hold www@us=weight:0", ("eu", "us")),
        ("eu=weight:0 us=weight:0", ("eu", "us")),
        ("eu=drain ap=weight:0", ("eu",)),
        ("us=weight:0 eu=drain", ("eu",)),
        ("us=weight:0 eu=drain ap=weight:0", ("eu", "ap")),
        ("eu=drain us=weight:0 eu=auto", None),
        ("*=weight:0", ("eu",)),
    ],
)
def test_the_weight_0_holds_a_region_that_had_the_clients(commands, held):
    overrides = Overrides("edge-1")
    for command in commands.split():
        set_override(overrides, *command.split("="))
    assert held_regions({"www": WWW}, overrides.active(1)).get("www") == held


def test_no_old_session_returns_to_a_standby_that_is_passed_over_for_its_weight():
    weightless = RegionStatus(State.UP, traffic_weight=TrafficWeight(Factor(0.0)))
    seen = replace(status(us=weightless), held={"www": ("eu",)})
    assert standbys_of(WWW, seen) == {"us"}
    assert standbys_of(WWW, replace(status(us=weightless, ap=DOWN), held=seen.held)) == set()


# Whether the whole cluster waits

LOST_MS = 100_000
CALM_EDGE = Witness(is_edge=True, changed_ms=LOST_MS - SAME_LOSS_MS - 1)
CALM_REGION = CALM_EDGE._replace(is_edge=False)


@pytest.mark.parametrize(
    ("witnesses", "is_over", "confirmed"),
    [
        ([], True, None),
        ([CALM_EDGE], False, None),
        ([CALM_EDGE, CALM_REGION], True, False),
        ([CALM_REGION], True, True),
        ([CALM_EDGE, CALM_REGION._replace(changed_ms=LOST_MS - 1000)], False, True),
        ([CALM_EDGE._replace(changed_ms=None)], False, True),
    ],
)
def test_a_loss_counts_unless_the_edge_was_cut_off_alone(witnesses, is_over, confirmed):
    assert is_confirmed(LOST_MS, witnesses, is_over=is_over) is confirmed


# The failover delay

DELAYED = replace(ONLY_EU, failover_delay_s=10.0)


def test_the_hold_of_a_region_does_not_cut_the_delay_of_a_service_short():
    services = [DELAYED, replace(ONLY_EU, name="api")]
    serving = ServingRegions()
    serving.observe(services, status(), {}, 0.0, is_isolated=False)
    since = {"www@eu": 0.0, "api@eu": 0.0}
    assert serving.observe(services, status(eu=DOWN), since, 1.0, is_isolated=False) == ["api@eu"]
    assert serving.failovers_in_s == {"www@eu": 9}
    assert serving.observe(services, status(eu=DOWN), since, 10.0, is_isolated=False) == ["eu"]


def test_the_delay_does_not_bring_clients_back_when_a_drain_expires():
    serving = after_all_were_up(DELAYED)
    drained = replace(status(eu=replace(DRAINING, forced=State.DRAINING)), held={"www": ("eu",)})
    serving.observe([DELAYED], drained, {}, 1.0, is_isolated=False, expiring={"www@eu"})
    assert observe(serving, status(eu=DOWN), 2.0, DELAYED) == ["eu"]
