"""One list of problems from those of all nodes, some of which may be silent or have just started."""

import json
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.control.problems.merge import (
    OLDEST_S,
    ClusterProblem,
    NodeProblems,
    from_rows,
    merge,
    to_rows,
)
from gslb.control.problems.reports import PROBLEMS, ROWS_MAX
from gslb.model.problems import Aspect, ProblemState, Subject
from gslb.store.encoding import VALUE_MAX_BYTES
from tests.support.control.problems import about

REDIS = ClusterProblem(
    "store_unreachable", about("redis-1"), "ticket", 100.0, "redis-1 can't be reached from {nodes}"
)
REGIONS = ("eu", "us")


def merged(own, **problems):
    """The list of the node `own`; `eu_a` is the node eu/a, and `late_eu_a` the same, which is silent."""
    reports = {}
    for name, one in problems.items():
        node = name.removeprefix("late_").replace("_", "/")
        region = node.partition("/")[0] if "/" in node else ""
        reports[node] = NodeProblems(region, not name.startswith("late_"), one)
    return merge(own, reports, REGIONS)


def test_a_problem_that_many_see_is_one():
    late = replace(REDIS, since_unix_s=9000.0, level="page")
    [one] = merged("edge1", edge1=[late], edge2=[REDIS], eu_a=[REDIS]).values()
    assert (one.text, one.since_unix_s) == (
        "redis-1 can't be reached from edge1, edge2 and eu/a",
        9000.0,  # the page has begun later than the ticket
    )
    assert (one.nodes, one.level, one.stale) == (("edge1", "edge2", "eu/a"), "page", False)
    many = {f"edge{number}": [REDIS] for number in range(13)}
    assert (
        merged("edge1", **many)[REDIS.key].text
        == "redis-1 can't be reached from edge0, edge1, edge10 and 10 more"
    )


def test_problem_of_a_silent_node_stays_stale_unless_a_peer_can_observe_it():
    errors = replace(REDIS, rule="error_rate", subject=about("eu/web"))
    disk = replace(REDIS, rule="resource_shortage", subject=about("eu/a disk /var"))
    known = merged("edge1", edge1=[], late_eu_a=[errors, disk])
    assert {one.component: one.stale for one in known.values()} == {
        "eu/web": True,
        "eu/a disk /var": True,
    }
    assert merged("edge1", edge1=[], late_eu_a=[errors, disk], eu_b=[]).keys() == {disk.key}
    assert merged("edge1", edge1=[], late_edge2=[REDIS]) == {}, "this edge can reach it"


def test_a_node_of_a_region_says_nothing_about_others():
    problems = [
        replace(REDIS, rule="error_rate", subject=about(component))
        for component in ("us", "eu", "api@us", "us/b", "edge1")
    ]
    assert {component for _, component in merged("edge1", edge1=[], eu_a=problems)} == {"eu"}
    assert len(merged("edge1", edge1=[], edge2=problems)) == len(problems)
    assert len(merged("eu/a", eu_a=problems)) == len(problems), "its own list is its own"


def test_a_report_has_the_worst_problems_up_to_its_limit():
    problems = [
        replace(REDIS, subject=about(str(number)), since_unix_s=float(number), headline="é" * 60)
        for number in range(ROWS_MAX)
    ]
    worst = replace(REDIS, level="page", since_unix_s=5e9)
    rows = to_rows([*problems, worst])
    assert [row[1] for row in rows[:3]] == ["redis-1", "0", "1"]
    assert len(PROBLEMS.parse(rows)) == len(rows) == ROWS_MAX


def read_rows(rows, unix_s):
    return from_rows(PROBLEMS.parse(rows), unix_s)


def test_what_was_written_is_read():
    assert read_rows(json.loads(json.dumps(to_rows([REDIS]))), 200.0) == [REDIS]
    old, new = (replace(REDIS, since_unix_s=at) for at in (0, 1e9))
    assert [one.since_unix_s for one in read_rows(to_rows([new, old]), 1e7)] == [
        1e7 - OLDEST_S,
        1e7,
    ]


NAMES = [
    ("region_down", Subject(region="eu"), "eu"),
    ("error_rate", Subject(region="eu", pool="web"), "eu/web"),
    ("server_slow", Subject(region="eu", pool="web", server="a"), "eu/web/a"),
    ("address_down", Subject(region="eu", service="api", address="::1"), "api@eu ::1"),
    ("override_stale", Subject(region="eu", aspect=Aspect.FAILBACK), "eu failback"),
    ("process_failed", Subject(node="eu/a", aspect=Aspect.WORKERS), "eu/a workers"),
    ("node_unreachable", Subject(node="eu/unknown"), "eu/unknown"),
    ("clock_skew", Subject(node="edge1"), "edge1"),
    ("service_down", Subject(aspect="fence eu, us"), "fence eu, us"),
    ("store_unreachable", Subject(aspect="redis://a:1"), "redis://a:1"),
    ("rule_of_another_version", Subject(region="eu"), "eu"),
]


@pytest.mark.parametrize(("rule", "subject", "name"), NAMES)
def test_a_page_keeps_its_name_and_subject_in_a_report(rule, subject, name):
    problem = ClusterProblem(rule, subject, "page", 1.0, "It is down", ("a: b", "c"))
    [row] = json.loads(json.dumps(to_rows([problem])))
    assert row[:5] == [rule, name, "page", 1, "It is down"]
    assert read_rows([row], 9.0) == [problem]


def test_a_page_survives_fields_that_this_version_cannot_read():
    [problem] = read_rows([["region_down", "eu", "page", 1, "down", 1, 2, "new"]], 9.0)
    assert problem == ClusterProblem("region_down", Subject(aspect="eu"), "page", 1, "down")


@given(
    st.dictionaries(
        st.sampled_from(Subject.__slots__),
        st.sampled_from(["eu", "us", "edge1", "us/a", "eu/a@us", "api@us", "flapping"]),
        max_size=3,
    ),
    st.sampled_from([None, "eu", "us"]),
)
def test_a_forged_subject_does_not_pass_for_another_site(parts, name):
    row = ["region_down", name or Subject(**parts).name, "page", 1, "down", parts]
    for problem in merged("edge1", edge1=[], eu_a=read_rows([row], 9.0)).values():
        assert problem.subject.site not in {"us", "edge1"}
        assert problem.component not in {"us", "edge1", "us/a", "api@us"}


def test_a_full_report_of_long_problems_fits_into_a_value():
    subject = Subject(region="r" * 63, service="s" * 236)
    [row] = to_rows([replace(REDIS, subject=subject, details=("x" * 20,) * 99)])
    assert not PROBLEMS.validate([row]).dropped
    assert len(json.dumps(row)) * ROWS_MAX < VALUE_MAX_BYTES


@pytest.mark.parametrize("state", [ProblemState.RECOVERING, ProblemState.RECOVERED])
def test_a_problem_has_recovered_only_if_it_has_at_all_nodes(state):
    past = read_rows(to_rows([replace(REDIS, state=state)]), 200.0)
    assert merged("edge1", edge1=past, edge2=past)[REDIS.key].state is state
    assert merged("edge1", edge1=past, edge2=[REDIS])[REDIS.key].state is ProblemState.ACTIVE


@pytest.mark.parametrize("headline", ["Paris is slow", "Edge-1 was stopped", "EU can't reach it"])
def test_a_name_at_the_start_of_a_text_keeps_its_case(headline):
    assert replace(REDIS, subject=Subject(region="Paris"), headline=headline).text == headline


def test_no_command_travels_in_a_report():
    [row] = to_rows([replace(REDIS, command="gslb status")])
    assert "gslb status" not in row
    assert read_rows([[*row, "gslb status"]], 200.0) == [REDIS]


VALUES = st.none() | st.booleans() | st.floats() | st.text(max_size=3)
JSON = st.recursive(VALUES, lambda one: st.lists(one, max_size=8))


@given(
    JSON
    | st.lists(st.tuples(*[st.sampled_from(["page", "", "\n", 5, None, [], 1e999])] * 7).map(list))
)
def test_malformed_problem_rows_are_dropped(said):
    for one in read_rows(said, 1e9):
        assert one.component and one.level == "page" and one.since_unix_s <= 1e9


def test_a_text_names_its_nodes_only_once():
    [one] = merged("edge1", edge1=[], eu_a=[replace(REDIS, headline="{nodes}" * 42)]).values()
    assert one.text.count("{nodes}") == 41


def test_the_same_problems_at_all_nodes_of_a_region_count_once():
    problems = [replace(REDIS, subject=about(f"eu/{number}")) for number in range(20)]
    nodes = {f"eu_{number}": problems for number in range(64)}
    known = merged("edge1", edge1=[], **nodes)
    assert [len(one.nodes) for one in known.values()] == [64] * 20


def test_the_text_of_this_node_is_preferred_and_then_that_of_an_edge():
    problems = {name: [replace(REDIS, headline=name)] for name in ("eu_a", "us_a", "tokyo")}
    assert merged("us/a", **problems)[REDIS.key].text == "us_a"
    assert merged("edge1", edge1=[], **problems)[REDIS.key].text == "tokyo"


DOWN = ClusterProblem("servers_down", about("eu/web"), "page", 0.0, "1 is down", ("a: lost",))


@pytest.mark.parametrize(
    ("peer", "is_cut_off"),
    [
        ({"eu_a": []}, True),
        ({"late_eu_a": []}, False),
        ({"us_a": []}, False),
        ({"eu_a": [REDIS] * 50}, True),
    ],
)
def test_a_node_is_blamed_only_if_a_peer_is_known_to_reach_the_servers(peer, is_cut_off):
    text = merged("edge1", edge1=[], eu_b=[DOWN], **peer)[DOWN.key].text
    assert (text == "eu/b can't reach servers of web; eu/a can: a: lost") == is_cut_off


def test_the_loss_of_a_region_is_reported_despite_its_many_older_pages():
    services = [
        ClusterProblem("service_down", about(f"s{n}@eu"), "page", 0.0, "") for n in range(99)
    ]
    lost = ClusterProblem("region_down", about("eu"), "page", 9.0, "")
    assert [row.rule for row in to_rows([*services, lost])[:2]] == ["service_down", "region_down"]
