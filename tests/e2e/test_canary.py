"""Canaries and the processes of an edge. The other cases are in tests/simulation/test_canary.py."""

import os
import signal

import pytest

from gslb.admin import client
from gslb.tools.demo.clients import get
from tests.support.redis_server import RedisServer
from tests.support.sandbox import running, settled_status, until
from tests.support.small_sandbox import wait_for_nodes

pytestmark = [pytest.mark.e2e, pytest.mark.slow]
EDGES = "edge-1", "edge-2"


@pytest.fixture
def second_edge(small):
    """The admin URL of a second edge. A canary lasts longer than any test."""
    small.file("gslb.yaml").add("reload", {"canary": "1h"})
    return f"http://127.0.0.1:{small.add_edge('edge-2')['admin']}"


def configuration(admin_url):
    return settled_status(admin_url)["configuration"]


@pytest.mark.needs("redis-server")
def test_a_worker_that_dies_at_the_first_edge_stops_the_change(small, second_edge):
    small.constants["control.cluster.members.DISCOVERY_S"] = 2  # the test waits for reports
    with RedisServer() as redis, running(small.cluster(redis.url, edges=EDGES), *EDGES) as cluster:
        wait_for_nodes(2, small.admin, second_edge)
        until(small.region_of, 20, "the first edge's worker")
        old_version = configuration(small.admin)["version"]
        small.file("gslb.yaml").set("zones/example.com/ttl", "2h")
        for edge in reversed(EDGES):
            cluster.members[edge].process.send_signal(signal.SIGHUP)
        until(lambda: configuration(small.admin)["version"] != old_version, 20, "the canary")
        until(lambda: configuration(second_edge)["pending"], 20, "the second edge to wait")

        processes = small.status()["processes"]
        worker = next(process for process in processes if process["role"] == "worker")
        os.kill(worker["pid"], signal.SIGKILL)
        until(lambda: configuration(second_edge)["refused"], 20, "the second edge to refuse")
        assert "edge-1 has had a problem" in configuration(second_edge)["refused"]
        assert configuration(second_edge)["version"] == old_version


def test_a_configuration_stays_pending_when_control_dies_or_the_edge_restarts(small, second_edge):
    with running(small.cluster(edges=EDGES), "edge-2"):
        until(lambda: get(f"{second_edge}/v1/status").status == 200, 20, "the edge")
        old_version = configuration(second_edge)["version"]
        small.file("gslb.yaml").set("state/redis", ["redis://127.0.0.1:1"])
        assert client.request_json(second_edge, "/reload", method="POST")["pending"]

        def control_pid():
            return settled_status(second_edge)["processes"][0]["pid"]

        old_control = control_pid()
        os.kill(old_control, signal.SIGKILL)
        until(lambda: control_pid() != old_control, 20, "a new control")
        until(lambda: configuration(second_edge)["pending"], 20, "the new control to wait, too")
        assert configuration(second_edge)["version"] == old_version

        output = small.gslb_here("restart", "--node", second_edge).stdout
        assert (
            "all workers are ready, with the previous configuration\n"
            "edge-2: the new configuration is pending: edge-1 is the canary"
        ) in output
        assert "edge-2: needs a restart after that: state.redis\n" in output
