"""A pool with `role: primary`, as its clients and its operator see it."""

import contextlib
import http.client

import pytest

from gslb.tools.demo.clients import NoAnswer
from tests.simulation.cluster import address
from tests.simulation.config_edits import remove_redis
from tests.simulation.helpers import (
    configure,
    node_report,
    node_status,
    region_states,
    reload,
    start,
    start_without_edge,
)
from tests.simulation.programs import HTTP_PORT
from tests.simulation.trace import NEAREST

NODE = "dublin-a"
POOL = "balancer/pools/web"
SERVERS = FIRST, SECOND, THIRD = "dublin-web-1", "dublin-web-2", "dublin-web-3"
CHECK = {"type": "http", "path": "/primary", "interval": "1s"}
CHANGE_S = 2.0  # a change of the role is noticed within this time
REPORT_S = 5.0
TCP = {"address": "0.0.0.0:5432", "tcp": "web"}


def run(new_cluster, *listeners, is_alone=True):
    """Start a cluster in which the only pool of dublin has a role, and FIRST is its primary.

    Its node decides the roles by itself, so most tests leave out the edge, virginia and Redis.
    """
    cluster = new_cluster(servers_per_region=3, region_count=1 if is_alone else 2)
    configure(cluster)
    file = cluster.file("dublin.yaml")
    file.update(POOL, role="primary", health=CHECK)
    file.update("balancer", listen=[f"0.0.0.0:{HTTP_PORT}", *listeners])
    set_primaries(cluster, FIRST)
    if is_alone:
        remove_redis(cluster)
        start_without_edge(cluster)
    else:
        start(cluster)
    cluster.wait(CHANGE_S)
    return cluster


def set_primaries(cluster, *names):
    for name in SERVERS:
        cluster.servers[name].statuses["/primary"] = 200 if name in names else 503


def states(cluster):
    return [server["state"] for server in node_status(cluster, NODE)["servers"].values()]


def problems(cluster):
    """Return what the edge shows, or else the node."""
    cluster.wait(REPORT_S)
    on = "edge-1" if cluster.is_running("edge-1") else NODE
    return [rule for rule, _ in cluster.problems(on)]


def test_a_standby_is_no_fault_and_a_dead_one_is_a_ticket(new_cluster):
    cluster = run(new_cluster, is_alone=False)
    assert states(cluster) == ["up", "standby", "standby"]
    assert {cluster.get("dublin").body.decode() for _ in range(4)} == {FIRST}
    assert "standby" in cluster.output("servers", on=NODE)
    assert "standby" in node_report(cluster, NODE)

    cluster.file("dublin.yaml").update(POOL, health=CHECK | {"expect": 200})
    reload(cluster, on=NODE)
    assert problems(cluster) == []
    assert node_status(cluster)["alerts"] == []  # or a live drill would not start
    assert "down" not in cluster.output("history", on=NODE)

    cluster.kill(THIRD)
    assert problems(cluster) == ["standby_down"]
    assert cluster.status().problems[0].level == "ticket"
    assert states(cluster) == ["up", "standby", "down"]
    assert "down" in cluster.output("history", on=NODE)

    cluster.output("drain", f"dublin/web/{THIRD}")
    assert problems(cluster) == []
    cluster.kill(FIRST)
    assert problems(cluster) == ["no_leader"]


def test_repeated_switchovers_stay_fast_and_are_not_flapping(new_cluster):
    cluster = run(new_cluster)
    for primary in (SECOND, FIRST) * 6:
        set_primaries(cluster, primary)
        cluster.wait(CHANGE_S)
        assert states(cluster) == ["up" if name == primary else "standby" for name in SERVERS]
    assert problems(cluster) == []


@pytest.mark.parametrize("is_tcp", [False, True])
def test_no_primary_or_several_are_reported_while_the_region_stays_up(new_cluster, is_tcp):
    listeners = [TCP] if is_tcp else []
    cluster = run(new_cluster, *listeners, is_alone=False)
    for primaries, expected in [
        ((), ["no_leader"]),
        ((FIRST, SECOND), ["several_leaders"] if is_tcp else []),
        (SERVERS, ["several_leaders"]),
    ]:
        set_primaries(cluster, *primaries)
        assert problems(cluster) == expected
        assert region_states(cluster)["dublin"] == "up"


def serving(cluster):
    cluster.wait(REPORT_S)
    return {cluster.get("dublin").body.decode() for _ in range(4)}


def replace_primary(cluster):
    """FIRST crashes, SECOND is promoted, and FIRST restarts as a primary."""
    cluster.kill(FIRST)
    set_primaries(cluster, FIRST, SECOND)
    cluster.wait(REPORT_S)
    cluster.start(FIRST)
    return cluster


@pytest.mark.rule(31)
def test_a_replaced_primary_stays_down_until_it_has_been_a_standby(new_cluster):
    cluster = replace_primary(run(new_cluster, TCP))
    assert serving(cluster) == {SECOND}
    assert states(cluster) == ["down", "up", "standby"]
    assert problems(cluster) == ["several_leaders"]
    assert cluster.logged(NODE, "stays down")

    cluster.file("dublin.yaml").update(POOL, health=CHECK | {"expect": 200})
    reload(cluster, on=NODE)
    assert serving(cluster) == {SECOND}

    set_primaries(cluster, SECOND)
    assert problems(cluster) == []
    assert states(cluster) == ["standby", "up", "standby"]
    set_primaries(cluster, FIRST)
    assert serving(cluster) == {FIRST}


def test_a_node_that_crashes_remembers_which_server_was_dead(new_cluster):
    cluster = run(new_cluster, TCP)
    cluster.wait(60)  # from now on, nothing else makes the node save its state
    cluster.kill(THIRD)
    cluster.wait(REPORT_S)
    cluster.kill(NODE)
    set_primaries(cluster, FIRST, THIRD)
    cluster.servers[FIRST].delay_s = 0.8
    cluster.start(THIRD, NODE)
    cluster.wait(REPORT_S)
    assert serving(cluster) == {FIRST}


def test_a_replaced_primary_stays_down_if_it_is_the_first_to_pass_after_an_outage(new_cluster):
    cluster = replace_primary(run(new_cluster, TCP))
    cluster.file("dublin.yaml").update(POOL, health=CHECK | {"timeout": "5s"})
    reload(cluster, on=NODE)
    for name in (FIRST, SECOND):
        cluster.kill(name)
        cluster.wait(REPORT_S)
    cluster.servers[SECOND].delay_s = 3.0
    cluster.start(FIRST, SECOND)
    cluster.wait(20)
    assert states(cluster) == ["down", "up", "standby"]


def test_a_replaced_primary_takes_over_if_its_successor_dies(new_cluster):
    cluster = replace_primary(run(new_cluster, TCP))
    cluster.kill(SECOND)
    assert serving(cluster) == {FIRST}
    cluster.start(SECOND)
    assert serving(cluster) == {FIRST}


def test_a_replaced_primary_does_not_take_over_while_its_successor_stalls(new_cluster):
    cluster = replace_primary(run(new_cluster, TCP))
    cluster.servers[SECOND].delay_s = 10.0
    cluster.wait(20)
    cluster.servers[SECOND].delay_s = 0.0
    assert serving(cluster) == {SECOND}


def test_one_error_of_a_replaced_primary_does_not_make_it_a_standby(new_cluster):
    cluster = replace_primary(run(new_cluster, TCP))
    set_primaries(cluster, SECOND)
    cluster.wait(1.5)
    set_primaries(cluster, FIRST, SECOND)
    assert serving(cluster) == {SECOND}


@pytest.mark.parametrize(("state", "server"), [("down", 1), ("up", 0)])
def test_an_operator_can_choose_a_replaced_primary(new_cluster, state, server):
    cluster = replace_primary(run(new_cluster, TCP))
    assert serving(cluster) == {SECOND}
    key = list(node_status(cluster, NODE)["servers"])[server]
    cluster.output("override", "force", state, f"dublin/{key}", on=NODE)
    assert serving(cluster) == {FIRST}


def test_a_node_that_has_missed_a_failover_uses_neither_primary(new_cluster):
    cluster = run(new_cluster, TCP)
    cluster.kill(NODE)
    set_primaries(cluster, FIRST, SECOND)
    cluster.start(NODE)
    assert "several_leaders" in problems(cluster)
    assert states(cluster) == ["down", "down", "standby"]
    assert "so does another primary" in node_report(cluster, NODE)
    set_primaries(cluster, SECOND)
    assert serving(cluster) == {SECOND}


@pytest.mark.parametrize(
    ("command", "server"), [("override force up", 0), ("override force down", 1), ("drain", 1)]
)
def test_an_operator_can_choose_between_two_primaries(new_cluster, command, server):
    cluster = run(new_cluster, TCP)
    set_primaries(cluster, FIRST, SECOND)
    cluster.wait(CHANGE_S)
    assert states(cluster) == ["down", "down", "standby"]
    key = list(node_status(cluster, NODE)["servers"])[server]
    cluster.output(*command.split(), f"dublin/{key}", on=NODE)
    assert serving(cluster) == {FIRST}


def test_a_primary_that_restarts_without_a_failover_returns(new_cluster):
    cluster = run(new_cluster, TCP)
    cluster.kill(FIRST)
    cluster.wait(REPORT_S)
    cluster.start(FIRST)
    assert serving(cluster) == {FIRST}


def test_an_application_server_returns_while_another_one_passes(new_cluster):
    cluster = replace_primary(run(new_cluster))
    assert serving(cluster) == {FIRST, SECOND}


@pytest.mark.parametrize(
    ("before", "after", "check_delay_s", "status"),
    [
        pytest.param([FIRST], [FIRST], 20, 200, id="busy"),
        pytest.param([FIRST, SECOND], [FIRST, SECOND], 20, 200, id="busy beside another"),
        pytest.param([FIRST], [SECOND], 20, 502, id="another takes over"),
        pytest.param([FIRST], [], 0, 502, id="standby"),
    ],
)
def test_a_write_is_aborted_only_if_its_server_has_lost_the_role(
    new_cluster, before, after, check_delay_s, status
):
    cluster = run(new_cluster)
    set_primaries(cluster, *before)
    cluster.wait(REPORT_S)
    server = cluster.servers[FIRST]
    writes = []

    def slow_down(head, _source):
        if head.startswith("POST"):
            writes.append(head)
            server.delay_s = 20
            set_primaries(cluster, *after)
        elif writes:
            server.delay_s = check_delay_s

    server.on_request = slow_down
    with contextlib.closing(http.client.HTTPConnection(address(NODE), timeout=30)) as client:
        while not writes:  # until it is the turn of FIRST
            client.request("POST", "/", headers={"Host": NEAREST})
            reply = client.getresponse()
            reply.read()
    assert reply.status == status
    assert states(cluster)[0] != "up"


def test_a_successor_gets_clients_only_when_a_slow_disk_has_the_replaced_primary(new_cluster):
    cluster = run(new_cluster, TCP)
    cluster.nodes[NODE].host.write_s = 12
    replace_primary(cluster)

    def is_served():
        with contextlib.suppress(NoAnswer):
            return cluster.get("dublin").body.decode() == SECOND

    cluster.until(is_served, within_s=30)
    cluster.kill(NODE)
    cluster.start(NODE)
    assert serving(cluster) == {SECOND}
