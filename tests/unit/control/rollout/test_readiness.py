from dataclasses import replace

import pytest

from gslb.control.rollout.models import TargetResult
from gslb.control.rollout.readiness import KNOWN_MAX_S, NEW_MAX_S, WaveReadiness, WaveSites

UP = TargetResult(id="1", finding="unreachable/a/1", target="a at 1", region="a", ok=True)
DOWN = replace(UP, ok=False)
OTHER_UP = replace(UP, id="2", finding="unreachable/a/2")
BEGUN = WaveSites({"a"})
COMPLETE = WaveSites({"a"}, {"a"})


def after_round(before, results, began_at=1.0):
    return WaveReadiness(before=before, since=0.0).with_round("edge-1", results, began_at)


@pytest.mark.parametrize(
    ("before", "result", "sites", "is_ready"),
    [
        pytest.param([UP], UP, BEGUN, True, id="still up"),
        pytest.param([UP], DOWN, BEGUN, False, id="lost"),
        pytest.param([DOWN, UP], DOWN, BEGUN, False, id="only one edge reached it"),
        pytest.param([DOWN], DOWN, COMPLETE, True, id="was down"),
        pytest.param([UP], DOWN, WaveSites({"b"}), True, id="in a later wave"),
        pytest.param([UP], replace(DOWN, id="3"), BEGUN, True, id="changed, nodes are missing"),
        pytest.param([UP], replace(DOWN, id="3"), COMPLETE, False, id="changed"),
        pytest.param([], DOWN, COMPLETE, False, id="new"),
        pytest.param([], replace(DOWN, scope="www"), COMPLETE, True, id="new service"),
    ],
)
def test_which_targets_must_answer(before, result, sites, is_ready):
    assert after_round(before, [result]).is_ready(sites, ()) == is_ready


def test_a_wave_is_not_ready_before_any_probe():
    assert not WaveReadiness(since=0.0).is_ready(BEGUN, ())


def test_after_a_node_was_stopped_one_address_must_still_answer():
    sites = BEGUN._replace(shrunk={"a"})
    assert after_round([UP, OTHER_UP], [DOWN, OTHER_UP]).is_ready(sites, ())
    assert not after_round([UP], [DOWN]).is_ready(sites, ())
    failing_check = replace(DOWN, scope="www")
    assert not after_round([UP, OTHER_UP], [failing_check, OTHER_UP]).is_ready(sites, ())


@pytest.mark.parametrize(("before", "limit_s"), [([UP], KNOWN_MAX_S), ([], NEW_MAX_S)])
def test_a_target_fails_only_after_its_time_and_a_probe_from_each_edge(before, limit_s):
    assert not after_round(before, [DOWN], limit_s - 1).findings(COMPLETE, ())
    late = after_round(before, [DOWN], limit_s)
    assert [finding.name for finding in late.findings(COMPLETE, ())] == [UP.finding]
    assert not replace(late, edges=["edge-1", "edge-2"]).findings(COMPLETE, ())
    assert late.with_round("edge-2", [UP], limit_s).is_ready(COMPLETE, ())
