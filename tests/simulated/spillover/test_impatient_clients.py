"""What operators are told about clients that leave early. situations.txt has more on who moves."""

import asyncio
import math
from dataclasses import replace
from functools import partial

import pytest

from tests.simulation.cluster import Cluster
from tests.simulation.crowds import Crowd, locate_crowds, start_crowds
from tests.simulation.helpers import start
from tests.simulation.processes import clock
from tests.simulation.programs import HTTP_PORT, Program
from tests.simulation.trace import NEAREST
from tests.simulation.website import HEAVY_QUERY, STATIC_PATH, Behaviour, Website
from tests.support.http.http2_server import Call, serving

pytestmark = pytest.mark.long

USERS = Crowd("dublin", 4, from_s=0, networks=20, paths=("/page",))


def start_site(new_cluster, behaviour: Behaviour, *crowds: Crowd, routes=()) -> Cluster:
    cluster = new_cluster(region_count=2)
    locate_crowds(cluster)
    cluster.file("gslb.yaml").set("services", {NEAREST: {"regions": cluster.topology.regions}})
    for region in cluster.topology.regions if routes else ():
        cluster.file(f"{region}.yaml").update("balancer", routes=routes)
    for name in cluster.topology.servers:
        cluster.servers[name] = cluster.add(name, partial(Website, behaviour=behaviour))
    start(cluster)
    start_crowds(cluster, *crowds)
    return cluster


def test_the_status_shows_that_most_requests_are_unanswered(new_cluster):
    typing = replace(USERS, requests_per_s=12, patience_s=0.2)
    # A response within a second of the cancellation would still count as one.
    cluster = start_site(new_cluster, Behaviour(page_s=1.6), USERS, typing)
    cluster.wait(40)
    impact = cluster.status().impact
    assert "% of the requests end without a response" in impact.text
    assert impact.level == "ok"
    assert not cluster.trace.notifications


def test_impatient_clients_stay_if_the_other_region_hangs_too(new_cluster):
    files = replace(USERS, paths=(STATIC_PATH,))
    cluster = start_site(new_cluster, Behaviour(), replace(USERS, patience_s=1), files)
    cluster.wait(15)
    for website in cluster.servers.values():
        website.change(Behaviour(page_s=math.inf))
    cluster.wait(70)
    assert "errors seen by clients" in cluster.status().impact.text
    pages = {one.rule for one in cluster.trace.firing if one.level == "page"}
    # By chance, a trial may move clients for some seconds before the other region's errors show.
    assert pages - {"region_degraded"} == {"error_rate"}
    latest = [one.served_by for one in cluster.trace.requests if one.at_s > clock.elapsed_s - 10]
    assert latest.count("virginia") < latest.count("dublin") / 4  # the few networks of a trial


def test_a_page_for_abandoned_waits_first_recommends_a_longer_timeout(new_cluster):
    """As with Socket.IO, the long polls have the same path as quick requests."""
    polls = replace(USERS, requests_per_s=1.5, paths=("/page" + HEAVY_QUERY,), patience_s=4)
    cluster = start_site(new_cluster, Behaviour(), replace(USERS, requests_per_s=12), polls)
    cluster.wait(70)
    [problem] = [one for one in cluster.status().problems if one.rule == "error_rate"]
    assert problem.level == "page"
    assert "raise timeouts.slow" in problem.details[0]


def test_renewed_polls_move_and_page_nobody_if_their_route_may_be_slow(new_cluster):
    """Polls are answered at once while there are events. Then clients give each up after 15 s."""
    poll_route = {"match": {"path": "/updates"}, "pool": "web", "timeouts": {"slow": "1m"}}
    routes = [poll_route, {"match": {}, "pool": "web"}]
    cluster = start_site(new_cluster, Behaviour(), replace(USERS, requests_per_s=1), routes=routes)
    polls = replace(USERS, paths=("/updates",), patience_s=15)
    quiet_s = clock.elapsed_s + 15
    quiet_polls = replace(polls, from_s=quiet_s, paths=("/updates" + HEAVY_QUERY,))
    start_crowds(cluster, replace(polls, until_s=quiet_s), quiet_polls)
    cluster.wait(80)
    assert {one.served_by for one in cluster.trace.requests} == {"", "dublin"}
    assert not cluster.trace.notifications


class GrpcServer(Program):
    """The query of a call stands for its message: it can't be decoded, or is never answered."""

    port = HTTP_PORT

    async def main(self) -> None:
        await asyncio.start_server(
            partial(serving(self._answer), None), self.host.address, self.port
        )

    async def _answer(self, call: Call) -> None:
        if call.fields[":path"].endswith("?garbage"):
            call.head(
                fields=[("content-type", "application/grpc"), ("grpc-status", "13")], end=True
            )
        elif not call.fields[":path"].endswith(HEAVY_QUERY):
            call.head()
            await call.send(self.host.name.encode())  # crowds can't read trailers


@pytest.mark.parametrize(
    ("query", "shown"),
    [("?garbage", "errors seen by clients of a few networks"), (HEAVY_QUERY, "without a response")],
    ids=["garbage", "resets"],
)
def test_one_grpc_client_moves_and_pages_nobody(new_cluster, query, shown):
    cluster = new_cluster(region_count=2)
    locate_crowds(cluster)
    cluster.file("gslb.yaml").set("services", {NEAREST: {"regions": cluster.topology.regions}})
    for region in cluster.topology.regions:
        cluster.file(f"{region}.yaml").update(
            "balancer/pools/web", http2=True, health={"type": "tcp"}
        )
    for name in cluster.topology.servers:
        cluster.add(name, GrpcServer)
    start(cluster)
    stranger = replace(USERS, requests_per_s=12, networks=1, first_network=100)
    start_crowds(cluster, USERS, replace(stranger, paths=("/page" + query,), patience_s=0.5))
    cluster.wait(70)
    assert shown in cluster.status().impact.text
    assert {one.served_by for one in cluster.trace.requests} == {"", "dublin"}
    assert not [one for one in cluster.trace.notifications if one.level == "page"]
