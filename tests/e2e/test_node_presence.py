"""A node that stops, starts or stays outside the cluster is seen at once, with the reason and the next step."""

import json
import re
import signal

import pytest

from gslb.admin.client import operator
from gslb.tools.demo.clients import get
from tests.support.redis_server import RedisServer
from tests.support.sandbox import running, until
from tests.support.small_sandbox import wait_for_nodes

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


def history(box):
    return box.gslb("history", "--subject", "edge-2").stdout


def problems(box):
    """Those about edge-2, by their rules."""
    return {
        one["rule"]: one
        for one in get(f"{box.admin}/v1/cluster").json()["problems"]
        if one["component"] == "edge-2"
    }


@pytest.mark.needs("redis-server")
def test_an_edge_that_is_stopped_is_a_problem_and_an_event(small):
    small.add_edge("edge-2")
    edges = "edge-1", "edge-2"
    with RedisServer() as redis, running(small.cluster(redis.url, edges=edges), *edges) as cluster:
        wait_for_nodes(2, small.admin)
        process = cluster.members["edge-2"].process
        process.send_signal(signal.SIGTERM)
        assert process.wait(20) == 0
        text = f"edge-2 was stopped by {operator()}; only edge-1 is left"
        until(lambda: text in " ".join(small.gslb("status").stdout.split()), 20, text)
        assert "edge-2 (stopped since" in " ".join(small.gslb("status").stdout.split())
        assert small.gslb("reload", "--node", small.admin).stdout.startswith("edge-1: ")
        found = problems(small)["node_missing"]
        assert (found["level"], found["command"]) == ("ticket", "gslb history --subject edge-2")

        cluster.start("edge-2")
        until(lambda: "node_missing" not in problems(small), 20, "edge-2 to be back")
        until(
            lambda: history(small).count("edge-2 starts with ") == 2,
            20,
            "both starts in the history",
        )
        assert re.search(rf"edge-2 is stopping: no new clients.* by {operator()}", history(small))


@pytest.mark.needs("redis-server")
def test_after_redis_was_added_the_edge_that_still_runs_without_it_is_named(small):
    """A reload, then a restart, as one does it: the second edge starts with the old files, as the first one tries."""
    other = f"http://127.0.0.1:{small.add_edge('edge-2')['admin']}"
    small.constants |= {"control.nodes.presence.SETTLED_S": 1, "control.nodes.presence.SURE_S": 1}
    small.file("gslb.yaml").add("reload", {"canary": "1h"})
    cluster = small.cluster(edges=("edge-1", "edge-2"))

    def start_again(edge):
        cluster.members[edge].process.terminate()
        assert cluster.members[edge].process.wait(30) == 0
        cluster.start(edge)

    with RedisServer() as redis, running(cluster, "edge-1", "edge-2"):
        wait_for_nodes(1, small.admin, other)
        small.file("gslb.yaml").set("state/redis", [redis.url])
        told = small.gslb("reload")
        assert "without Redis the result is unknown: this node waits until" in told.stdout, (
            told.stdout + told.stderr
        )
        assert "  needs a restart: state.redis changed\n" in told.stdout
        assert "  needs a restart after that: state.redis changed\n" in told.stdout
        told = small.gslb_here("restart", "--node", other)
        assert (
            "all workers are ready, with the previous configuration\n"
            "edge-2: the new configuration is pending: edge-1 is the canary" in told.stdout
        )
        assert "edge-2: needs a restart after that: state.redis\n" in told.stdout

        start_again("edge-1")
        until(lambda: "node_missing" in problems(small), 40, "edge-1 to miss edge-2")
        found = problems(small)["node_missing"]
        assert (
            found["text"]
            == "no reports from edge-2 have reached edge-1: it isn't running, or doesn't use the same Redis"
        )
        assert found["command"] == "gslb history --subject edge-2"
        # in place of the canary's end
        assert small.gslb("reload", "--skip-canary", "--node", other).returncode == 0
        assert (
            "edge-2: needs a restart: state.redis" in small.gslb("status", "--node", other).stdout
        )
        reason = json.loads(get(f"{other}/v1/cluster").body)["isolation_reason"]
        assert reason == "the configured Redis is used only after a restart"
        start_again("edge-2")
        until(lambda: "node_missing" not in problems(small), 20, "edge-2 to join the cluster")


def test_a_problem_that_is_over_has_its_end_in_the_history_before_its_alert_is_resolved(small):
    def reload(policy):
        small.file("gslb.yaml").set("services/www.example.com/steering", [policy])
        return small.gslb("reload", "--node", small.admin).returncode

    def wrong():
        told = json.loads(small.gslb("history", "--json").stdout)["problems"]
        return [one["to_unix_s"] for one in told if one["rule"] == "config_refused"]

    with running(small.cluster(), "edge-1"):
        until(lambda: small.status()["node"] == "edge-1", 20, "the edge")
        assert reload("nearst") == 2
        until(lambda: wrong() == [None], 20, "the alert")
        assert reload("nearest") == 0
        until(lambda: wrong() not in ([None], []), 10, "its end")
        states = {
            one["rule"]: one["state"]
            for one in json.loads(get(f"{small.admin}/v1/alerts").body)["alerts"]
        }
        assert states["config_refused"] == "ending"
