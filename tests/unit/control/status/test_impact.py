"""What the status says about the impact on clients."""

from dataclasses import replace

import pytest

from gslb.common.json_documents import to_json
from gslb.control.status.cluster_view import (
    cluster_view,
)
from gslb.control.status.impact import client_impact, impact_for_alerts
from gslb.model import Leadership, RegionStatus, State, Status
from gslb.model.maintenance import MaintenancePage
from gslb.model.problems import ProblemState
from tests.support.control.cluster_facts import (
    FAILS,
    NOW_S,
    event,
    facts,
    node,
    problem,
    region_facts,
    services,
)
from tests.support.control.problems import about

PLANNED = "The clients of www get the maintenance page"


def view(given):
    return to_json(cluster_view(given))


def impact(**changes):
    found = view(facts(**changes))
    said = found["impact"]
    return [said["text"], *said["unknown"]], said["level"], found["ok"]


def failing(*rows, **more):
    return {"requests_per_s": 100.0, "failing": [*rows], **more}


def test_problems_without_client_impact():
    assert client_impact(facts()).text == "No client impact"
    assert impact() == (["No client impact"], "ok", True)
    assert impact(problems=[problem("the disk is full")])[1:] == ("ok", True)
    assert impact(problems=[problem("only one edge is left", "page")])[1:] == ("unknown", False)


def test_a_page_without_measured_impact_is_the_headline():
    stale = replace(problem("It may be over", "page"), state=ProblemState.STALE)
    sentences, _, _ = impact(problems=[stale, problem("A page", "page"), problem("A ticket")])
    caveat = "The measured error rate is normal, but excludes failed connections"
    assert sentences == ["A page", caveat]


def test_a_ticket_follows_what_the_clients_get():
    found = cluster_view(facts(problems=[problem("A ticket")])).impact
    assert (found.text, found.cause) == ("The measured error rate is normal", "A ticket")


def headline_for(problems=(), **traffic):
    nodes = facts().nodes | {"eu-west/a": node("eu-west", traffic=failing(**traffic))}
    return cluster_view(facts(nodes=nodes, problems=problems)).impact


def test_the_cause_is_the_largest_problem():
    problems = [problem("An unrelated page", "page"), problem("An unrelated ticket")]
    assert headline_for(problems, failing=[FAILS]).cause is None
    for name in ("eu-west/web/web-1", "eu-west/web", "eu-west"):
        problems.append(replace(problem(name, "page"), subject=about(name)))
        assert headline_for(problems, failing=[FAILS]).cause == name


@pytest.mark.parametrize(
    ("count", "text"),
    [(3, "4 % errors seen by clients (last 10 s)"), (300, "300 requests wait for a server")],
)
def test_the_larger_of_the_failing_and_the_waiting_requests_comes_first(count, text):
    assert text in headline_for(failing=[FAILS], waiting=[["www", count, NOW_S]]).text


@pytest.mark.parametrize(
    ("rule", "subject", "text"),
    [
        ("error_rate", "eu-west/web", "www in eu-west: requests no longer fail"),
        ("error_rate", "us-east/web", "A page"),
        ("servers_down", "eu-west/web", "A page"),
    ],
)
def test_a_recovery_hides_no_other_page(rule, subject, text):
    page = replace(problem("A page", "page"), rule=rule, subject=about(subject))
    assert headline_for([page], recovered=[FAILS]).text == text


def lost(region, since_unix_s, level="page"):
    return replace(
        problem("down", level), rule="region_down", subject=about(region), since_unix_s=since_unix_s
    )


@pytest.mark.parametrize(
    "traffic",
    [
        pytest.param({"recovered": [FAILS]}, id="errors that have ended"),
        pytest.param({"forwarded": [["www", "slow", 0.5, 50, 0, {}, 0]]}, id="a spillover"),
    ],
)
def test_a_region_that_has_just_died_comes_first_with_its_own_time(traffic):
    found = headline_for([lost("us-east", NOW_S - 2)], **traffic)
    assert (found.text.split(".")[0], found.since_unix_s) == ("us-east is down", NOW_S - 2)


def test_a_recovery_does_not_hide_a_lost_region_that_is_still_a_ticket():
    found = headline_for([lost("us-east", NOW_S - 2, "ticket")], recovered=[FAILS])
    assert found.cause.startswith("us-east is down")


def test_two_regions_are_down_since_the_loss_of_the_second():
    found = headline_for([lost("us-east", NOW_S - 9000), lost("ap-south", NOW_S - 2)])
    assert found.since_unix_s == NOW_S - 2


def test_the_errors_of_a_few_networks_hide_nothing_else():
    few = ["api", 500.0, 0.9, NOW_S, [], True]
    assert headline_for(failing=[few]).level == "ok"
    assert headline_for(failing=[few, FAILS]) == headline_for(failing=[FAILS])
    assert headline_for(failing=[few], slow=[FAILS]) == headline_for(slow=[FAILS])
    assert headline_for([problem("A page", "page")], failing=[few]).text == "A page"


def test_silence_after_failures_is_no_recovery():
    found = headline_for(recovered=[FAILS], requests_per_s=0.0)
    assert found.text == "www in eu-west: no request has followed the failed ones"


def test_requests_that_are_forwarded_are_no_silence():
    found = headline_for(recovered=[FAILS], requests_per_s=0.0, received_per_s=5.0)
    assert found.text == "www in eu-west: requests no longer fail"


def test_a_leader_that_is_down_leaves_its_clients_unserved():
    down = replace(problem("", "page"), rule="region_down", subject=about("eu-west"))
    status = Status(leaders={"www": Leadership("eu-west")})
    found = cluster_view(facts(problems=[down], status=status)).impact
    assert found.text == "www: clients are sent to the last leader, which is down"
    assert (found.cause, found.since_unix_s) == ("eu-west is down", down.since_unix_s)


@pytest.mark.parametrize(
    ("other", "headline"),
    [
        (State.UP, "eu-west is down. Its clients now go to us-east"),
        (State.DRAINING, "eu-west is down"),
        (State.DOWN, "eu-west is down. No healthy region is left for service-0"),
    ],
)
def test_the_headline_sends_the_clients_of_a_failed_region_only_to_healthy_ones(other, headline):
    down = replace(problem("", "page"), rule="region_down", subject=about("eu-west"))
    states = {"eu-west": State.DOWN, "us-east": other, "without-services": State.UP}
    status = Status(regions={name: RegionStatus(state) for name, state in states.items()})
    assert (
        impact(problems=[problem("an older page", "page"), down], status=status)[0][0] == headline
    )


def test_failing_requests_are_summed_over_the_nodes_of_a_region_the_worst_service_first():
    api = ["api", 10.0, 0.5, NOW_S - 10, []]
    nodes = {
        "edge-1": node(),
        "eu-west/a": node("eu-west", traffic=failing(FAILS, api)),
        "eu-west/b": node(
            "eu-west", traffic=failing(["www", 300.0, 0.08, NOW_S - 60, [["IE", 0.9]]])
        ),
        "us-east/a": node("us-east"),
    }
    found = view(facts(nodes=nodes))
    assert [one["service"] for one in found["failing"]] == ["www", "api"]
    assert found["failing"][0]["error_rate"] == pytest.approx(0.07)
    assert found["impact"]["since_unix_s"] == FAILS[3]
    assert (
        found["impact"]["text"]
        == "www in eu-west: 7 % errors seen by clients (last 10 s), mostly from IE"
    )
    assert found["impact"]["others"] == 1
    assert found["failing"][1]["where"] == "eu-west/a"
    assert not found["ok"]
    everywhere = {name: node(one.region, traffic=failing(FAILS)) for name, one in nodes.items()}
    assert impact(nodes=everywhere)[0] == [
        "www in eu-west: 4 % errors seen by clients (last 10 s), mostly from GB; also in us-east"
    ]


def test_without_reports_of_an_edge_the_impact_is_unknown():
    dead = {
        "edge-1": node(state="unreachable", at_s=NOW_S - 60),
        "eu-west/a": node("eu-west"),
        "us-east/a": node("us-east"),
    }
    said = [
        "No edge is reporting, so DNS queries may get no answer",
        "The error rate at edge-1 is unknown: no recent report",
    ]
    assert impact(nodes=dead, node="eu-west/a") == (said, "unknown", False)
    assert impact(nodes=dead, node="eu-west/a", isolation_reason="Redis is unreachable")[1] == "ok"


def test_gaps_in_the_data_are_named():
    regions = facts().regions | {"ap-south": region_facts(State.UP, is_managed=False)}
    nothing = "The measured error rate is normal"
    unknown = "Health checks pass for ap-south; the error rate is unknown: an external load balancer is in use"
    assert impact(regions=regions) == ([nothing, unknown], "ok", True)
    regions["ap-south"] = region_facts(State.DOWN, is_managed=False)
    assert impact(regions=regions)[1:] == ("unknown", False)
    unreachable = facts().nodes | {
        "us-east/a": node("us-east", "unreachable"),
        "eu-west/b": node("eu-west", "unreachable"),
    }
    said = [
        "Health checks pass for us-east; the error rate is unknown: no node there is reporting",
        "The error rate at eu-west/b is unknown: no recent report",
    ]
    assert impact(nodes=unreachable) == ([nothing, *said], "ok", True)
    older = facts().nodes | {"us-east/a": node("us-east", traffic=None)}
    assert impact(nodes=older)[0][1].endswith("is unknown: no node has reported traffic yet")


def test_an_isolated_node_reports_only_its_own_view():
    found = view(
        facts(
            nodes={"edge-1": node()},
            edges=["edge-1", "edge-2"],
            isolation_reason="Redis is unreachable",
        )
    )
    assert (found["nodes"], found["missing"], found["impact"]["text"]) == (
        {"reporting": 1, "expected": 1},
        [],
        "",
    )
    unknown = "Health checks pass for eu-west and us-east; the error rate is unknown: Redis is unreachable"
    assert found["impact"]["unknown"] == [unknown]


def test_a_region_node_without_redis_does_not_speak_for_the_other_nodes_of_its_region():
    """Found by seed 7090, in which such a node named no gap while its peer didn't respond."""
    alone = {"node": "eu-west/a", "nodes": {"eu-west/a": node("eu-west")}}
    sentences, _, _ = impact(**alone, isolation_reason="Redis is unreachable")
    gap = "The error rate at any other node of eu-west is unknown: Redis is unreachable"
    assert gap in sentences


def test_no_region_is_left_only_if_all_are_down_and_none_counts_requests():
    def text(nodes, **states):
        status = Status(
            regions={name.replace("_", "-"): RegionStatus(state) for name, state in states.items()}
        )
        return impact(nodes={"edge-1": node()} | nodes, status=status)[0][0]

    down = {"eu_west": State.DOWN, "us_east": State.DOWN}
    assert text({}, **down) == "No healthy region is left for service-0"
    assert text({}, eu_west=State.DOWN, us_east=State.UP) == ""
    assert text({"eu-west/a": node("eu-west")}, **down) == "The measured error rate is normal"


def test_a_region_cannot_dilute_the_error_rate_of_another():
    nodes = facts().nodes | {
        "eu-west/a": node("eu-west", traffic=failing(["www", 100.0, 0.5, NOW_S, []])),
        "us-east/a": node("us-east", traffic=failing(["www", 1e9, 1e-9, NOW_S, []])),
    }
    assert impact(nodes=nodes)[0] == [
        "www in eu-west: 50 % errors seen by clients (last 10 s); also in us-east"
    ]


def test_the_errors_of_one_region_do_not_hide_those_of_another():
    invented = [[f"x{number}", 1e9, 1.0, NOW_S, []] for number in range(10)]
    nodes = facts().nodes | {
        "eu-west/a": node("eu-west", traffic=failing(*invented)),
        "us-east/a": node("us-east", traffic=failing(["www", 100.0, 0.5, NOW_S, []])),
    }
    assert impact(nodes=nodes)[0] == [
        "x0 in eu-west: 100 % errors seen by clients (last 10 s); also in us-east (www)"
    ]


def test_a_node_without_redis_cannot_tell_dead_regions_from_its_own_isolation():
    regions = {name: region_facts(State.DOWN) for name in ("eu-west", "us-east")}
    alone = {"nodes": {"edge-1": node()}, "regions": regions}
    assert impact(**alone)[0][0] == "No healthy region is left"
    assert (
        impact(**alone, isolation_reason="Redis is unreachable")[0][0]
        == "No healthy region is left, or edge-1 is cut off from the network"
    )


def with_traffic(**traffic):
    nodes = facts().nodes | {"eu-west/a": node("eu-west", traffic=failing() | traffic)}
    return {"nodes": nodes, "services": services(1)}


def test_without_requests_the_headline_claims_only_that_checks_pass():
    idle = {
        name: node(one.region, traffic={"requests_per_s": 0.0})
        for name, one in facts().nodes.items()
    }
    assert impact(nodes=idle) == (
        ["All health checks pass. There are no recent requests"],
        "ok",
        True,
    )


def test_slow_requests_are_an_impact():
    slow = with_traffic(slow=[["www", 100.0, 0.6, NOW_S, []]])
    assert impact(**slow) == (
        ["www in eu-west: 60 % of the requests are slow (last 10 s)"],
        "unknown",
        False,
    )


@pytest.mark.parametrize(
    ("dns_weight", "failed_per_s", "ending", "level"),
    [
        (
            1.0,
            2.0,
            "96 % of its clients are served by us-east, with 2 % errors seen by clients (last 10 s)",
            "page",
        ),
        (
            0.5,
            2.0,
            (
                "98 % of its clients are served by us-east, with 1 % errors seen by clients "
                "(last 10 s, including clients that DNS has moved)"
            ),
            "page",
        ),
        (
            1.0,
            0.0,
            "96 % of its clients are served by us-east, with 0 % errors seen by clients (last 10 s)",
            "unknown",
        ),
    ],
)
def test_the_headline_has_both_views_of_a_region_that_sends_its_clients_away(
    dns_weight, failed_per_s, ending, level
):
    moved = [["service-0", "slow", dns_weight, 100.0, failed_per_s, {"us-east": 96.0}, 0.0]]
    given = with_traffic(forwarded=moved, failing=[["service-0", 50.0, 0.9, NOW_S, []]])
    assert impact(**given) == ([f"eu-west is slow. {ending}"], level, False)
    assert impact(**given | {"services": services(2)})[0][0].startswith(
        "eu-west is slow for service-0."
    )


def test_a_spillover_does_not_hide_a_service_that_stays_slow():
    moved = [["www", "slow", 1.0, 100.0, 0.0, {"us-east": 96.0}, 0.0]]
    slow = [[name, 10.0, 1.0, NOW_S, []] for name in ("www", "api")]
    notices = view(facts(**with_traffic(forwarded=moved, slow=slow)))["notices"]
    assert notices == ["api in eu-west: 100 % of the requests are slow (last 10 s)"]


def test_retries_are_not_called_a_move():
    retried = [["service-0", "slow", 1.0, 100.0, 0.0, {"us-east": 30.0}, 30.0]]
    assert impact(**with_traffic(forwarded=retried))[0] == [
        "eu-west is slow. 30 % of its requests are retried in us-east, with 0 % errors seen by clients (last 10 s)"
    ]


@pytest.mark.parametrize(
    "traffic",
    [
        {"forwarded": [["service-0", "capacity", 1.0, 100.0, 0.0, {"us-east": 10.0}, 0.0]]},
        {"slow": [FAILS]},
        {"client_errors": [FAILS]},
    ],
)
def test_a_minor_impact_does_not_hide_a_page(traffic):
    given = facts(**with_traffic(**traffic), problems=[problem("The disk is full", "page")])
    assert cluster_view(given).impact.cause == "The disk is full"


def test_a_move_does_not_hide_a_service_that_fails_more():
    moved = [["service-0", "slow", 1.0, 100.0, 2.0, {"us-east": 96.0}, 0.0]]
    assert impact(**with_traffic(forwarded=moved, failing=[FAILS]))[0][0].startswith(
        "www in eu-west: 4 %"
    )


def test_a_move_without_failures_does_not_hide_that_no_edge_is_reporting():
    moved = [["service-0", "capacity", 1.0, 100.0, 0.0, {"us-east": 10.0}, 0.0]]
    given = with_traffic(forwarded=moved) | {"edges": ["edge-9"]}
    assert impact(**given)[0][0].startswith("No edge is reporting")


def test_the_headline_names_the_regions_that_have_taken_the_clients_of_a_failed_one():
    names = "eu-west", "us-east", "ap-south"
    [service] = services(1)
    regions = tuple(replace(service.regions[0], name=name) for name in names)
    states = {name: RegionStatus(State.DOWN if name == "eu-west" else State.UP) for name in names}
    given = {
        "problems": [replace(problem("", "page"), rule="region_down", subject=about("eu-west"))],
        "regions": dict.fromkeys(names, region_facts()),
        "services": [replace(service, regions=regions)],
        "status": Status(regions=states),
    }
    events = [
        event(NOW_S - 900, "clients", state="left", related=("ap-south",)),
        event(NOW_S - 800, state="up"),
        event(NOW_S - 5, "clients", state="left", related=("us-east",)),
    ]
    assert impact(**given)[0][0] == "eu-west is down. Its clients now go to other regions"
    assert impact(**given, events=events)[0][0] == "eu-west is down. Its clients now go to us-east"


def test_a_region_that_fails_its_checks_is_named_although_it_still_reports():
    regions = {"eu-west": replace(region_facts(), state=State.DOWN), "us-east": region_facts()}
    sentences, _, _ = impact(regions=regions)
    assert sentences == [
        "The measured error rate is normal",
        "Health checks fail for eu-west; unanswered requests aren't counted",
    ]


def in_maintenance(*problems):
    return facts(status=Status(maintenance={"www": MaintenancePage(0)}), problems=problems)


@pytest.mark.parametrize(
    ("problems", "headline"),
    [
        pytest.param([], PLANNED, id="alone"),
        pytest.param([problem("A ticket")], PLANNED, id="a ticket"),
        pytest.param([problem("A page", "page")], "A page", id="a page"),
        pytest.param([lost("us-east", NOW_S - 2)], "us-east is down", id="a lost region"),
        pytest.param([lost("us-east", NOW_S - 2, "ticket")], "us-east is down", id="just lost"),
    ],
)
def test_a_maintenance_is_named_once_and_after_anything_worse(problems, headline):
    found = cluster_view(in_maintenance(*problems))
    assert found.impact.text.startswith(headline)
    assert [found.impact.text, *found.notices].count(PLANNED) == 1
    assert not found.ok


def test_a_maintenance_is_not_the_impact_of_an_alert():
    assert impact_for_alerts(in_maintenance(problem("A page", "page"))) is None
    assert impact_for_alerts(in_maintenance(lost("us-east", NOW_S))).startswith("us-east is down")
