"""A service that fails its checks in a region is down there, by the evidence of several observers."""

import json

import pytest

from gslb.control.cluster.members import Members
from gslb.health.regions.probe_options import ProbeOptions
from gslb.health.regions.region_reports import FRESH_S
from gslb.health.services.reports import SERVICE_CHECKS
from gslb.health.services.service_view import RESPONSES_AFTER_SILENCE, ServiceHealth
from gslb.model import Location, Region, RegionStatus, Service, State
from tests.support.control.members import hear

OPTIONS = ProbeOptions(rise=2, fall=3)
EU = ("api", "eu")
US = ("api", "us")
UP = {name: RegionStatus(State.UP) for name in ("eu", "us")}
REGIONS = tuple(Region(name, Location(0, 0), (), (), "") for name in UP)
API = Service("api", REGIONS, ())


def observer(node="edge-1", pairs=(EU, US), region=None):
    health = ServiceHealth(node, region)
    health.configure(
        {pair: pair for pair in pairs},
        dict.fromkeys(pairs, OPTIONS),
        {region: () for _, region in pairs},
    )
    return health


def probe(health, pair, *results):
    for ok in results:
        health.record_probe(pair, ok, "status 200" if ok else "status 503", 1.0)


def peer(node, report):
    return hear(Members("edge-1", has_store=True), node, {SERVICE_CHECKS.name: report}, 1.0)


def deliver_reports(health, *others, now=1.0):
    """`health` reads the reports that the others have sent at the time 1.0."""
    return health.read_votes([peer(other.node, other.report()) for other in others], now)


def down(health, regions=UP, services=(API,), **evidence):
    statuses = health.statuses(
        {one.name for one in services}, regions, health.evaluate(regions, **evidence)
    )
    return {key: status.reason for key, status in statuses.items() if status.state is State.DOWN}


def test_a_service_fails_alone():
    health = observer()
    probe(health, US, True)
    probe(health, EU, True, False, False)
    assert down(health) == {}
    # short TTLs
    assert health.statuses({"api"}, UP, health.evaluate(UP))["api@eu"].changes_in_s is not None
    probe(health, EU, False)
    assert down(health) == {
        "api@eu": "edge-1 sees it down, and no other observer reports; last probe from edge-1: status 503"
    }
    probe(health, EU, True)
    assert down(health)["api@eu"].endswith(
        "last probe from edge-1: status 200; recovering after status 503"
    )
    probe(health, EU, *[True] * 12)
    assert health.statuses({"api"}, UP, health.evaluate(UP)) == {}


def test_a_service_that_is_down_in_its_second_region_only_is_down_there():
    health = observer()
    probe(health, US, False, False, False)
    assert down(health, services=(Service("www", REGIONS, ()), API)).keys() == {"api@us"}


def test_one_observer_never_takes_a_service_down_that_others_see_up():
    health = observer()
    second = observer("edge-2")
    third = observer("edge-3")
    for node_health in (health, second, third):
        probe(node_health, EU, True)
    probe(health, EU, False, False, False)
    deliver_reports(health, second, third)
    assert down(health) == {}
    probe(second, EU, False, False, False)
    deliver_reports(health, second, third)
    assert down(health) == {
        "api@eu": "2 of 3 observers see it down; last probe from edge-1: status 503"
    }
    deliver_reports(third, health, second)
    assert down(third) == {
        "api@eu": '2 of 3 observers see it down; last probe from edge-1: "status 503"'
    }


def test_the_views_of_others_are_enough_and_end_with_their_reports():
    health = observer()
    others = [observer("edge-2"), observer("edge-3")]
    for node_health in others:
        # as with two addresses of which one fails
        probe(node_health, EU, False, False, False, True)
    deliver_reports(health, *others)
    assert health.choose()
    assert down(health) == {
        "api@eu": '2 of 2 observers see it down; last probe from edge-2: "status 503"'
    }
    deliver_reports(health, *others, now=1.0 + FRESH_S + 0.1)
    assert health.choose()
    # silence changes nothing
    assert down(health)["api@eu"].startswith(
        "no recent probe or report; using the last known state"
    )
    probe(health, EU, True)
    assert down(health) == {}


def test_new_votes_of_the_same_observer_take_a_service_down_and_bring_it_back():
    health, other = observer(), observer("edge-2")
    for results, expected in (([], set()), ([False] * 3, {"api@eu"}), ([True] * 12, set())):
        probe(other, EU, *results)
        deliver_reports(health, other)
        assert down(health).keys() == expected
    deliver_reports(health, other, now=1.1 + FRESH_S)
    health.choose()
    assert (down(health), health.down) == ({}, set())


def test_a_stale_or_unchanged_report_hides_no_other_vote():
    health, other = observer(), observer("edge-4")
    probe(other, EU, False, False, False)
    peers = [peer("edge-2", {}), peer("edge-3", {}), peer("edge-4", other.report())]
    peers[0].heard_at = -FRESH_S
    for _ in range(2):
        health.read_votes(peers, 1.0)
        assert health.views.keys() == {"edge-3", "edge-4"}
    assert down(health).keys() == {"api@eu"}


def reporting(node, ok):
    """Another observer, with a result for EU."""
    other = observer(node)
    probe(other, EU, *[ok] * 3)
    return other


def test_the_nodes_of_a_region_have_one_vote_and_the_best_one_counts():
    health = observer()
    probe(health, EU, False, False, False)
    reports = {"us/a": reporting("edge-2", False), "us/b": reporting("edge-2", True)}
    health.read_votes([peer(node, other.report()) for node, other in reports.items()], 1.0)
    assert down(health) == {}


def test_the_first_votes_for_a_service_outvote_the_one_against_it():
    health = observer()
    probe(health, EU, False, False, False)
    deliver_reports(health, observer("edge-2"), observer("edge-3"))
    assert down(health)
    deliver_reports(health, reporting("edge-2", True), reporting("edge-3", True))
    assert down(health) == {}


def test_a_regions_node_votes_for_its_region_and_not_while_that_is_a_suspect():
    health = ServiceHealth("us/a", "us")
    health.configure({EU: EU}, {EU: OPTIONS}, {"eu": ("us",)})
    probe(health, EU, False, False, False)
    assert down(health, suspects=["us"]) == {}
    assert health.result(EU, ["us"], None).state is State.UNKNOWN
    assert down(health)["api@eu"].startswith("us sees it down")
    assert down(health, isolated=True), "it keeps its last known state"


def test_new_limits_apply_to_a_check_that_already_runs():
    health = observer()
    health.configure({EU: EU}, {EU: ProbeOptions(fall=1)}, {"eu": ()})
    probe(health, EU, False)
    assert down(health)


def test_a_suspect_takes_no_service_down_and_has_no_say_about_the_leader():
    health = observer()
    deliver_reports(health, reporting("edge-2", False))
    assert down(health, suspects=["edge-2"]) == {}
    assert health.result(EU, (), None).state is State.DOWN
    assert health.result(EU, ["edge-2"], None).state is State.UNKNOWN


def test_a_tie_keeps_a_service_down_only_while_this_observer_sees_it_down():
    health = observer()
    probe(health, EU, False, False, False)
    assert down(health)
    deliver_reports(health, reporting("edge-2", True))
    assert down(health)
    probe(health, EU, True, True)
    deliver_reports(health, reporting("edge-2", False))
    assert down(health) == {}


@pytest.mark.parametrize(
    ("results", "state", "changes_in_s"),
    [([True], State.UP, None), ([True, False], State.UP, 0.0), ([False], State.DOWN, 0.0)],
)
def test_the_first_check_of_a_leader_counts_at_once(results, state, changes_in_s):
    health = observer()
    probe(health, EU, *results)
    result = health.result(EU, (), None)
    assert (result.state, result.changes_in_s) == (state, changes_in_s)


def test_a_new_leader_is_in_doubt_shortly_after_both_checks_had_no_response():
    health = observer()
    probe(health, US, True)
    for pair in (EU, EU, EU, US):
        health.record_probe(pair, False, "timeout", 1.0, responded=False)
    probe(health, US, *[True] * (RESPONSES_AFTER_SILENCE - 1))
    assert health.may_pass_unnoticed("api", "eu", "us")
    deliver_reports(health, reporting("edge-2", False))
    assert not health.may_pass_unnoticed("api", "eu", "us"), "another observer agrees"
    deliver_reports(health, reporting("edge-2", True))
    assert health.may_pass_unnoticed("api", "eu", "us")
    probe(health, US, True)
    assert not health.may_pass_unnoticed("api", "eu", "us")


def test_a_new_leader_is_not_in_doubt_if_the_old_one_refuses_but_is_if_that_passes_again():
    health = observer()
    health.record_probe(US, False, "timeout", 1.0, responded=False)
    probe(health, EU, False, False, False)
    assert not health.may_pass_unnoticed("api", "eu", "us")
    probe(health, EU, True)
    assert health.may_pass_unnoticed("api", "eu", "us")
    assert not health.may_pass_unnoticed("api", "eu", "ap"), "other nodes run that check"


def test_a_new_plan_keeps_the_results_of_the_checks_that_stay():
    health = observer()
    probe(health, EU, False, False, False)
    probe(health, US, False, False, False)
    assert down(health).keys() == {"api@eu", "api@us"}
    health.report()
    health.configure({EU: EU}, {EU: OPTIONS}, {"eu": ()})
    probe(health, US, False)
    assert (down(health).keys(), health.down) == ({"api@eu"}, {EU})
    other = observer("edge-2")
    deliver_reports(other, health)
    assert down(other).keys() == {"api@eu"}


def test_a_vote_on_a_service_that_this_node_does_not_know_is_ignored():
    health = observer(pairs=(US,))
    deliver_reports(health, reporting("edge-2", False))
    assert health.evaluate(UP) == {}


def test_a_service_in_a_region_that_only_others_probe_is_tried_again_without_votes():
    health = observer("ap/a", region="ap")
    edge = observer()
    probe(edge, EU, False, False, False)
    for now, expected in ((1.0, {"api@eu"}), (1.1 + FRESH_S, set())):
        deliver_reports(health, edge, now=now)
        health.choose()
        assert down(health).keys() == expected
        assert not health.observations


def test_votes_expire_if_a_newer_version_is_announced_but_never_arrives():
    health = observer()
    other = peer("edge-2", {})
    other.missing_since = {"service_checks": 1.0, "updates_snapshot": -60.0}
    for now, counts in ((1.0 + FRESH_S, True), (1.1 + FRESH_S, False)):
        other.heard_at = now
        health.read_votes([other], now)
        assert bool(health.views) is counts


def test_failure_newly_reported_by_a_peer_triggers_one_local_recheck():
    health = observer(pairs=(EU,))
    second = observer("edge-2")
    probe(second, EU, False, False, False)
    probe(second, US, False, False, False)
    assert deliver_reports(health, second) == {EU}, "it doesn't check the other one"
    assert deliver_reports(health, second) == set()


def test_a_node_that_is_cut_off_changes_nothing():
    health = observer()
    probe(health, EU, True, False, False, False)
    assert down(health, isolated=True) == down(health, suspects=("edge-1",)) == {}
    assert down(health)


def test_the_services_of_a_region_are_evaluated_unless_it_is_down():
    health = observer()
    probe(health, EU, False, False, False)
    assert down(health, {**UP, "eu": RegionStatus(State.DOWN)}) == {}
    assert down(health, {**UP, "eu": RegionStatus(State.DRAINING)})


def test_services_with_equal_checks_share_the_result():
    health = ServiceHealth("edge-1")
    health.configure({EU: EU, ("www", "eu"): EU}, {EU: OPTIONS, ("www", "eu"): OPTIONS}, {"eu": ()})
    assert list(health.observations) == [EU]
    probe(health, EU, False, False, False)
    assert down(health, services=(API, Service("www", REGIONS, ()))).keys() == {"api@eu", "www@eu"}


@pytest.mark.slow
@pytest.mark.parametrize("observers", [1, 2, 5, 30])
def test_300_services_in_24_regions(observers):
    """Each node checks its part, and its report is small."""
    pairs = [
        (f"service-{service}.example.com", f"region-{region}")
        for service in range(300)
        for region in range(24)
    ]
    nodes = [observer(f"edge-{number}", pairs) for number in range(min(observers, 2))]
    peers = [peer(f"edge-{number}", {}) for number in range(observers)]
    for node in nodes:
        node.read_votes([other for other in peers if other.node != node.node], 1.0)
        assert node.choose() is (observers > 1)
        expected = 7200 * min(1, 5 / observers)
        assert 0.6 * expected <= len(node.observations) <= 1.5 * expected
        for pair in node.observations:
            probe(node, pair, False, False, False)
        assert len(json.dumps(node.report())) < 20_000
