"""The measurements and the verdict of a drill, with examples and properties."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.tools.drill.report import (
    LAST_WRONG_MAX_S,
    LOCAL_KINDS,
    Drill,
    DrillAnswer,
    DrillRequest,
    evaluate,
    failure_lines,
    measure,
    measurement_rows,
)
from tests.support.control.sample_drill import drill


def test_a_failover_is_measured():
    measurements = measure(drill())
    assert (measurements.detect_s, measurements.decide_s) == (2.1, 2.0)
    assert measurements.last_wrong_dns_s == measurements.last_wrong_front_door_s == 1.9
    assert measurements.recovered_s == pytest.approx(3.0)
    assert measurements.changes == 1
    assert measurements.success == {"TTL-respecting": 1.0, "TTL-ignoring": 1.0}
    assert evaluate(drill()).ok


def test_a_front_door_that_never_led_to_the_region_does_not_delay_its_return():
    seen = drill()
    answers = [
        answer if answer.source == "dns" else replace(answer, region="us")
        for answer in seen.answers
    ]
    assert measure(replace(seen, answers=answers)).recovered_s == pytest.approx(3.0)


def test_answers_that_change_too_late_or_never_fail_the_drill():
    late = evaluate(drill(duration_s=12.0, moves_s=LAST_WRONG_MAX_S + 0.5))
    assert [violation for violation in late.violations if "DNS returned eu for 8.40 s" in violation]
    never = evaluate(drill(moves_s=None))
    assert never.violations == [
        "DNS still returned eu at the end",
        "the front door still returned eu at the end",
    ]
    assert never.measurements.recovered_s == pytest.approx(0.0)


def test_an_answer_that_comes_back_too_early_is_the_last_wrong_one():
    seen = drill()
    relapse = [DrillAnswer(6.0, "dns", "eu"), *seen.answers]
    measurements = measure(
        Drill(
            "eu",
            "kill",
            10.0,
            sorted(relapse, key=lambda answer: answer.at),
            seen.requests,
            seen.states,
        )
    )
    assert measurements.last_wrong_dns_s == 6.0
    assert measurements.changes == 3


@pytest.mark.parametrize(
    ("region", "latency_s", "ok"), [("eu", 0.3, True), ("eu", 0.01, False), ("", 0.3, False)]
)
def test_an_answer_that_arrives_after_the_end_of_the_fault_may_have_the_region(
    region, latency_s, ok
):
    seen = drill()
    answers = sorted(
        [*seen.answers, DrillAnswer(9.95, "front door", region, latency_s)],
        key=lambda answer: answer.at,
    )
    assert evaluate(replace(seen, answers=answers)).ok is ok


def test_all_clients_must_be_served_while_the_balancer_runs():
    requests = [DrillRequest(step / 100, "TTL-ignoring", step % 500 != 0) for step in range(1000)]
    assert evaluate(drill("servers", requests=requests)).violations == [
        "99.80% of TTL-ignoring clients' requests succeeded, the limit is 99.9%"
    ]
    assert evaluate(drill("kill", requests=requests)).ok, (
        "no balancer can serve them before their TTL is over"
    )


def test_a_lost_redis_may_cost_no_answer():
    seen = drill("redis-loss", moves_s=None)
    assert evaluate(seen).ok
    failed = Drill(
        "eu", "redis-loss", 10.0, [*seen.answers, DrillAnswer(5.0, "dns", "")], seen.requests, ()
    )
    assert evaluate(failed).violations == ["1 answers failed, the limit is 0"]


def test_a_region_that_flaps_goes_once_and_comes_back_once():
    assert evaluate(drill("flap")).ok
    answers = [
        DrillAnswer(step / 10, "dns", "eu" if step // 20 % 2 else "us") for step in range(100)
    ]
    assert evaluate(Drill("eu", "flap", 10.0, answers, drill().requests, ())).violations == [
        "the answer changed 4 times, the limit is 2"
    ]


def test_a_drill_without_requests_has_failed():
    assert (
        "there were no requests" in evaluate(Drill("eu", "redis-loss", 10.0, (), (), ())).violations
    )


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
        st.sampled_from(["TTL-respecting", "TTL-ignoring", "front door"]),
        st.booleans(),
    ),
    max_size=60,
)


@given(st.sampled_from(LOCAL_KINDS), ANSWERS, REQUESTS, st.floats(3, 25))
def test_whatever_was_seen_the_figures_are_of_the_fault_alone(kind, answers, requests, duration_s):
    answers = sorted(answers, key=lambda answer: answer.at)
    report = evaluate(Drill("eu", kind, duration_s, answers, requests, ()))
    measurements = report.measurements
    for value in (
        measurements.decide_s,
        measurements.last_wrong_dns_s,
        measurements.last_wrong_front_door_s,
    ):
        assert value is None or 0 <= value < duration_s
    assert measurements.recovered_s is None or measurements.recovered_s >= 0
    assert all(0 <= share <= 1 for share in measurements.success.values())
    before = [answer for answer in answers if 0 <= answer.at < duration_s]
    assert (
        measure(Drill("eu", kind, duration_s, before, requests, ())).decide_s
        == measurements.decide_s
    )


def test_the_report_of_a_drill_says_why_requests_failed_and_what_was_served_before():
    requests = [
        DrillRequest(
            step / 10,
            "TTL-respecting",
            step < 0 or step % 3 > 0,
            "" if step % 3 else f"status 50{step % 2}",
        )
        for step in range(-20, 100)
    ]
    measurements = measure(drill(requests=requests))
    assert measurements.success_before == 1.0
    assert measurements.failures == ["17 x status 500", "17 x status 501"]


def test_without_a_front_door_only_dns_is_evaluated():
    seen = drill()
    answers = [answer for answer in seen.answers if answer.source == "dns"]
    assert evaluate(Drill("eu", "kill", 10.0, answers, seen.requests, seen.states)).violations == []


def test_requests_that_a_fence_keeps_in_a_region_without_servers_are_explained_and_fail_no_drill():
    seen = drill("servers", requests=[DrillRequest(1.0, "TTL-ignoring", False, "status 503")])
    assert not evaluate(seen).ok
    report = evaluate(replace(seen, is_host_fenced_in=True, notes=("reason",)))
    assert (report.ok, report.measurements.success) == (True, {"TTL-ignoring": 0.0})
    assert ("no failover", "reason") in measurement_rows(report)
    assert not evaluate(replace(seen, kind="partition", is_host_fenced_in=True)).ok, (
        "a region that drains serves them itself"
    )


def test_a_request_in_flight_at_the_start_counts_as_one_during_the_fault():
    served = DrillRequest(-1.0, "front door", True)
    hit = DrillRequest(-0.1, "front door", False, latency_s=0.2)
    measurements = measure(replace(drill(), requests=[served, hit]))
    assert (measurements.success_before, measurements.success) == (1.0, {"front door": 0.0})


@pytest.mark.parametrize(
    ("kind", "label", "result"),
    [
        ("kill", "last wrong answer of DNS", "1.90 s (limit: at most 8 s)"),
        ("kill", "success rate, TTL-ignoring clients", "100.00% (no limit)"),
        ("partition", "success rate, TTL-ignoring clients", "100.00% (limit: at least 99.9%)"),
        ("flap", "changes of the answer during the fault", "1 (limit: at most 2)"),
        ("redis-loss", "queries that the edge didn't answer", "0 (limit: 0)"),
    ],
)
def test_each_limit_is_beside_its_result(kind, label, result):
    assert (label, result) in measurement_rows(evaluate(drill(kind)))


def test_only_failures_with_a_cached_answer_are_called_unavoidable():
    requests = [
        DrillRequest(1.0, "TTL-ignoring", False, resolved_to="eu"),
        DrillRequest(3.0, "TTL-respecting", False, resolved_to="eu"),
        DrillRequest(4.0, "TTL-ignoring", False, resolved_to="eu"),
        DrillRequest(5.0, "TTL-respecting", False, resolved_to="us"),
        DrillRequest(6.0, "front door", False),
    ]
    total, *causes, _, _ = failure_lines(evaluate(drill(requests=requests)))
    assert total == "5 of 5 requests failed during the fault:"
    assert [" ".join(line.split()) for line in causes] == [
        "1 before the failover",
        "1 unavoidable: the TTL of the cached answer hadn't expired",
        "1 unavoidable: the client ignores the TTL",
        "2 after the failover, not because of a cached answer",
    ]
    assert measure(drill("partition", requests=requests)).failure_causes == {}


def slow_drill(forwarded, returned=lambda since_s: 2 * since_s):
    """100 clients of eu, which is slow for 40 s. The functions say how many are forwarded, and how many are back."""
    requests = []
    for step in range(-100, 4800):
        at, client = step / 40, step % 100
        is_away = client < forwarded(at) if at < 40 else client >= returned(at - 40)
        if at >= 0 and is_away:
            requests.append(DrillRequest(at, "TTL-respecting", True, region="us"))
        elif 0 <= at < 40:
            requests.append(DrillRequest(at, "TTL-respecting", False, "too slow"))
        else:
            requests.append(DrillRequest(at, "TTL-respecting", True, region="eu"))
    return drill("slow", 40.0, moves_s=None, states=(), requests=requests)


def test_a_slow_region_that_forwards_its_clients_passes_although_dns_keeps_it():
    report = evaluate(slow_drill(lambda at: 98 if at >= 10 else 0))
    assert report.violations == []
    assert {
        ("90% served by other regions", "12.50 s"),
        ("failed in the first 20 s", "51.00% (no limit)"),
        ("failed afterwards", "2.00% (limit: at most 10%)"),
        ("served by us afterwards", "98.00%"),
        ("recovered after the end of the fault", "45.00 s"),
    } <= set(measurement_rows(report))


def test_a_slow_region_that_keeps_too_many_clients_fails_the_drill():
    seen = slow_drill(lambda _: 80)
    report = evaluate(seen)
    assert report.violations == [
        "20.0% of the requests failed after the first 20 s, the limit is 10%"
    ]
    assert report.measurements.moved_s is None
    assert evaluate(replace(seen, is_host_fenced_in=True)).ok


def test_a_drill_expects_clients_to_stay_if_the_service_says_so():
    reason = "www has `spillover: off`"
    stayed = evaluate(replace(slow_drill(lambda _: 0), kind="errors", stays_because=reason))
    assert stayed.ok
    assert ("no failover", reason) in measurement_rows(stayed)
    moved = evaluate(replace(slow_drill(lambda _: 98), stays_because=reason))
    assert moved.violations == [f"us served clients, although {reason}"]


def test_clients_that_stay_away_after_the_fault_fail_the_drill():
    report = evaluate(slow_drill(lambda _: 98, returned=lambda _: 50))
    assert report.violations == ["the clients didn't return to eu"]


def test_the_first_responses_of_a_round_are_no_return():
    seen = slow_drill(lambda _: 98, returned=lambda _: 2)
    unfinished = [request for request in seen.requests if request.at < 50.04]
    assert measure(replace(seen, requests=unfinished)).recovered_s is None
