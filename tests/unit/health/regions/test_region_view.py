"""An observer's view of the regions: isolation, stale reports, peers, restarted nodes."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.control.health.problems.observers import Disagreements
from gslb.health.regions.evidence import Evidence
from gslb.health.regions.quorum import SelfReportState
from gslb.health.regions.region_reports import POOLS, PoolReport
from gslb.health.regions.region_view import (
    FRESH_S,
    LAST_REPORT_S,
    RISE_AFTER_ISOLATION,
    ProbeOptions,
    RegionHealth,
    parse_self_report,
)
from gslb.health.regions.uptimes import GOOD_S
from gslb.model import SpilloverCause, State
from tests.support.health.votes import hear_votes

NAMES = ("eu", "us", "ap")


def picture(rise=2, fall=3):
    health = RegionHealth("edge-1", ProbeOptions())
    health.configure(NAMES, ProbeOptions(rise=rise, fall=fall))
    return health


def probe(regions, now, **ok):
    for name, good in ok.items():
        regions.record_probe(name, good, "200" if good else "refused", None, now)


def states(regions, now):
    return {name: status.state.value for name, status in regions.evaluate(now).items()}


def healthy(now=0.0):
    regions = picture()
    for tick in range(3):
        probe(regions, now + tick, eu=True, us=True, ap=True)
    assert set(states(regions, now + 2).values()) == {"up"}
    return regions


def test_nothing_is_known_at_first():
    assert set(states(picture(), 0).values()) == {"unknown"}


def test_one_region_that_fails_goes_down_and_comes_back():
    regions = healthy()
    for tick in range(3, 6):
        probe(regions, tick, eu=False, us=True, ap=True)
    assert states(regions, 6) == {"eu": "down", "us": "up", "ap": "up"}
    assert not regions.isolated
    for tick in range(6, 8):
        probe(regions, tick, eu=True, us=True, ap=True)
    assert states(regions, 8)["eu"] == "up"


@given(st.lists(st.sampled_from(NAMES), min_size=1, max_size=30))
def test_a_node_that_sees_nothing_keeps_the_last_good_state_in_whatever_order_probes_fail(order):
    """Never 2: blindness is evidence about the node. The failures of a cut-off node come one region after another."""
    regions = healthy()
    failed = set()
    for tick, name in enumerate((*NAMES, *order, *NAMES * 4), 30):
        probe(regions, tick * 0.1, **{name: False})
        failed.add(name)
        now_states = states(regions, tick * 0.1)
        if len(failed) == len(NAMES):
            assert regions.isolated
            assert set(now_states.values()) == {"up"}


def test_a_wrong_response_shows_that_this_node_is_not_blind():
    regions = healthy()
    for tick in range(3, 50):
        probe(regions, tick, us=False, ap=False)
        regions.record_probe("eu", False, "status 301", b"", tick)
        now_states = states(regions, tick)
        assert not regions.isolated
    assert set(now_states.values()) == {"down"}  # after the grace period of a mass failure


def test_a_report_that_only_repeats_a_drain_changes_neither_health_nor_the_last_good_state():
    """So `gslb undrain` also works at an edge that is isolated by then."""
    regions = healthy()
    regions.record_probe("eu", True, "status 503", b'{"state": "draining"}', 2.5)
    assert regions.evaluate(2.5)["eu"].state is State.DRAINING
    assert regions.evaluate(2.5, {"eu"})["eu"].state is State.UP
    for tick in range(3, 12):
        probe(regions, tick, eu=False, us=False, ap=False)
    assert set(states(regions, 13).values()) == {"up"}
    assert regions.isolated


def test_last_good_remembers_who_was_down_before_blindness():
    regions = healthy()
    for tick in range(3, 7):
        probe(regions, tick, eu=False, us=True, ap=True)
        states(regions, tick)
    for tick in range(7, 12):
        probe(regions, tick, eu=False, us=False, ap=False)
    assert states(regions, 12) == {"eu": "down", "us": "up", "ap": "up"}


def test_peer_that_sees_a_region_up_prevents_isolation():
    """All my probes fail, a fresh peer sees us and ap up: I am not blind alone, and eu is down by quorum."""
    regions = healthy()
    for tick in range(3, 10):
        probe(regions, tick, eu=False, us=False, ap=False)
        hear_votes(regions, "edge-2", {"regions": {"eu": "down", "us": "up", "ap": "up"}}, tick)
        states(regions, tick)
    assert states(regions, 9) == {"eu": "down", "us": "up", "ap": "up"}
    assert not regions.isolated


def test_a_single_witness_takes_nothing_down_while_a_peer_sees_it_up():
    regions = healthy()
    for tick in range(3, 8):
        probe(regions, tick, eu=False, us=True, ap=True)
        hear_votes(regions, "edge-2", {"regions": {"eu": "up", "us": "up", "ap": "up"}}, tick)
    assert states(regions, 7)["eu"] == "up"
    assert states(regions, 7 + FRESH_S + 1)["eu"] == "down"  # the peer fell silent


def test_one_node_of_a_region_that_can_serve_is_enough():
    regions = healthy()
    hear_votes(regions, "eu/a", {"region": "eu", "state": "no_servers"}, 3.0)
    hear_votes(regions, "eu/b", {"region": "eu", "state": "up"}, 3.0)
    assert regions.self_report("eu", 3.0) is SelfReportState.UP
    assert states(regions, 3.0)["eu"] == "up"


def test_self_report_in_probe_body_sets_the_region_state():
    regions = healthy()
    regions.record_probe("us", True, "200", json.dumps({"state": "draining"}).encode(), 3.0)
    assert states(regions, 3.0)["us"] == "draining"


@pytest.mark.parametrize(
    "body",
    [b"", b"{", b"[]", b"7", b'{"state": "fine"}', b'{"state": 7}', b"\xff", b"null", b"[" * 4000],
)
def test_malformed_self_report_body_is_ignored(body):
    assert parse_self_report(body) is None


any_value = (
    st.none()
    | st.integers()
    | st.text(max_size=5)
    | st.lists(st.integers(), max_size=2)
    | st.just({"a": []})
)


@pytest.mark.slow
@given(
    st.dictionaries(
        st.sampled_from(["region", "state", "regions", "eu"]), any_value | st.just("eu")
    )
)
def test_broken_reports_change_nothing(payload):
    regions = healthy()
    hear_votes(regions, "x", payload, 3.0)
    hear_votes(regions, "x", {"regions": payload}, 3.0)
    hear_votes(regions, "x", payload, 3.0)
    assert set(states(regions, 3.0).values()) == {"up"}


def test_a_new_configuration_keeps_what_is_known_of_those_that_stay():
    regions = healthy()
    regions.configure(("us", "sa"), ProbeOptions(rise=2, fall=3))
    assert states(regions, 3) == {"us": "up", "sa": "unknown"}


def test_new_options_apply_to_a_region_that_is_already_probed():
    regions = healthy()
    own = {"eu": ProbeOptions(rise=2, fall=1), "us": ProbeOptions(rise=2, fall=3, interval_s=0.1)}
    regions.configure(NAMES, ProbeOptions(rise=2, fall=3), own=own)
    probe(regions, 3, eu=False, us=False, ap=False)
    assert regions.own_view() == {"eu": "down", "us": "up", "ap": "up"}
    assert regions.evaluate(3)["us"].changes_in_s == 2 * 0.1


def test_a_region_that_is_removed_and_added_again_has_no_last_good_state():
    regions = healthy()
    for names in (NAMES[1:], NAMES):
        regions.configure(names, regions.options)
    probe(regions, 3, eu=False, gone=False)
    assert states(regions, 3)["eu"] == "unknown"


def test_a_probe_that_a_later_one_has_overtaken_does_not_replace_its_self_report():
    regions = healthy()
    regions.record_probe("eu", True, "200", b'{"state": "draining"}', 3.1, took_s=0.1)
    regions.record_probe("eu", True, "200", b'{"state": "up"}', 3.2, took_s=0.7)
    assert states(regions, 3.2)["eu"] == "draining"


def test_the_body_of_a_failed_probe_is_no_self_report():
    regions = healthy()
    regions.record_probe("eu", False, "status 404", b'{"state": "no_servers"}', 3)
    assert states(regions, 3)["eu"] == "up"


def test_a_self_report_in_a_probe_ends_when_the_probes_see_the_region_down():
    regions = healthy()
    regions.record_probe("eu", True, "200", b'{"state": "up"}', 3)
    for now in (3.3, 3.6, 3.9):
        probe(regions, now, eu=False, us=True, ap=True)
    assert states(regions, 3.9)["eu"] == "down"


def test_a_node_that_cannot_probe_a_region_has_no_vote_on_it():
    regions = healthy()
    regions.observations["eu"].abstains = True
    for tick in range(3, 6):
        probe(regions, tick, eu=False, us=True, ap=True)
    assert "eu" not in regions.own_view()
    assert (states(regions, 5)["eu"], regions.stale) == ("unknown", False)


@pytest.mark.parametrize(
    ("is_up", "drained", "good"),
    [(True, (), NAMES), (False, (), ("us", "ap")), (True, {"eu"}, ("us", "ap"))],
)
def test_a_region_becomes_a_last_resort_by_being_up_for_a_minute(is_up, drained, good):
    regions = picture(fall=1)
    for now in (0, GOOD_S):
        probe(regions, now, eu=is_up, us=True, ap=True)
        regions.evaluate(now, drained)
    assert regions.uptimes.good_before_fall(NAMES) == good


def test_a_drain_takes_a_region_off_the_last_resorts():
    regions = healthy()
    regions.evaluate(2 + GOOD_S)
    regions.evaluate(3 + GOOD_S, {"eu"})
    assert regions.uptimes.good_before_fall(NAMES) == ("us", "ap")


def test_the_last_good_states_of_an_isolated_node_add_to_no_uptime():
    regions = healthy()
    for now in (3, 4, 5, 5 + GOOD_S):
        probe(regions, now, eu=False, us=False, ap=False)
        regions.evaluate(now)
    assert regions.uptimes.good_before_fall(NAMES) == ()


def test_evidence_names_its_age_and_source():
    regions = healthy()
    hear_votes(regions, "edge-2", {"regions": {"eu": "up"}}, 2.0)
    evidence = regions.evidence(4.0)["eu"]
    assert evidence["probe"] == Evidence("up: 200", 2.0, State.UP, "edge-1")
    assert evidence["view of edge-2"].message == "up"
    assert regions.own_view() == dict.fromkeys(NAMES, State.UP)


def test_what_was_known_before_counts_until_there_is_evidence_and_is_called_stale():
    regions = picture()
    regions.restore({"eu": State.DOWN, "us": State.UP, "gone": State.UP})
    assert states(regions, 0.0) == {"eu": "down", "us": "up", "ap": "unknown"}
    assert regions.stale
    probe(regions, 1.0, eu=True, us=True)
    assert states(regions, 1.0) == {"eu": "up", "us": "up", "ap": "unknown"}
    assert not regions.stale


def test_a_first_failure_after_a_start_does_not_bring_a_dead_region_back():
    regions = picture()
    regions.restore({"eu": State.DOWN, "us": State.UP, "ap": State.UP})
    probe(regions, 0.5, eu=False, us=True, ap=True)
    assert states(regions, 0.5) == {"eu": "down", "us": "up", "ap": "up"}


# Regions as observers


def region_says(regions, node, region, now, view=None, state="up"):
    payload = {"region": region, "state": state, "regions": view or {}}
    hear_votes(regions, node, payload, now)


@pytest.mark.parametrize(
    ("failures", "end"), [({"eu": "refused"}, "; last probe from edge-2: refused"), ({}, "")]
)
def test_an_outvoted_observer_shows_the_failure_that_the_others_see(failures, end):
    regions = healthy()
    report = {"regions": {"eu": "down", "us": "up"}, "region_failures": failures}
    for node in ("edge-2", "edge-3"):
        hear_votes(regions, node, report, 3)
    regions.evaluate(3)
    probe(regions, 5, eu=True, us=True, ap=True)  # which rules out a mass failure
    assert regions.evaluate(5)["eu"].reason == f"2 of 3 observers see it down{end}"


def test_a_regions_node_is_an_observer_of_the_others_and_not_of_its_own():
    regions = healthy()
    for tick in range(3, 6):
        probe(regions, tick, eu=False, us=True, ap=True)
    region_says(regions, "us/a", "us", 6, {"eu": "down", "ap": "up", "us": "up"})
    region_says(regions, "ap/a", "ap", 6, {"eu": "down", "us": "up"})
    statuses = regions.evaluate(6)
    assert (statuses["eu"].state, statuses["eu"].reason) == (
        State.DOWN,
        "3 of 3 observers see it down; last probe from edge-1: refused",
    )
    assert statuses["us"].reason == "3 of 3 observers see it up", (
        "edge-1, ap and its own word: its node has no view of itself"
    )


def test_several_nodes_of_a_region_have_one_vote_and_the_best_view_counts():
    regions = healthy()
    for letter in "abc":
        region_says(regions, f"us/{letter}", "us", 3, {"eu": "down", "ap": "up"})
    assert states(regions, 3)["eu"] == "up", "one vantage of two"
    region_says(regions, "us/a", "us", 4, {"eu": "up", "ap": "up"})
    region_says(regions, "us/b", "us", 4, {"eu": "down", "ap": "up"})
    assert regions.evaluate(4)["eu"].reason == "2 of 2 observers see it up"


def test_an_observer_that_sees_nothing_up_has_no_vote_while_another_sees_something_up():
    """Never 2 and 5: two edges behind a broken link are a majority of three, and must not take the regions down."""
    regions = healthy()
    for edge in ("edge-2", "edge-3"):
        hear_votes(regions, edge, {"regions": {"eu": "down", "us": "down", "ap": "down"}}, 2.5)
    assert states(regions, 3) == {"eu": "up", "us": "up", "ap": "up"}
    assert regions.suspects == ("edge-2", "edge-3")
    assert "ignored" in regions.evidence(3)["eu"]["view of edge-2"].message


@pytest.mark.parametrize(
    ("blind", "own", "is_suspect"),
    [
        (["eu", "us"], {"eu": False, "us": True}, True),
        (["eu", "us"], {"eu": False, "us": True, "ap": False}, False),
        (["eu"], {"eu": False, "us": True}, False),
    ],
)
def test_a_suspect_sees_two_regions_down_while_another_observer_sees_half_of_its_own_up(
    blind, own, is_suspect
):
    regions = picture(fall=1)
    probe(regions, 0, **own)
    hear_votes(regions, "edge-2", {"regions": dict.fromkeys(blind, "down")}, 0)
    regions.evaluate(0)
    assert regions.suspects == (("edge-2",) if is_suspect else ())


def test_suspects_take_no_region_down_after_the_grace_period_either():
    regions = healthy()
    for now in (3, 3 + regions.options.grace_period_s):
        probe(regions, now, eu=True, us=True, ap=True)
        for edge in ("edge-2", "edge-3"):
            hear_votes(regions, edge, {"regions": dict.fromkeys(NAMES, "down")}, now)
        assert set(states(regions, now).values()) == {"up"}


@pytest.mark.parametrize("extra", [{"eu": "unknown"}, {"new": "up"}])
def test_a_vote_that_says_nothing_here_does_not_clear_a_suspect(extra):
    regions = healthy()
    hear_votes(regions, "edge-2", {"regions": extra | {"us": "down", "ap": "down"}}, 2)
    regions.evaluate(2)
    assert regions.suspects == ("edge-2",)


@pytest.mark.parametrize(
    ("node", "votes", "is_suspect"),
    [("edge-2", "xy", True), ("w/a", "xy", False), ("w/a", "xz", True)],
)
def test_in_a_large_cluster_a_region_is_suspect_only_if_one_of_its_targets_is_up(
    node, votes, is_suspect
):
    regions = picture()
    regions.configure((*NAMES, *"wxyz"), regions.options)
    probe(regions, 0, eu=True, z=True)
    hear_votes(regions, node, {"regions": dict.fromkeys(votes, "down")}, 0)
    regions.evaluate(0)
    assert bool(regions.suspects) is is_suspect


@pytest.mark.parametrize(
    ("reported", "accuses"),
    [
        ({"eu": "up", "us": "up", "ap": "up"}, True),
        ({"us": "up", "ap": "up"}, False),
        ({"ap": "up"}, False),  # it has forgotten the others, or has just begun
        ({"ap": "up", "us": "unknown", "eu": "unknown"}, False),
        ({"us": "up", "ap": "up", "eu": "down"}, False),
    ],
)
def test_observer_with_partial_view_does_not_make_the_majority_suspect(reported, accuses):
    regions = healthy()
    for tick in range(3, 8):
        probe(regions, tick, eu=False, us=False, ap=False)
    for edge in ("edge-2", "edge-3"):
        hear_votes(regions, edge, {"regions": dict.fromkeys(NAMES, "down")}, 8)
    hear_votes(regions, "edge-4", {"regions": reported}, 8)
    regions.evaluate(8)
    assert regions.suspects == (("edge-1", "edge-2", "edge-3") if accuses else ())
    region_says(regions, "eu/a", "eu", 8, {"us": "up", "ap": "up"})
    regions.evaluate(8)
    assert regions.suspects == ("edge-1", "edge-2", "edge-3"), (
        "a region's node does not watch its own"
    )


def test_an_observer_that_is_itself_the_suspect_believes_the_others():
    regions = healthy()
    for tick in range(3, 8):
        probe(regions, tick, eu=False, us=False, ap=False)
    hear_votes(regions, "edge-2", {"regions": {"eu": "down", "us": "up", "ap": "up"}}, 8)
    assert set(states(regions, 8).values()) == {"up"}, (
        "the others may have failed, too, and edge-2 not know it yet"
    )
    assert states(regions, 10.5) == {"eu": "down", "us": "up", "ap": "up"}
    assert regions.suspects == ("edge-1",)
    assert not regions.isolated


def test_if_nobody_sees_anything_up_everybodys_view_counts():
    regions = healthy()
    for tick in range(3, 8):
        probe(regions, tick, eu=False, us=False, ap=False)
    assert set(states(regions, 8).values()) == {"up"}, "alone: isolated"
    hear_votes(regions, "edge-2", {"regions": dict.fromkeys(NAMES, "down")}, 8)
    assert set(states(regions, 8).values()) == {"up"}, "two observers, but all at once: kept up"
    later = 8 + regions.options.grace_period_s
    hear_votes(regions, "edge-2", {"regions": dict.fromkeys(NAMES, "down")}, later)
    assert set(states(regions, later).values()) == {"down"}
    assert regions.suspects == ()


def test_a_regions_own_node_counts_its_siblings_views_with_its_own():
    regions = RegionHealth("eu/a", ProbeOptions(), "eu")
    regions.configure(("us", "ap"), ProbeOptions(rise=2, fall=3))
    for tick in range(3):
        probe(regions, tick, us=False, ap=True)
    assert states(regions, 2.2)["us"] == "down"
    region_says(regions, "eu/b", "eu", 2.2, {"us": "up", "ap": "up"})
    assert states(regions, 2.3)["us"] == "up", "from there it can be reached"
    assert "eu" not in states(regions, 2.3)


def test_the_reports_of_a_region_whose_nodes_get_new_names_still_count():
    """As in Kubernetes, where each new pod has another one."""
    regions = healthy()
    for number in range(300):
        region_says(regions, f"eu/{number}", "eu", 3 + number, {}, "up")
    now = 3 + number
    region_says(regions, "eu/new", "eu", now + 10, {}, "draining")
    assert states(regions, now + 10)["eu"] == "draining"


def test_a_region_whose_few_targets_all_fail_keeps_its_vote():
    regions = RegionHealth("home/a", ProbeOptions(), "home")
    regions.configure((*NAMES, *"wxyz"), ProbeOptions(), unprobed={*"wxyz"})
    votes = dict.fromkeys(NAMES, "down") | dict.fromkeys("wxyz", "up")
    for tick in range(10):
        probe(regions, tick, eu=False, us=False, ap=False)
        hear_votes(regions, "edge-1", {"regions": votes}, tick)
        found = states(regions, tick)
    assert found == votes
    assert (regions.suspects, regions.isolated) == ((), False)


def test_a_regions_node_that_loses_its_network_is_isolated_before_any_region_is_down():
    regions = RegionHealth("home/a", ProbeOptions(), "home")
    regions.configure(NAMES, ProbeOptions(), unprobed={"eu"})
    for now, ok in enumerate((True, False)):
        probe(regions, now, us=ok, ap=ok)
        regions.evaluate(now)
        assert regions.isolated is not ok


def test_an_unprobed_region_follows_its_self_report_but_not_its_saved_state():
    regions = RegionHealth("home/a", ProbeOptions(), "home")
    regions.configure(NAMES, ProbeOptions(), unprobed={"eu"})
    regions.restore({"eu": State.DOWN})
    assert (states(regions, 0)["eu"], regions.stale) == ("unknown", False)
    region_says(regions, "eu/a", "eu", 1, state="draining")
    assert states(regions, 1)["eu"] == "draining"


# The healthy fraction of its servers


def test_a_reported_healthy_fraction_counts_while_it_is_fresh():
    regions = healthy()
    hear_votes(regions, "eu/a", {"region": "eu", "state": "up", "healthy": 0.5}, 3)
    regions.record_probe("us", True, "200", b'{"state": "up", "healthy": 0.25}', 3)
    regions.evaluate(3)
    assert regions.healthy == {"eu": 0.5, "us": 0.25}
    regions.evaluate(3 + FRESH_S + 0.1)
    assert regions.healthy == {"us": 1.0}


def test_the_mean_of_the_nodes_replaces_the_fraction_in_a_probe():
    regions = healthy()
    regions.record_probe("eu", True, "200", b'{"state": "up", "healthy": 0.25}', 3)
    hear_votes(regions, "eu/a", {"region": "eu", "state": "up", "healthy": 0.5}, 3)
    hear_votes(regions, "eu/b", {"region": "eu", "state": "up", "healthy": 1.0}, 3)
    regions.evaluate(3)
    assert regions.healthy["eu"] == 0.75


def test_the_pools_that_a_node_reports_expire_if_a_newer_value_never_arrives():
    regions = healthy()
    pool = PoolReport("www", "web", 1.0, 0.5, 0.75, SpilloverCause.SLOW, 0.0, False, False)
    report = {"region": "eu", "state": "up", POOLS.name: json.loads(json.dumps([pool]))}
    hear_votes(regions, "eu/a", report, 10)
    regions.evaluate(10)
    assert regions.pool_reports == {"eu": {"www": [pool]}}
    regions.peers["eu/a"].missing_since = {POOLS.name: 9 - FRESH_S}
    regions.evaluate(10)
    assert regions.pool_reports == {"eu": {}}


@pytest.mark.parametrize("fraction", [-1, 2, float("nan"), "0.5", None, True, [], 1e999])
def test_an_invalid_healthy_fraction_counts_as_1(fraction):
    regions = healthy()
    hear_votes(regions, "eu/a", {"region": "eu", "state": "up", "healthy": fraction}, 3)
    regions.evaluate(3)
    assert regions.healthy["eu"] == 1.0


# Too much at once


def two_of_three_fail(regions):
    for tick in range(5):
        probe(regions, 3 + tick * 0.1, eu=False, us=False, ap=True)
    return [name for name, status in regions.evaluate(3.4).items() if status.state is State.DOWN]


def test_two_of_three_that_fail_together_are_down_if_the_third_answers():
    assert two_of_three_fail(healthy()) == ["eu", "us"]


@pytest.mark.parametrize(
    ("own", "took_s", "round_s"),
    [
        ({}, 0.0, 1.9),
        ({}, 4.0, 5.9),
        ({"interval_s": 5.0}, 0.0, 6.3),
        ({"timeout_s": 5.0}, 0.0, 6.1),
    ],
)
def test_failures_count_as_simultaneous_within_the_slowest_round_of_probes(own, took_s, round_s):
    regions = picture()
    regions.configure(NAMES, ProbeOptions(), own={"ap": ProbeOptions(**own)})
    regions.record_probe("ap", True, "200", None, 4, took_s)
    regions.evaluate(4)
    assert regions.mass_failure.together_s == pytest.approx(round_s)


@pytest.mark.parametrize(("other", "state"), [("up", "down"), ("down", "up")])
def test_the_failure_of_an_unprobed_region_counts_once_another_one_is_seen_up(other, state):
    regions = RegionHealth("home/a", ProbeOptions(), "home")
    regions.configure(NAMES, ProbeOptions(), unprobed={"eu", "us"})
    for now, eu, us in ((0, "up", "up"), (1, "down", other), (5, "down", other)):
        hear_votes(regions, "edge-1", {"regions": {"eu": eu, "us": us}}, now)
        found = states(regions, now)
    assert found["eu"] == state


def test_the_last_report_of_a_region_that_died_counts_for_two_seconds():
    regions = healthy()
    region_says(regions, "eu/a", "eu", 3, {})
    for tick in range(3):
        probe(regions, 3.1 + tick * 0.3, eu=False, us=True, ap=True)
    assert states(regions, 4)["eu"] == "up", "no probe reaches it, but it reports"
    probe(regions, 4.2, us=True, ap=True)
    assert states(regions, 3.1 + LAST_REPORT_S)["eu"] == "down"


def test_a_region_that_says_itself_that_it_has_no_servers_gets_no_grace_period():
    regions = healthy()
    for name in ("eu", "us"):
        region_says(regions, f"{name}/a", name, 3, state="no_servers")
    assert [name for name, status in regions.evaluate(3).items() if status.state is State.DOWN] == [
        "eu",
        "us",
    ]


# After blindness, and after flaps


def test_probe_failures_during_isolation_are_discarded_when_it_ends():
    """Never 2, to its end: the first probe that gets through must not make the others' failures count."""
    regions = healthy()
    for tick in range(3, 12):
        probe(regions, tick, eu=False, us=False, ap=False)
        assert set(states(regions, tick).values()) == {"up"}
    assert regions.isolated
    probe(regions, 12, eu=True)
    assert states(regions, 12) == {"eu": "up", "us": "up", "ap": "up"}
    for tick in range(13, 16):
        probe(regions, tick, eu=True, us=True, ap=False)
    assert states(regions, 16) == {"eu": "up", "us": "up", "ap": "down"}, (
        "what is seen from now on counts"
    )


def test_own_view_stays_unknown_after_isolation_until_enough_probes_pass():
    """By a probe that gets through now and then it would call most others blind."""
    regions = healthy()
    regions.configure(NAMES, ProbeOptions())  # rise 10
    probe(regions, 2, eu=True, us=True, ap=True)
    for tick in range(3, 12):
        probe(regions, tick, eu=False, us=False, ap=False)
        states(regions, tick)
    probe(regions, 12, eu=True)
    assert states(regions, 12) == {"eu": "up", "us": "up", "ap": "up"}, "as last known"
    for tick in range(13, 13 + RISE_AFTER_ISOLATION):
        assert regions.own_view()["eu"] == "unknown"
        probe(regions, tick, eu=True)
        states(regions, tick)
    assert regions.own_view()["eu"] == "up"
    assert states(regions, 19) == {"eu": "up", "us": "up", "ap": "up"}


def test_a_region_that_was_down_before_the_blindness_stays_so():
    regions = healthy()
    for tick in range(3, 20):
        probe(regions, tick, eu=False, us=True, ap=True)
        states(regions, tick)
    for tick in range(20, 26):
        probe(regions, tick, eu=False, us=False, ap=False)
        states(regions, tick)
    probe(regions, 26, us=True)
    assert states(regions, 26) == {"eu": "down", "us": "up", "ap": "up"}
    assert regions.own_view()["eu"] == "down"


@pytest.mark.parametrize(("ok", "body"), [(True, None), (False, b"")], ids=["passed", "wrong"])
def test_after_a_moment_of_isolation_a_region_goes_down_only_by_a_new_probe(ok, body):
    regions = healthy(100)
    for tick in range(103, 106):
        probe(regions, tick, eu=False, us=False, ap=False)
        states(regions, tick)
    regions.record_probe("us", ok, "", body, 106)
    for now in (106, 106 + regions.options.grace_period_s):
        assert states(regions, now)["eu"] == "up"
    assert regions.own_view()["eu"] == "down", "so short an isolation resets nothing"


def test_an_observer_that_is_suddenly_alone_takes_nothing_down_for_having_flapped():
    """By the others' word it is up; here it answers, but has flapped and is still on its way back."""
    regions = healthy()
    now = 3.0
    for _ in range(12):
        for ok in (False, False, False, True, True):
            now += 0.3
            probe(regions, now, eu=ok, us=True, ap=True)
    for _ in range(2):
        hear_votes(regions, "edge-2", {"regions": {"eu": "up", "us": "up", "ap": "up"}}, now)
        hear_votes(regions, "edge-3", {"regions": {"eu": "up", "us": "up", "ap": "up"}}, now)
        assert states(regions, now)["eu"] == "up"
        probe(regions, now + 0.1, eu=True, us=True, ap=True)
    assert regions.observations["eu"].tracker.state is State.DOWN
    assert regions.observations["eu"].tracker.recovering
    assert states(regions, now + FRESH_S + 0.2)["eu"] == "up", "its peers have fallen silent"
    for tick in range(3):
        probe(regions, now + 4 + tick, eu=False, us=True, ap=True)
    assert states(regions, now + 7)["eu"] == "down", "now it fails"


def test_an_observer_that_was_cut_off_from_a_region_and_then_loses_its_peers_does_not_take_it_down():
    """Seen in tests/lab/chaos: the cut was over, the others had it up all the time, and then Redis was lost."""
    regions = healthy()
    for tick in range(4):
        probe(regions, 3 + tick * 0.3, eu=False, us=True, ap=True)
        for edge in ("edge-2", "edge-3"):
            hear_votes(regions, edge, {"regions": dict.fromkeys(NAMES, "up")}, 3 + tick * 0.3)
        assert states(regions, 3 + tick * 0.3)["eu"] == "up"
    probe(regions, 5, eu=True, us=True, ap=True)
    assert regions.observations["eu"].tracker.state is State.DOWN
    without_peers = regions.evaluate(4 + FRESH_S + 1)["eu"]
    assert (without_peers.state, "other evidence" in without_peers.reason) == (State.UP, True)


def test_split_views_keep_failure_reasons():
    regions = healthy()
    hear_votes(
        regions,
        "edge-2",
        {
            "regions": {"eu": "down", "us": "up"},
            "region_failures": {"eu": "refused", "us": 7, "ap": "a\nb", "gone": "x"},
        },
        3.0,
    )
    statuses = regions.evaluate(3.0)
    assert statuses["eu"].state is State.UP
    assert regions.split == {"eu": {"edge-1": State.UP, "edge-2": State.DOWN}}
    assert regions.reasons("eu") == {"edge-2": "refused"}
    assert regions.reasons("us") == {}
    assert regions.reasons("ap") == {"edge-2": "a b"}
    for tick in range(4, 8):
        probe(regions, tick, eu=True, us=False, ap=True)
    assert regions.evaluate(7.5)["us"].state is State.DOWN
    assert regions.own_failures() == {"us": "refused"}
    regions.evaluate(8)
    assert regions.split == {}


def test_observers_that_differ_are_reported_only_after_a_failed_probe():
    regions, disagreements = healthy(), Disagreements()

    def count(failures):
        hear_votes(regions, "edge-2", {"regions": {"eu": "down"}, "region_failures": failures}, 3.0)
        regions.evaluate(3.0)
        return len(disagreements.update(regions))

    assert [count({}), count({"eu": "timeout"}), count({})] == [0, 1, 1]


def test_one_other_observer_does_not_keep_a_region_down_that_has_recovered():
    regions = healthy()
    for tick in range(3, 30):
        probe(regions, tick, eu=tick > 9, us=True, ap=True)
        region_says(regions, "us/a", "us", tick, {"eu": "down", "ap": "up"})
        state = states(regions, tick)["eu"]
        assert state == "down" or tick != 9
    assert state == "up"


def test_regions_that_all_drain_end_the_isolation_but_not_the_distrust_of_other_checks():
    regions = healthy()
    for name in NAMES:
        probe(regions, 3.0, **{name: False})
        region_says(regions, f"{name}/a", name, 3.0, {}, "draining")
    assert set(states(regions, 3.0).values()) == {"draining"}
    assert not regions.isolated
    assert regions.sees_nothing


def test_one_region_that_drains_does_not_end_the_isolation():
    regions = healthy()
    probe(regions, 3.0, eu=False, us=False, ap=False)
    region_says(regions, "eu/a", "eu", 3.0, {}, "draining")
    regions.evaluate(3.0)
    assert regions.isolated


def test_a_node_that_probes_nothing_is_not_blind():
    regions = RegionHealth("eu/a", ProbeOptions(), "eu")
    regions.evaluate(0)
    assert not regions.sees_nothing


class TwoHosts:
    """The view of edge-1, which is on the host of eu. edge-2 is on that of us."""

    def __init__(self):
        self.health = RegionHealth("edge-1", ProbeOptions())
        self.health.configure(("eu", "us"), ProbeOptions(rise=1, fall=1))
        self.health.shared_hosts = {"eu": {"edge-1"}, "us": {"edge-2"}}
        self.now = 0.0
        assert self.run(3) == set()

    def run(self, for_s, blocked=(), is_silent=False, drained=()):
        """Return the regions that were down at any time. No other host reaches those `blocked`."""
        down = set()
        eu, us = ("down" if name in blocked else "up" for name in ("eu", "us"))
        reports = {"eu/a": {"region": "eu", "state": "up", "regions": {"us": us}}}
        if not is_silent:
            reports["us/a"] = {"region": "us", "state": "up", "regions": {"eu": eu}}
            reports["edge-2"] = {"regions": {"eu": eu, "us": "up"}}
        for _ in range(int(2 * for_s)):
            self.now += 0.5
            probe(self.health, self.now, eu=True, us=us == "up")
            for node, report in reports.items():
                hear_votes(self.health, node, report, self.now)
            statuses = self.health.evaluate(self.now, drained)
            down |= {name for name, status in statuses.items() if status.state is State.DOWN}
        return down


@pytest.mark.parametrize("region", ["eu", "us"])
def test_a_region_that_only_its_own_host_reaches_is_down(region):
    hosts = TwoHosts()
    assert hosts.run(4, blocked={region}) == {region}
    assert hosts.health.unconfirmed == []
    assert hosts.run(1) == set()


def test_nobody_moves_while_the_link_between_two_hosts_fails_and_returns():
    hosts = TwoHosts()
    assert hosts.run(1.5, blocked={"us"}) == set()
    assert hosts.health.unconfirmed == []
    assert hosts.run(60, blocked={"eu", "us"}) == set()
    assert hosts.health.unconfirmed == ["eu", "us"]
    assert hosts.run(1.5, blocked={"eu"}) == set()
    assert hosts.run(5) == set()


def test_a_silent_host_loses_its_clients_until_it_is_heard_again():
    hosts = TwoHosts()
    assert hosts.run(4, blocked={"us"}, is_silent=True) == {"us"}
    assert hosts.run(1, blocked={"eu", "us"}) == set()


def test_a_region_whose_clients_have_left_stays_down_once_it_is_seen_to_be_blocked():
    hosts = TwoHosts()
    assert hosts.run(4, blocked={"us"}, is_silent=True) == {"us"}
    assert hosts.run(0.5, blocked={"us"}) == {"us"}
    assert hosts.health.blocked == {"us"}


@pytest.mark.parametrize(("blocked", "down"), [(["eu"], ["eu"]), (["eu", "us"], [])])
def test_with_a_third_region_clients_leave_one_blocked_region_but_not_two(blocked, down):
    regions = picture()
    regions.shared_hosts = {"eu": {"edge-1"}, "us": {"edge-2"}}
    for now in range(5):
        probe(regions, now, eu=True, us="us" not in blocked, ap=True)
        hear_votes(regions, "edge-2", {"regions": {"eu": "down", "us": "up", "ap": "up"}}, now)
        statuses = regions.evaluate(now, () if "us" in blocked else {"us"})
    assert [name for name, status in statuses.items() if status.state is State.DOWN] == down


def test_clients_do_not_leave_for_a_region_that_is_drained():
    hosts = TwoHosts()
    assert hosts.run(10, blocked={"eu"}, drained={"us"}) == set()
    assert hosts.health.unconfirmed == ["eu"]
