"""The figures of the status agree with what clients get, and the simulator notices if they don't."""

from dataclasses import asdict, replace

import pytest

from gslb.control.status.cluster_responses import ClusterNodeCounts
from gslb.model import State
from tests.simulation.disturbance_player import play
from tests.simulation.disturbances import parse
from tests.simulation.invariant_figures import NO_REQUEST_SINCE, figures_are_true
from tests.simulation.trace import NEAREST


def played(new_cluster, name):
    scenario = parse(name)
    cluster = new_cluster(scenario.seed, **asdict(scenario.topology))
    trace = play(scenario, cluster)
    assert list(figures_are_true(scenario, trace)) == []
    return cluster


def violations_with(trace, falsify):
    """Return the violations of a run if each status had been changed by a function."""
    verdicts = [replace(one, status=falsify(one.status)) for one in trace.verdicts]
    return "\n".join(figures_are_true(None, replace(trace, verdicts=verdicts)))


def in_dublin(**changes):
    """Return a function that changes the known values in the row of Dublin, each by its function."""

    def falsify(status):
        dublin, *others = status.regions
        known = {name: value for name in changes if (value := getattr(dublin, name)) is not None}
        false = {name: changes[name](value) for name, value in known.items()}
        return replace(status, regions=[replace(dublin, **false), *others])

    return falsify


def with_more_failures(status):
    rows = [replace(row, requests_per_s=2 * row.requests_per_s) for row in status.failing]
    return replace(status, failing=rows)


FALSE_FIGURES = [
    ("requests_per_s of dublin", in_dublin(requests_per_s=lambda rate: rate * 2)),
    ("requests_per_s of dublin", in_dublin(requests_per_s=lambda rate: rate / 2)),
    ("error_rate of dublin", in_dublin(error_rate=lambda share: share * 0.9)),
    ("error_rate of dublin", in_dublin(error_rate=lambda share: max(share, 0.2))),
    ("received of dublin", in_dublin(received=lambda share: share * 0.9)),
    ("served of dublin", in_dublin(served=lambda share: share * 0.9)),
    ("dublin is draining, but DNS", in_dublin(state=lambda _: State.DRAINING)),
    ("the total error_rate", lambda one: replace(one, totals=replace(one.totals, error_rate=0.0))),
    (f"the failures of {NEAREST}", with_more_failures),
    (
        "in a cluster of 4",
        lambda one: replace(one, nodes=ClusterNodeCounts(reporting=4, expected=5)),
    ),
]


@pytest.mark.rule(21)
def test_the_figures_of_a_failing_region_are_true_and_false_ones_are_found(new_cluster):
    name = "errors:inf:check=shallow:spillover=off:event=force-down:event_s=40"
    cluster = played(new_cluster, name)
    for text, falsify in FALSE_FIGURES:
        assert text in violations_with(cluster.trace, falsify)
    assert cluster.trace.verdicts[-1].text == (
        f"{NEAREST} in dublin: the errors have ended, and an override keeps clients away"
    )


@pytest.mark.long
def test_forwarded_requests_follow_the_failed_ones(new_cluster):
    trace = played(new_cluster, "errors:inf:spillover=off:event=force-down:event_s=20").trace
    text = f"{NEAREST} in dublin: {NO_REQUEST_SINCE}"
    false = violations_with(trace, lambda one: replace(one, impact=replace(one.impact, text=text)))
    assert "although some have succeeded" in false


@pytest.mark.long
def test_a_dead_region_that_is_shown_as_up_is_found(new_cluster):
    trace = played(new_cluster, "crash:inf:manual").trace
    assert "dublin is up, although" in violations_with(trace, in_dublin(condition=lambda _: "up"))
    all_report = ClusterNodeCounts(reporting=4, expected=4)
    assert "are dead" in violations_with(trace, lambda one: replace(one, nodes=all_report))


@pytest.mark.long
def test_servers_that_answer_with_500_are_not_said_to_give_no_response(new_cluster):
    cluster = played(new_cluster, "errors:inf:check=shallow:spillover=always")
    [server] = cluster.api("/cluster/servers", search="dublin")["servers"]
    assert server["error_rate"] > 0
    assert server["no_response_share"] == 0
    none_forwarded = violations_with(cluster.trace, lambda one: replace(one, forwarded=()))
    assert "forwarded by dublin" in none_forwarded
