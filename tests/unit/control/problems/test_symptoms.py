"""A symptom joins a problem only if the problem explains it."""

from dataclasses import replace

import pytest

from gslb.control.problems.merge import ClusterProblem
from gslb.control.problems.symptoms import link_symptoms, without_symptoms
from gslb.model.problems import Aspect, ProblemState, Subject
from tests.support.control.problems import about

REGIONS = ("eu", "us")
LATER_S = 3600.0
EU = "region_down", "eu"


def explains(root, symptom, regions):
    problems = {
        key: ClusterProblem(key[0], about(key[1]), "page", 0.0, "") for key in (root, symptom)
    }
    return link_symptoms(problems, regions, LATER_S)[symptom].symptom_of == root


@pytest.mark.parametrize(
    ("problem", "symptom", "explained"),
    [
        (EU, ("service_down", "api@eu"), True),
        (EU, ("service_down", "api@us"), False),
        (EU, ("error_rate", "eu/web"), True),
        (EU, ("node_unreachable", "eu/a"), True),
        (EU, ("service_down", "fence eu"), False),
        (EU, ("capacity_short", "eu"), True),
        (EU, ("capacity_short", "cluster"), False),
        (EU, ("store_unreachable", "eu"), False),
        (EU, EU, False),
        (("region_down", "web"), ("error_rate", "us/web"), False),  # there is no such region
        (("server_slow", "eu/web/web-1"), ("latency", "eu/web"), True),
        (("server_slow", "eu/web/web-1"), ("latency", "eu/api"), False),
        (("server_slow", "eu/web/web-1"), ("error_rate", "eu/web"), False),
        (("server_failing", "eu/web/web-1"), ("error_rate", "eu/web"), True),
        (("servers_down", "eu/web"), ("capacity_short", "eu"), True),
        (("servers_down", "eu/web"), ("capacity_short", "us"), False),
    ],
)
def test_explains_matches_root_causes_to_their_symptoms(problem, symptom, explained):
    assert explains(problem, symptom, REGIONS) == explained


def made(*rows):
    return {
        (rule, component): ClusterProblem(rule, about(component), level, 0.0, text)
        for rule, component, level, text in rows
    }


PROBLEMS = made(
    ("error_rate", "eu/web", "page", "8 % fail"),
    ("region_down", "eu", "ticket", "region eu is down"),
    ("servers_down", "eu/web", "ticket", "3 of 3 servers are down: refused"),
    ("latency", "us/web", "ticket", "7 s"),
)


def test_root_cause_absorbs_its_symptoms_and_takes_their_worst_level():
    found = without_symptoms(link_symptoms(PROBLEMS, REGIONS, LATER_S))
    assert [(one.rule, one.level, one.text) for one in found] == [
        ("region_down", "page", "region eu is down: 3 of 3 servers are down: refused"),
        ("latency", "ticket", "7 s"),
    ]
    assert found[0].symptoms == (("error_rate", "eu/web"), ("servers_down", "eu/web"))


def linked_to(*problems):
    linked = link_symptoms({one.key: one for one in problems}, REGIONS, LATER_S)
    return linked[problems[-1].key].symptom_of


OVERLOAD = ClusterProblem("host_overloaded", about("eu/a"), "ticket", 0.0, "", nodes=("eu/a",))
NO_REDIS = ClusterProblem("store_unreachable", about("redis"), "ticket", 0.0, "", nodes=("eu/a",))


def test_a_timeout_is_a_symptom_if_only_overloaded_nodes_see_it():
    assert linked_to(OVERLOAD, NO_REDIS) == OVERLOAD.key
    assert linked_to(OVERLOAD, replace(NO_REDIS, nodes=("eu/a", "eu/b"))) is None
    assert linked_to(OVERLOAD, replace(NO_REDIS, rule="invalid_signature")) is None
    crash = replace(NO_REDIS, rule="process_failed", subject=about(OVERLOAD.component))
    assert linked_to(OVERLOAD, crash) is None
    assert linked_to(OVERLOAD, replace(crash, subject=about(f"{crash.component} workers")))
    assert (
        linked_to(
            ClusterProblem("region_down", about("eu"), "page", 0.0, "", nodes=("e",)),
            OVERLOAD,
            NO_REDIS,
        )
        == EU
    )


def test_a_stale_problem_hides_no_current_one():
    overload = replace(OVERLOAD, subject=about("edge-1"), nodes=("edge-1",))
    silent = replace(overload, rule="name_server_unreachable", nodes=("edge-2",))
    assert linked_to(overload, silent) == overload.key
    assert linked_to(replace(overload, state=ProblemState.STALE), silent) is None


def test_the_name_of_a_node_does_not_move_it_to_another_site():
    assert not explains(("region_down", "us"), ("host_overloaded", "eu/a@us"), REGIONS)
    assert explains(EU, ("host_overloaded", "eu/a@us"), REGIONS)
    silent = "name_server_unreachable", "edge-1"
    assert not explains(("node_unreachable", "eu/a@edge-1"), silent, REGIONS)


def test_each_of_thousands_of_symptoms_finds_its_own_cause():
    pools = [f"eu/pool-{number}" for number in range(2500)]
    problems = made(
        *(("server_failing", f"{pool}/a", "ticket", "") for pool in pools),
        *(("error_rate", pool, "page", "") for pool in pools),
    )
    roots = without_symptoms(link_symptoms(problems, REGIONS, LATER_S))
    assert {root.component: root.symptoms for root in roots} == {
        f"{pool}/a": (("error_rate", pool),) for pool in pools
    }


@pytest.mark.parametrize(
    ("rule", "subject", "since_s", "now_s", "is_symptom"),
    [
        ("node_unreachable", "edge-1", -3, LATER_S, True),
        ("node_unreachable", "edge-1", -300, 10, False),
        ("node_unreachable", "edge-1", 40, 50, False),
        ("node_unreachable", "us/a", 0, 10, False),
        ("no_leader", "us/db", 1, 59, True),
        ("no_leader", "us/db", 1, 61, False),
        ("error_rate", "us/web", 5, 59, True),
        ("error_rate", "us/web", 5, 61, False),
        ("error_rate", "us/web", -15, 10, False),
        ("pool_overloaded", "us/web", 5, 30, False),
        ("several_leaders", "us/db", 5, 30, False),
    ],
)
def test_what_fails_together_with_a_region_belongs_to_it(rule, subject, since_s, now_s, is_symptom):
    loss = ClusterProblem("region_down", about("eu"), "page", 0.0, "")
    other = ClusterProblem(rule, about(subject), "page", since_s, "")
    linked = link_symptoms({loss.key: loss, other.key: other}, REGIONS, now_s)
    assert linked[other.key].symptom_of == (EU if is_symptom else None)


@pytest.mark.parametrize("unix_s", [1.0, LATER_S])
def test_the_page_of_a_region_that_nat_hides_names_that_cause(unix_s):
    subject = Subject(region="eu", address="192.0.2.1", aspect=Aspect.NAT)
    hint = ClusterProblem("health_uncertain", subject, "ticket", 0.0, "enable hairpinning")
    problems = made((*EU, "page", "region eu is down")) | {hint.key: hint}
    [found] = without_symptoms(link_symptoms(problems, REGIONS, unix_s))
    assert found.text == "region eu is down: enable hairpinning"
