"""When an edge holds a region, and which one has the clients until then."""

from dataclasses import replace

import pytest

from gslb.control.failback.record import (
    RETURN_TOGETHER_S,
    SELF_DRAIN_S,
    RegionRecord,
    ServiceRecord,
    Stage,
)
from gslb.steering.policies.failover import Failover
from gslb.steering.policies.fence import Fence
from gslb.steering.policies.nearest import Nearest
from gslb.steering.policies.tiers import Tiers
from tests.support.control.failback import ONLY_EU, WWW, Edge

NEAREST = replace(WWW, chain=(Nearest(),))
DELAYED = replace(WWW, failover_delay_s=25.0)
ALONE = {"votes": 2, "voters": 4}
DISPUTED = ALONE | {"objectors": frozenset({"edge-2"})}
LEASE = {"lease_id": "0" * 16}


def running(service=WWW):
    edge = Edge(service)
    assert edge.look() == []
    return edge


def watch(edge, for_s, **arguments):
    """Look once a second, and return all new holds."""
    return [region for _ in range(int(for_s)) for region in edge.look(1, **arguments)]


# Failures


@pytest.mark.parametrize(
    ("service", "states", "held"),
    [
        (WWW, {"eu": "down"}, ["eu"]),
        (ONLY_EU, {"eu": "down"}, ["eu"]),
        (NEAREST, {"us": "down"}, ["us"]),
        (replace(ONLY_EU, chain=(Nearest(),)), {"us": "down"}, []),
        (WWW, {"us": "down"}, []),
        (replace(WWW, chain=(Fence(countries={"DE": ("eu",)}), Failover())), {"us": "down"}, []),
        (
            replace(WWW, chain=(Fence(countries={"US": ("us",)}), Failover())),
            {"us": "down"},
            ["us"],
        ),
        (replace(WWW, chains_by_location={"country JP": (Failover(),)}), {"us": "down"}, []),
        (replace(WWW, chain=(Tiers((("eu", "us"),)), Nearest())), {"ap": "down"}, []),
        (WWW, {"eu": "down", "us": "down", "ap": "draining"}, []),
    ],
)
def test_a_region_is_held_if_its_clients_go_elsewhere_because_it_has_failed(service, states, held):
    edge = running(service)
    assert edge.look(**states) == held
    assert edge.look(1, **states) == []


@pytest.mark.parametrize(
    ("service", "states", "held"),
    [
        (WWW, {"us": "down"}, ["eu", "us"]),
        (WWW, {"ap": "down"}, ["eu"]),
        (WWW, {"us": "unknown", "ap": "down"}, ["eu"]),
        (ONLY_EU, {"us": "down"}, ["eu"]),
        (replace(WWW, chain=(Tiers((("eu",), ("us", "ap"))), Nearest())), {"us": "down"}, ["eu"]),
    ],
)
def test_a_standby_that_misses_its_turn_is_held(service, states, held):
    """Otherwise it would take the clients from the next standby when it recovers."""
    assert running(service).look(eu="down", **states) == held


def test_a_drain_holds_the_dead_standby_that_it_passes_over_without_a_delay():
    edge = running(DELAYED)
    edge.command("eu", "drain")
    assert (edge.look(us="down"), edge.answer()) == (["us"], ["ap"])


def test_a_standby_that_misses_its_turn_after_all_were_down_is_held():
    edge = running()
    edge.command("eu", "drain")
    assert watch(edge, 30, us="down", ap="down") == []
    assert watch(edge, 30, us="down") == ["us"]


def test_the_view_from_a_partition_does_not_hold_the_standby_that_has_the_clients():
    """The other side's hold arrives with the link, and only then do the probes pass again."""
    edge = running(DELAYED)
    edge.command("www@eu", "hold")
    assert watch(edge, 30, us="down", evidence={"us": DISPUTED}) == []
    assert edge.answer() == ["us"]


def test_an_unproven_loss_moves_nobody_but_its_delay_runs():
    edge = running(DELAYED)
    assert watch(edge, 20, eu="down", evidence={"eu": ALONE}) == []
    assert (edge.stage("eu"), edge.record.of("eu").doubt) == (Stage.FAILING, None)
    assert watch(edge, 600, eu="down", evidence={"eu": ALONE}) == []
    assert (edge.stage("eu"), edge.answer()) == (Stage.UNPROVEN, ["eu"])
    assert "only 2 of 4" in edge.record.of("eu").doubt.text
    assert edge.look(1, eu="down") == ["eu"]


@pytest.mark.parametrize("link_down_s", [20, 60])
def test_a_broken_link_does_not_use_up_the_delay_of_a_later_failure(link_down_s):
    edge = running(DELAYED)
    watch(edge, link_down_s, eu="down", evidence={"eu": DISPUTED})
    assert watch(edge, 24, eu="down") == []
    assert edge.look(1, eu="down") == ["eu"]


@pytest.mark.parametrize(("evidence", "link_down_s"), [(DISPUTED, 20), (ALONE, 60)])
def test_a_link_that_was_broken_does_not_shorten_the_next_delay(evidence, link_down_s):
    edge = running(DELAYED)
    watch(edge, link_down_s, eu="down", evidence={"eu": evidence})
    watch(edge, 10)
    assert watch(edge, 24, eu="down") == []


def test_doubt_does_not_bring_back_clients_that_have_moved():
    edge = running()
    edge.look(eu="down")
    watch(edge, 60, eu="down", evidence={"eu": DISPUTED})
    assert edge.answer() == ["us"]


def test_a_region_that_drains_by_itself_is_held_unless_an_override_explains_it_soon():
    edge = running()
    assert (watch(edge, SELF_DRAIN_S, eu="draining"), edge.answer()) == ([], ["eu"])
    assert edge.look(1, eu="draining") == ["eu"]


def test_an_isolated_edge_keeps_the_clients_where_they_were():
    edge = running()
    assert edge.look(eu="down", sighting={"is_isolated": True}) == []
    assert edge.stage("eu") is Stage.STRANDED


def test_after_a_failure_of_all_the_one_that_served_last_has_some_time_to_return():
    edge = running()
    edge.look(eu="down")
    edge.look(100, eu="down", us="down", ap="down")
    assert edge.look(RETURN_TOGETHER_S - 1, eu="down", us="down") == []
    assert edge.answer() == ["us"]
    assert edge.look(1, eu="down", us="down") == ["us"]


# Starts


def test_a_primary_that_was_never_up_is_held_when_its_clients_go_elsewhere():
    edge = Edge()
    edge.look(eu="unknown", us="unknown", ap="unknown")
    assert edge.look(eu="down") == ["eu"]


def test_a_primary_whose_health_is_unknown_keeps_its_clients():
    edge = running()
    assert (watch(edge, 60, eu="unknown"), edge.answer()) == ([], ["eu"])
    assert edge.look(eu="down") == ["eu"]


def test_a_primary_that_was_never_reached_keeps_its_clients_unless_it_was_seen_to_fail():
    silence = {"eu": "down", "sighting": {"never_reached": {"eu"}}}
    new, old = Edge(DELAYED), running(DELAYED)
    assert (watch(new, 60, **silence), new.answer()) == ([], ["eu"])
    old.look(eu="down")
    old.restart()
    assert watch(old, 60, **silence) == ["eu"]


def test_one_of_several_active_regions_may_start_late():
    assert watch(Edge(NEAREST), 60, ap="down") == []


def test_an_edge_that_starts_during_the_delay_of_an_active_region_waits_too():
    edge = Edge(replace(NEAREST, failover_delay_s=25.0))
    edge.look(ap="down", sighting={"kept_elsewhere": {"ap"}})
    assert "ap" in edge.answer()


def test_after_a_restart_the_primary_has_some_time_to_come_up():
    edge = running()
    edge.restart()
    assert edge.look(1, eu="down") == []
    assert edge.look(RETURN_TOGETHER_S, eu="down") == ["eu"]


def test_an_edge_that_was_away_during_a_failback_does_not_send_clients_to_the_standby():
    edge = running(DELAYED)
    assert watch(edge, 30, eu="down") == ["eu"]
    edge.command("www@eu", "auto")
    edge.restart()
    edge.look(3600, eu="down")  # it has failed again
    assert edge.answer() == ["eu"]


def test_an_edge_that_was_away_does_not_hold_again_what_an_operator_has_released():
    edge = running(DELAYED)
    edge.command("www@eu", "auto")
    edge.restart()
    assert (watch(edge, 60, eu="down", sighting={"hears_edge": True}), edge.answer()) == (
        [],
        ["us"],
    )


# Operators


def test_an_undrain_of_a_lost_region_returns_the_clients_when_it_has_recovered():
    edge = running()
    watch(edge, 2, eu="down")
    edge.command("www@eu", "auto")
    assert (watch(edge, 60, eu="down"), edge.answer()) == ([], ["us"])
    edge.look(1)
    assert edge.answer() == ["eu"]


def test_an_undrain_counts_at_an_edge_whose_link_to_the_primary_is_broken():
    edge = running()
    watch(edge, 2, eu="down")
    edge.command("www@eu", "auto")
    assert watch(edge, 60, eu="down", evidence={"eu": DISPUTED}) == []
    assert edge.answer() == ["eu"]


def test_an_undrain_ends_an_outage_of_the_standby_at_once():
    edge = running()
    watch(edge, 2, eu="down")
    edge.look(1, us="down", ap="down")
    edge.command("www@eu", "auto")
    assert (edge.look(1, us="down", ap="down"), edge.answer()) == ([], ["eu"])


@pytest.mark.parametrize("is_away", [False, True], ids=["running", "away"])
@pytest.mark.parametrize(
    "command", [("eu", "drain"), ("www@eu", "drain"), ("e*", "down"), ("eu", "weight:0")]
)
def test_an_override_that_has_moved_the_clients_leaves_a_hold(command, is_away):
    edge = running()
    edge.command(*command, for_s=60)
    assert watch(edge, 50) == []
    if is_away:
        edge.restart()
    assert edge.look(600 if is_away else 8) == ["eu"]
    assert (watch(edge, 60), edge.answer()) == ([], ["us"])


@pytest.mark.parametrize(
    ("command", "states", "fields"),
    [
        (("us", "drain"), {}, {}),
        (("us", "weight:0"), {}, {}),
        (("eu", "weight:50"), {}, {}),
        (("eu", "drain"), {"us": "down", "ap": "down"}, {}),
        (("eu", "drain"), {}, LEASE),
    ],
    ids=["idle", "idle_weight", "half", "nowhere_to_go", "drill"],
)
def test_other_overrides_leave_no_hold(command, states, fields):
    edge = running()
    edge.command(*command, for_s=20, **fields)
    assert (watch(edge, 30, **states), edge.answer()) == ([], ["eu"])


def test_an_override_leaves_a_hold_although_the_standby_has_failed_since():
    edge = running()
    edge.command("eu", "drain", for_s=20)
    edge.look(1)
    assert watch(edge, 30, us="down", ap="down") == ["eu"]


@pytest.mark.parametrize("action", ["drain", "weight:0"])
def test_the_override_of_a_standby_leaves_a_hold_if_the_next_one_has_taken_its_turn(action):
    edge = running()
    edge.command("us", action, for_s=20)
    assert (watch(edge, 30, eu="down"), edge.answer()) == (["eu", "us"], ["ap"])


def test_no_hold_begins_while_another_override_goes_on():
    edge = running()
    edge.command("eu", "weight:0")
    edge.command("eu", "drain", for_s=20)
    assert watch(edge, 30) == []
    edge.command("eu", "weight:auto")
    assert (edge.look(1), edge.answer()) == ([], ["eu"])


def test_the_hold_after_an_expiry_loses_against_an_undrain_that_the_edge_has_missed():
    cut_off, other = running(), running()
    other.hear([cut_off.command("www@eu", "drain", for_s=60)])
    other.look(10)
    other.command("www@eu", "auto")
    assert watch(cut_off, 70) == ["eu"]
    other.hear(cut_off.overrides.entries.values())
    cut_off.hear(other.overrides.entries.values())
    assert cut_off.held == other.held == ()


def test_an_undrain_that_arrives_after_a_newer_override_is_no_expiry():
    cut_off, other = running(), running()
    other.hear([cut_off.command("eu", "drain", for_s=600)])
    other.look(10)
    undrain = other.command("eu", "auto")
    watch(cut_off, 20)
    cut_off.command("ap", "drain")
    cut_off.look(1)
    cut_off.hear([undrain])
    assert (cut_off.look(1), cut_off.answer()) == ([], ["eu"])


def test_a_region_that_is_lost_when_its_drill_ends_is_held_once_that_is_proven():
    edge = running(DELAYED)
    edge.command("eu", "drain", for_s=5, **LEASE)
    assert (watch(edge, 30, eu="down", evidence={"eu": ALONE}), edge.answer()) == ([], ["us"])
    assert edge.look(1, eu="down") == ["eu"]


def test_a_region_that_lost_its_clients_before_its_failback_became_manual_gets_no_delay():
    edge = Edge(DELAYED, record=ServiceRecord({"eu": RegionRecord(Stage.VACATED)}))
    assert edge.look(eu="down") == ["eu"]
