"""A new configuration reaches a canary edge first, and the others only if it works there."""

from dataclasses import replace

import pytest

from gslb.control.rollout.canary import (
    BEGIN_MAX_MS,
    Canary,
    CanaryStep,
    changed_first,
    evaluate_canary,
    evaluate_file_canary,
    has_missed_canary,
    refusal_by_peers,
    restarts_before,
    undone_elsewhere,
)
from gslb.control.rollout.models import CONFIGURATION, ConfigurationReport, ConfigurationState

EDGES = ("b", "a", "c")  # the configured order counts, not the alphabet
NEW = "new"
MINUTE = 60_000
CANARY = Canary(NEW, 1_000, MINUTE)


def report(version, since_ms, problem="", **state):
    return ConfigurationReport(ConfigurationState(version=version, **state), since_ms, problem)


OLD = report("old", 0)


def step(node, configurations, now_ms, canary=CANARY, edges=EDGES):
    return evaluate_canary(canary, node, edges, configurations, now_ms).step


def test_first_edge_applies_config_at_once_and_others_after_the_canary_period():
    assert step("b", {"a": OLD, "c": OLD}, 1_000) is CanaryStep.APPLY
    tried = {"b": report(NEW, 2_000), "a": OLD}
    for node in ("a", "c"):
        assert step(node, {"b": OLD}, 1_500) is CanaryStep.WAIT
        verdict = evaluate_canary(CANARY, node, EDGES, tried, 2_500)
        assert (verdict.step, verdict.until_ms, verdict.canary_node) == (
            CanaryStep.WAIT,
            2_000 + MINUTE,
            "b",
        )
        assert step(node, tried, 2_000 + MINUTE) is CanaryStep.APPLY


def test_an_edge_that_is_not_running_keeps_nobody_waiting():
    assert step("a", {"c": OLD}, 1_000) is CanaryStep.APPLY
    assert step("c", {"a": OLD}, 1_000) is CanaryStep.WAIT


@pytest.mark.parametrize(
    ("configurations", "reason"),
    [
        ({"b": report(NEW, 2_000, "a worker died")}, "a worker died"),
        ({"b": OLD}, "no longer uses it"),
        ({}, "is unreachable"),
    ],
)
def test_a_canary_that_goes_wrong_stops_the_change(configurations, reason):
    verdict = evaluate_canary(
        Canary(NEW, 1_000, MINUTE, canary_node="b"), "a", EDGES, configurations, 2_000 + MINUTE
    )
    assert verdict.step is CanaryStep.REFUSE
    assert reason in verdict.reason


@pytest.mark.parametrize(
    ("state", "expected"),
    [
        ({"version": NEW, "latest": NEW, "activating": True}, CanaryStep.WAIT),
        ({"version": NEW, "latest": "newer", "activating": True}, CanaryStep.APPLY),
        ({"version": NEW, "latest": NEW, "refused": "no"}, CanaryStep.APPLY),
        ({"version": "old", "latest": NEW}, CanaryStep.WAIT),
        ({"version": "old", "latest": NEW, "refused": "no", "pending": "retry"}, CanaryStep.WAIT),
        ({"version": "old", "latest": "other", "refused": "no"}, CanaryStep.WAIT),
        ({"version": "old", "latest": NEW, "refused": "no"}, CanaryStep.REFUSE),
    ],
)
def test_a_node_follows_what_its_canary_node_has_finally_done_with_this_version(state, expected):
    assert step("a", {"b": report(since_ms=0, **state)}, 2 * MINUTE) is expected


def test_a_node_at_which_an_operator_has_confirmed_a_version_outlasts_the_canarys_refusal():
    refused = {"b": report("old", 0, latest=NEW, refused="no")}
    assert step("a", refused, 1_000, replace(CANARY, outlasts_refusal=True)) is CanaryStep.WAIT


@pytest.mark.parametrize(
    ("other", "has_missed"),
    [
        (report(NEW, MINUTE), True),
        (report(NEW, MINUTE + 1), False),
        (report(NEW, 0, "a worker died"), False),
        (report(NEW, 0, activating=True), False),
    ],
)
def test_a_late_node_skips_only_a_canary_that_has_passed(other, has_missed):
    assert has_missed_canary(Canary(NEW, 2 * MINUTE, MINUTE), "a", {"b": other}) is has_missed


@pytest.mark.parametrize(
    ("state", "waits"),
    [
        ({"latest": NEW, "activating": True}, True),
        ({"latest": NEW, "pending": "its canary", "needs_restart": ("workers",)}, True),
        ({"latest": NEW, "pending": "its canary"}, False),
        ({"latest": NEW, "needs_restart": ("workers",)}, False),
        ({"latest": "other", "activating": True}, False),
    ],
)
def test_nodes_restart_for_a_version_one_after_another(state, waits):
    other = report("old", 0, **state)
    assert restarts_before(NEW, "a", EDGES, {"b": other}) == ("b" if waits else "")
    assert restarts_before(NEW, "a", EDGES, {"c": other}) == ""


def test_a_configuration_that_the_first_edge_never_gets_is_refused_in_the_end():
    assert step("a", {"b": OLD}, BEGIN_MAX_MS) is CanaryStep.WAIT
    assert step("a", {"b": OLD}, 1_000 + BEGIN_MAX_MS) is CanaryStep.REFUSE


def test_without_store_other_edges_apply_after_the_canary_period():
    assert step("b", None, 1_000) is CanaryStep.APPLY
    assert step("a", None, MINUTE) is CanaryStep.WAIT
    assert step("a", None, 1_000 + MINUTE) is CanaryStep.APPLY
    # the files name no edges: nobody knows of others
    assert step("a", None, 1_000, edges=()) is CanaryStep.APPLY


def test_a_file_that_each_edge_finds_is_used_by_the_first_one_first():
    def file_step(node, configurations, now_ms):
        return evaluate_file_canary(CANARY, node, EDGES, configurations, now_ms).step

    good = {"b": report("any", 0)}
    bad = {"b": report("any", 0, "a worker died")}
    assert file_step("b", {}, 1_000) is CanaryStep.APPLY
    for configurations in (good, bad, None):
        assert file_step("a", configurations, 1_000) is CanaryStep.WAIT
    assert (
        file_step("a", good, 1_000 + MINUTE)
        is file_step("a", None, 1_000 + MINUTE)
        is CanaryStep.APPLY
    )
    assert file_step("a", bad, 1_000 + MINUTE) is CanaryStep.REFUSE


def test_edges_that_are_not_in_the_configuration_go_by_name():
    assert step("a", {"b": OLD}, 1_000, edges=()) is CanaryStep.APPLY
    assert step("b", {"a": OLD}, 1_000, edges=()) is CanaryStep.WAIT


@pytest.mark.parametrize(
    "report", [None, 7, {}, {"version": "1", "since_ms": 1.5, "problem": ""}, {"version": 1}]
)
def test_a_report_without_usable_values_is_none(report):
    assert CONFIGURATION.parse(report) is None


REGIONS = ("eu", "us")  # with the nodes eu/a, eu/b, us/a and us/b


def region_step(node, configurations, now_ms):
    return evaluate_canary(
        CANARY,
        node,
        REGIONS,
        {name: configuration for name, configuration in configurations.items() if name != node},
        now_ms,
    ).step


def test_the_first_node_of_the_first_region_goes_first_then_that_of_each_other_region_then_all():
    nodes = ("eu/a", "eu/b", "us/a", "us/b")
    configurations = dict.fromkeys(nodes, OLD)
    for now_ms, expected in (
        (1_000, {"eu/a"}),
        (1_000 + MINUTE, {"eu/b", "us/a"}),
        (1_000 + 2 * MINUTE, {"us/b"}),
    ):
        waiting = [node for node in nodes if configurations[node] is OLD]
        steps = {node: region_step(node, configurations, now_ms) for node in waiting}
        assert steps == {
            node: CanaryStep.APPLY if node in expected else CanaryStep.WAIT for node in waiting
        }
        configurations |= {node: report(NEW, now_ms) for node in expected}


def test_a_node_behind_two_canaries_expects_to_wait_for_both():
    reports = {"eu/a": report(NEW, 2_000), "us/a": OLD}
    verdict = evaluate_canary(CANARY, "us/b", REGIONS, reports, 3_000)
    assert (verdict.step, verdict.until_ms) == (CanaryStep.WAIT, 2_000 + 2 * MINUTE)
    assert evaluate_canary(CANARY, "us/b", REGIONS, reports | {"eu/a": OLD}, 3_000).until_ms == 0


def test_a_configuration_that_the_first_node_refuses_for_its_servers_is_refused_by_all():
    configurations = {"eu/a": report("old", 0, latest=NEW, refused="no"), "eu/b": OLD, "us/a": OLD}
    for node in ("eu/b", "us/a", "us/b"):
        assert region_step(node, configurations, 1_000) is CanaryStep.REFUSE


def test_a_late_node_still_follows_the_canary_of_its_own_region():
    late = Canary(NEW, 2 * MINUTE, MINUTE)
    assert has_missed_canary(late, "us/a", {"eu/a": report(NEW, 0), "us/b": OLD})
    assert not has_missed_canary(late, "us/b", {"eu/a": report(NEW, 0), "us/a": OLD})


def test_a_new_node_goes_by_the_peers_that_share_its_clients():
    reports = {"eu/a": report(NEW, 0), "us/a": report("old", 0, latest=NEW, refused="no")}
    assert refusal_by_peers(NEW, "us/b", reports, "") == "us/a has refused the version new: no"
    assert refusal_by_peers(NEW, "eu/b", reports, "earlier") == ""
    assert refusal_by_peers(NEW, "us/b", {"us/a": OLD}, "earlier") == "earlier"
    assert refusal_by_peers(NEW, "ap/a", reports, "earlier") == ""
    assert refusal_by_peers(NEW, "ap/a", {"us/a": reports["us/a"]}, "").startswith("us/a has")
    assert refusal_by_peers(NEW, "ap/a", {}, "earlier") == ""


def test_without_the_store_the_first_region_goes_first():
    assert evaluate_canary(CANARY, "eu/b", REGIONS, None, 1_000).step is CanaryStep.APPLY
    assert evaluate_canary(CANARY, "us/a", REGIONS, None, 1_000).step is CanaryStep.WAIT
    assert evaluate_canary(CANARY, "us/a", REGIONS, None, 1_000 + MINUTE).step is CanaryStep.APPLY


def test_the_others_wait_for_as_long_as_the_canary_watches_its_clients():
    watching = {"b": report(NEW, 2_000, watching=True)}
    assert step("a", watching, 2 * MINUTE) is CanaryStep.WAIT
    assert not has_missed_canary(Canary(NEW, 2 * MINUTE, MINUTE), "a", watching)


def test_a_version_that_any_node_has_undone_reaches_no_further_one():
    reports = {"east/a": report("old", 0, latest=NEW, undone=True)}
    assert "east/a have fared worse" in undone_elsewhere(NEW, reports)
    assert not undone_elsewhere("newer", reports)
    assert not undone_elsewhere(NEW, {"east/a": report("old", 0, latest=NEW)})


def test_a_region_that_changes_goes_first_and_each_knows_that_best_about_itself():
    regions = "west", "east", "south"
    assert changed_first(regions, {"south"}, NEW, "west/a", {}) == ("south", "west", "east")

    # They have had different revisions, and each believes that only the other one changes.
    unchanged = replace(report("old", 0, latest=NEW), changes_region=False)
    at_west = changed_first(regions, {"east"}, NEW, "west/a", {"east/a": unchanged})
    at_east = changed_first(regions, {"west"}, NEW, "east/a", {"west/a": unchanged})
    assert at_west == at_east


@pytest.mark.parametrize(
    ("node", "changed", "latest", "said", "first"),
    [
        ("west/a", set(), NEW, (True, False), "east"),
        ("west/a", set(), "other", (True,), "west"),
        ("west/a", {"east"}, NEW, (None,), "east"),
        ("east/9", {"east"}, NEW, (False,), "east"),
        ("east/9", set(), NEW, (True,), "east"),
    ],
)
def test_a_region_changes_if_any_of_its_nodes_says_so(node, changed, latest, said, first):
    reports = {
        f"east/{number}": replace(report("old", 0, latest=latest), changes_region=changes)
        for number, changes in enumerate(said)
    }
    assert changed_first(("west", "east"), changed, NEW, node, reports)[0] == first
