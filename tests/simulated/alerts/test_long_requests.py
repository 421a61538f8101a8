"""Long requests page when they are broken, and only then."""

import re
from functools import partial

import pytest

from tests.simulation.crowds import PATIENCE_S, Crowd, locate_crowds, start_crowds
from tests.simulation.helpers import start
from tests.simulation.outcomes import moved_share
from tests.simulation.programs import FiniteServer
from tests.simulation.trace import NEAREST
from tests.support.clusters.sandbox import ROOT
from tests.support.config.config_file import parse

LONG_S = PATIENCE_S - 1


def visit(new_cluster, **attributes):
    cluster = new_cluster()
    locate_crowds(cluster)
    cluster.file("gslb.yaml").set("services", {NEAREST: {"regions": cluster.topology.regions}})
    for name in cluster.topology.servers:
        cluster.servers[name] = cluster.add(name, partial(FiniteServer, workers=100))
    start(cluster)
    set_servers(cluster, **attributes)
    start_crowds(cluster, Crowd("dublin", 2, from_s=0, networks=10))
    return cluster


def set_servers(cluster, **attributes):
    for name in cluster.topology.servers_of("dublin"):
        vars(cluster.programs[name]).update(attributes)


@pytest.mark.long
def test_streams_that_stall_page_with_the_command_that_moves_their_clients(new_cluster):
    cluster = visit(new_cluster, delay_s=1, omits_length=True)
    cluster.wait(20)
    set_servers(cluster, stalls=True)
    cluster.until(lambda: cluster.notified("error_rate"), within_s=100, poll_s=1)

    status = cluster.status()
    [problem] = status.problems
    assert problem.level == "page"
    assert 'responses of pool web for "/" stall' in status.impact.text
    assert moved_share(cluster.trace.requests) == 0
    cluster.output(*re.search(r"`gslb (.+?)`", problem.text)[1].split())
    cluster.until(lambda: not cluster.problems(), within_s=75, poll_s=5)


@pytest.mark.long
def test_one_server_whose_streams_stall_pages_with_the_command_that_drains_it(new_cluster):
    cluster = visit(new_cluster, delay_s=1, omits_length=True)
    cluster.wait(30)
    cluster.programs["dublin-web-2"].stalls = True
    cluster.until(lambda: cluster.notified("error_rate"), within_s=100, poll_s=1)

    [problem] = cluster.status().problems
    assert problem.level == "page"
    [command] = re.findall(r"`gslb (.+?)`", problem.text)
    assert command == "drain dublin/web/dublin-web-2"
    cluster.output(*command.split())
    cluster.until(lambda: not cluster.problems(), within_s=75, poll_s=5)


@pytest.mark.long
@pytest.mark.parametrize(("usual_s", "level"), [(0, "page"), (LONG_S, "ticket")])
def test_slow_responses_page_only_if_they_used_to_be_quick(new_cluster, usual_s, level):
    cluster = visit(new_cluster, delay_s=usual_s)
    cluster.wait(30)
    set_servers(cluster, delay_s=LONG_S)
    cluster.wait(35)  # until most networks have had a slow response
    [problem] = cluster.status().problems
    assert (problem.rule, problem.level) == ("latency", level)


@pytest.mark.long
@pytest.mark.parametrize("has_route", [True, False])
def test_the_guides_route_keeps_abandoned_long_polls_from_counting_as_errors(
    new_cluster, has_route
):
    guide = (ROOT / "docs/howto/grpc.md").read_text().split("```yaml\n")[1].split("```")[0]
    [service] = parse(guide)["services"].values()
    routes = [route for route in service["http"]["routes"] if route["pool"] == "web"]
    cluster = new_cluster(servers_per_region=1)
    locate_crowds(cluster)
    cluster.file("gslb.yaml").set("services", {NEAREST: {"regions": cluster.topology.regions}})
    cluster.file("dublin.yaml").update("balancer", routes=routes if has_route else routes[-1:])
    for name in cluster.topology.servers:
        cluster.servers[name] = cluster.add(name, partial(FiniteServer, workers=100))
    start(cluster)
    set_servers(cluster, delay_s=25)  # longer than the visitors stay
    start_crowds(cluster, Crowd("dublin", 2, from_s=0, networks=10, paths=("/socket.io/poll",)))
    cluster.wait(50)
    assert ("errors" in cluster.status().impact.text) != has_route
