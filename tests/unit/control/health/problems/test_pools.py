"""When a pool has too many failed or slow requests."""

import pytest

from gslb.balancer.passive_health import PassiveHealth
from gslb.config.schema.alerts import RulesSection
from gslb.control.health.problems.pools import (
    current_failures,
    failing_pools,
    has_new_client_errors,
    is_significant,
    slow_pools,
)
from gslb.control.traffic.models import RequestStatistics, TrafficSummary
from gslb.health.passive.passive_checks import RequestCounts, RequestGroup, RequestSample, Vote
from gslb.model import Spillover
from tests.support.region_failover_plans import region_plan

WWW = "www.example.com"


@pytest.mark.parametrize(
    ("bad", "rate", "least_rate", "enough"),
    [
        (10, 1.0, 1.0, True),
        (9, 1.0, 1.0, False),
        (99, 0.9, 1.0, False),
        (99, 50.0, 50.0, True),
        (1, 0.1, 0.1, True),
    ],
)
def test_a_few_bad_requests_are_no_problem_unless_the_rule_is_about_small_pools(
    bad, rate, least_rate, enough
):
    assert is_significant(bad, rate, least_rate) == enough


def summary(**figures):
    healthy = {
        "requests_per_second": 100.0,
        "success_rate": 1.0,
        "p50": 0.1,
        "p95": 0.1,
        "p99": 0.1,
        "total_requests": 6000,
        "average_response_time": 0.1,
        "active_servers": 3,
    }
    return TrafficSummary(
        **healthy, window_s=60.0, pools={"web": RequestStatistics(**healthy | figures)}
    )


def outcomes_of_west(spillover):
    plan = region_plan("west", [], {"east": 1}, spillover=spillover)
    outcomes = PassiveHealth()
    outcomes.configure(plan, {})
    return outcomes


def problems(minute, recent, spillover=Spillover.OUTAGE):
    def summarize(within_s):
        return minute if within_s >= 60 else recent

    outcomes = outcomes_of_west(spillover)
    for at_s, traffic, duration_s in ((30, minute, 40), (60, recent, 20)):
        web = traffic.pools["web"]
        requests = round(web.requests_per_second * duration_s)
        failed = 0 if web.success_rate is None else round(requests * (1 - web.success_rate))
        counts = RequestCounts(requests, failed=failed)
        outcomes.add(1, [RequestSample(RequestGroup(WWW, "web"), counts, 0, ())], duration_s, at_s)

    rules = RulesSection()
    yield from failing_pools("eu", outcomes, 60, rules, lambda _: "for /cart", lambda _: "")
    yield from slow_pools("eu", summarize, outcomes, 60, rules)


def texts(**figures):
    return [problem.text for problem in problems(summary(**figures), summary(**figures))]


@pytest.mark.parametrize("fault", [{"success_rate": 0.8}, {"p95": 30.0, "p99": 30.0}])
@pytest.mark.parametrize("since", [{}, {"success_rate": None, "p95": None}], ids=["well", "idle"])
def test_a_fault_that_is_over_does_not_page(fault, since):
    [current] = problems(summary(**fault), summary(**fault))
    [past] = problems(summary(**fault), summary(**since))
    assert (current.level, past.level) == (None, "ticket")
    assert past.text.startswith("in the last minute, but not right now, ")
    assert past.text.endswith(current.text.partition("%")[2] or current.text)


def test_failures_and_latency_are_reported_with_their_figures():
    assert texts() == []
    assert texts(requests_per_second=0.0, success_rate=None, p50=None, p95=None, p99=None) == []
    assert texts(success_rate=0.8) == [
        (
            "pool web at {nodes} has 20.0 % errors seen by clients (last 60 s), "
            "nearly all of them for /cart"
        )
    ]
    [text] = texts(p95=30.0, p99=30.0)
    assert text.startswith("pool web is slow at {nodes}: p9") and " is 30.00 s; " in text


@pytest.mark.parametrize("spillover", Spillover)
def test_a_slow_pool_names_the_setting(spillover):
    slow = summary(p95=30.0, p99=30.0)
    [problem] = problems(slow, slow, spillover)
    assert f"with `spillover: {spillover}`" in problem.text


@pytest.mark.parametrize(
    ("errors", "requests", "usual_share", "is_new"),
    [(432, 911, 0.02, True), (330, 1000, 0.3, False), (50, 1000, 0.0, False), (9, 10, 0.0, False)],
)
def test_only_a_clear_rise_of_4xx_responses_is_reported(errors, requests, usual_share, is_new):
    assert has_new_client_errors(errors, requests, usual_share) is is_new


@pytest.mark.parametrize(
    ("requests", "failed_newest_first", "expected"),
    [
        (100, [30, 0, 0, 0, 0, 0], (30, 100, 10)),
        (30, [0, 2, 8, 0, 0, 0], None),
        (100, [0, 30, 30, 30, 30, 30], None),
        (100, [0, 0, 0, 0, 0, 6], None),
        (10, [0, 1, 1, 1, 1, 1], (5, 60, 60)),
        (60, [2, 3, 18, 2, 2, 3], (5, 120, 20)),
    ],
    ids=["new", "short", "repaired", "long over", "quiet", "after a peak"],
)
def test_the_error_rate_is_that_of_the_shortest_conclusive_time(
    requests, failed_newest_first, expected
):
    def delivered(last_s):
        steps = failed_newest_first[: last_s // 10]
        return {WWW: RequestCounts(requests * len(steps), failed=sum(steps))}

    assert current_failures(delivered, 60, 10).get(WWW) == expected


@pytest.mark.parametrize(("has_worked", "level"), [(False, "ticket"), (True, None)])
def test_two_failing_urls_page_only_if_they_have_worked(has_worked, level):
    outcomes = outcomes_of_west(Spillover.OUTAGE)
    paths = b"/xa", b"/xb"
    served = [Vote(n, 1, 0, 0, 0, paths[n % 2] if has_worked else b"/") for n in range(100, 250)]
    failing = [Vote(n, 1, 1, 0, 1, failed_path=paths[n % 2]) for n in range(24)]
    sample = RequestSample(RequestGroup(WWW, "web"), RequestCounts(174, 0, 24), 0, served + failing)
    for at_s in range(10):
        outcomes.add(1, [sample], 1, at_s)
    [problem] = failing_pools("eu", outcomes, 10, RulesSection(), lambda _: None, lambda _: None)
    assert problem.level == level


def test_a_pool_seems_repaired_only_if_its_requests_show_it():
    outcomes = outcomes_of_west(Spillover.OUTAGE)
    group = RequestGroup(WWW, "web")
    assert not outcomes.seems_repaired(group.key, 0)
    for at_s, failed in ((0, 1), (30, 0)):
        votes = [Vote(network, 1, failed, 0, failed) for network in range(5)]
        outcomes.add(1, [RequestSample(group, RequestCounts(5, 0, 5 * failed), 0, votes)], 1, at_s)
        assert outcomes.seems_repaired(group.key, at_s + 25) == (not failed)
