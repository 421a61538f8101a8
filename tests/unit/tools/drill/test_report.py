"""The figures and the verdict of a drill, with examples and properties."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.tools.drill.report import (
    DEMO_KINDS,
    LAST_WRONG_MAX_S,
    Drill,
    DrillAnswer,
    DrillRequest,
    judge,
    measure,
    percentile,
    rows_of,
)
from tests.support.sample_drill import drill


def test_a_failover_is_measured():
    figures = measure(drill())
    assert (figures.detect_s, figures.decide_s) == (2.1, 2.0)
    assert figures.last_wrong_dns_s == figures.last_wrong_front_s == 1.9
    assert figures.recovered_s == pytest.approx(3.0)
    assert figures.changes == 1
    assert figures.success == {"honest": 1.0, "stubborn": 1.0}
    assert judge(drill()).ok


def test_a_front_door_that_never_led_to_the_region_does_not_delay_its_return():
    seen = drill()
    answers = [one if one.source == "dns" else replace(one, region="us") for one in seen.answers]
    assert measure(replace(seen, answers=answers)).recovered_s == pytest.approx(3.0)


def test_answers_that_change_too_late_or_never_fail_the_drill():
    late = judge(drill(lasted_s=12.0, moves_s=LAST_WRONG_MAX_S + 0.5))
    assert [one for one in late.missed if "DNS led to eu for 8.40 s" in one]
    never = judge(drill(moves_s=None))
    assert never.missed == ["DNS still had eu at the end", "the front door still had eu at the end"]
    assert never.figures.recovered_s == pytest.approx(0.0)


def test_an_answer_that_comes_back_too_early_is_the_last_wrong_one():
    seen = drill()
    relapse = [DrillAnswer(6.0, "dns", "eu"), *seen.answers]
    figures = measure(
        Drill(
            "eu", "kill", 10.0, sorted(relapse, key=lambda one: one.at), seen.requests, seen.states
        )
    )
    assert figures.last_wrong_dns_s == 6.0
    assert figures.changes == 3


@pytest.mark.parametrize(
    ("region", "took_s", "ok"), [("eu", 0.3, True), ("eu", 0.01, False), ("", 0.3, False)]
)
def test_an_answer_that_arrives_after_the_end_of_the_fault_may_have_the_region(region, took_s, ok):
    seen = drill()
    answers = sorted(
        [*seen.answers, DrillAnswer(9.95, "front door", region, took_s)], key=lambda one: one.at
    )
    assert judge(replace(seen, answers=answers)).ok is ok


def test_all_clients_must_be_served_while_the_balancer_runs():
    requests = [DrillRequest(step / 100, "stubborn", step % 500 != 0) for step in range(1000)]
    assert judge(drill("servers", requests=requests)).missed == [
        "99.80% of stubborn clients' requests succeeded, the limit is 99.9%"
    ]
    assert judge(drill("kill", requests=requests)).ok, (
        "no balancer can serve them before their TTL is over"
    )


def test_a_lost_redis_may_cost_no_answer():
    seen = drill("redis-loss", moves_s=None)
    assert judge(seen).ok
    failed = Drill(
        "eu", "redis-loss", 10.0, [*seen.answers, DrillAnswer(5.0, "dns", "")], seen.requests, ()
    )
    assert judge(failed).missed == ["1 answers failed, the limit is 0"]


def test_a_region_that_flaps_goes_once_and_comes_back_once():
    assert judge(drill("flap")).ok
    answers = [
        DrillAnswer(step / 10, "dns", "eu" if step // 20 % 2 else "us") for step in range(100)
    ]
    assert judge(Drill("eu", "flap", 10.0, answers, drill().requests, ())).missed == [
        "the answer changed 4 times, the limit is 2"
    ]


def test_a_drill_without_requests_has_failed():
    assert "there were no requests" in judge(Drill("eu", "redis-loss", 10.0, (), (), ())).missed


ANSWERS = st.lists(
    st.builds(
        DrillAnswer,
        st.floats(-5, 30),
        st.sampled_from(["dns", "front door"]),
        st.sampled_from(["eu", "us", ""]),
    ),
    max_size=60,
)
REQUESTS = st.lists(
    st.builds(
        DrillRequest,
        st.floats(-5, 30),
        st.sampled_from(["honest", "stubborn", "front door"]),
        st.booleans(),
    ),
    max_size=60,
)


@given(st.sampled_from(DEMO_KINDS), ANSWERS, REQUESTS, st.floats(3, 25))
def test_whatever_was_seen_the_figures_are_of_the_fault_alone(kind, answers, requests, lasted_s):
    answers = sorted(answers, key=lambda one: one.at)
    report = judge(Drill("eu", kind, lasted_s, answers, requests, ()))
    figures = report.figures
    for value in (figures.decide_s, figures.last_wrong_dns_s, figures.last_wrong_front_s):
        assert value is None or 0 <= value < lasted_s
    assert figures.recovered_s is None or figures.recovered_s >= 0
    assert all(0 <= share <= 1 for share in figures.success.values())
    before = [one for one in answers if 0 <= one.at < lasted_s]
    assert measure(Drill("eu", kind, lasted_s, before, requests, ())).decide_s == figures.decide_s


@given(st.lists(st.floats(0, 100), min_size=1), st.floats(0.01, 1.0))
def test_a_percentile_is_a_value_that_so_many_do_not_exceed(values, share):
    found = percentile(values, share)
    assert found in values
    assert sum(value <= found for value in values) >= share * len(values) - 1e-9


def test_no_percentile_of_nothing():
    assert percentile([], 0.5) is None


def test_it_says_why_requests_failed_and_what_was_served_before():
    requests = [
        DrillRequest(
            step / 10,
            "honest",
            step < 0 or step % 3 > 0,
            "" if step % 3 else f"status 50{step % 2}",
        )
        for step in range(-20, 100)
    ]
    figures = measure(drill(requests=requests))
    assert figures.served_before == 1.0
    assert figures.failures == ["17 x status 500", "17 x status 501"]


def test_without_a_front_door_only_dns_is_judged():
    seen = drill()
    answers = [one for one in seen.answers if one.source == "dns"]
    assert judge(Drill("eu", "kill", 10.0, answers, seen.requests, seen.states)).missed == []


def test_requests_that_a_fence_keeps_in_a_region_without_servers_are_explained_and_fail_no_drill():
    seen = drill("servers", requests=[DrillRequest(1.0, "stubborn", False, "status 503")])
    assert not judge(seen).ok
    report = judge(replace(seen, is_host_fenced_in=True, notes=("reason",)))
    assert (report.ok, report.figures.success) == (True, {"stubborn": 0.0})
    assert ("no failover", "reason") in rows_of(report)
    assert not judge(replace(seen, kind="drain", is_host_fenced_in=True)).ok, (
        "a region that drains serves them itself"
    )
