"""A task that fails is started again, its work goes on, and the status and an alert report it."""

import asyncio
import json
from collections import Counter

from gslb.common import tasks
from gslb.health.check import BODY_MAX_BYTES
from tests.simulation.cluster import address
from tests.simulation.network import DNS_PORT
from tests.simulation.programs import HTTP_PORT


class Sabotage(Exception):
    """An exception that no code expects."""


def running_tasks(node):
    return node.call(tasks.current_tasks.get).running


def failure_count(node, name):
    failures = node.call(tasks.current_tasks.get).failures.recent()
    return sum(
        failure.count
        for failure in failures
        if (failure.task, failure.error) == (name, "Sabotage: boo")
    )


def raise_in(task):
    """Raise an exception at the place where a task waits."""
    awaited = task
    while isinstance(awaited, asyncio.Task):
        awaited = awaited._fut_waiter
    if awaited is not None and not awaited.done():
        awaited.set_exception(Sabotage("boo"))


def make_every_task_fail(cluster, node):
    """Check that each task of a node runs again after an exception, and return their names."""
    names = Counter(task.get_name() for task in running_tasks(node))
    sabotaged = set()

    def try_to_sabotage(name):
        # The task may be absent while its owner restarts, or may catch the exception of a request.
        candidates = [task for task in running_tasks(node) - sabotaged if task.get_name() == name]
        if not candidates:
            return False
        count = failure_count(node, name)
        raise_in(candidates[0])
        cluster.wait(0.01)
        if failure_count(node, name) == count:
            return False
        sabotaged.add(candidates[0])
        return True

    for name in sorted(names.elements()):  # each worker has tasks of its own with the same names
        cluster.until(lambda name=name: try_to_sabotage(name), within_s=2, poll_s=0.05)
    cluster.wait(2)
    assert names - Counter(task.get_name() for task in running_tasks(node)) == Counter()
    assert all("Sabotage: boo" in logged for logged in cluster.trace.exceptions)
    cluster.trace.exceptions.clear()
    return set(names)


def last_probe(cluster, region):
    return cluster.api("/status")["regions"][region]["evidence"]["probe"]["message"]


def test_every_task_of_an_edge_fails_and_goes_on(new_cluster):
    cluster = new_cluster(servers_per_region=1)
    cluster.file("gslb.yaml").set("edge/frontdoor/listen", [f"0.0.0.0:{HTTP_PORT}"])
    cluster.start()
    cluster.wait_ready()

    names = make_every_task_fail(cluster, cluster.nodes["edge-1"])
    assert names >= {
        "the evaluation",
        "probes of dublin",
        "probes of virginia",
        "receiver hook",
        "AlertManager",
    }
    assert {failure["task"] for failure in cluster.api("/status")["failed_tasks"]} >= names
    assert "process_failed" in [rule for rule, _ in cluster.problems()]
    assert "Sabotage: boo" in cluster.gslb("status").stdout
    assert cluster.resolve() == ["dublin"]
    cluster.kill("dublin")
    cluster.until(lambda: "Connection refused" in last_probe(cluster, "dublin"), within_s=2)


def test_every_task_of_a_region_fails_and_goes_on(new_cluster):
    cluster = new_cluster(servers_per_region=1)
    record = {"name": "servers", "type": "A", "data": address("dublin-web-1")}
    cluster.file("gslb.yaml").update("zones/example.com", records=[record])
    discovery = {
        "name": "servers.example.com",
        "type": "A",
        "port": HTTP_PORT,
        "resolvers": [f"{address('edge-1')}:{DNS_PORT}"],
    }
    cluster.file("dublin.yaml").add("balancer/pools/discovered", {"discover": discovery})
    cluster.start()
    cluster.wait_ready()

    names = make_every_task_fail(cluster, cluster.nodes["dublin-a"])
    assert names >= {
        "discovery for pool discovered",
        "probes of web/dublin-web-1",
        "ServerRegistry",
        "Autoscaler",
    }
    assert cluster.get("dublin").status == 200


def test_a_deeply_nested_response_does_not_stop_the_probes(new_cluster):
    """It once raised RecursionError, so the region was never probed again, and stayed up."""
    cluster = new_cluster()
    region = cluster.servers["virginia-web-1"]  # it poses as the region's node
    cluster.file("virginia.yaml").set("url", f"http://{region.host.address}")
    valid_body = json.dumps({"region": "virginia", "state": "up"})

    def respond_with(body):
        response = f"HTTP/1.1 200 OK\r\nContent-Length: {len(body)}\r\n\r\n{body}"
        region.receive = lambda _, transport: transport.write(response.encode())

    respond_with(valid_body)
    cluster.start("virginia-web-1", "edge-1")
    cluster.wait(2)
    assert cluster.api("/status")["regions"]["virginia"]["state"] == "up"
    respond_with("[" * BODY_MAX_BYTES)
    cluster.wait(2)
    respond_with(json.dumps({"region": "dublin"}))
    cluster.until(lambda: "dublin answers there" in last_probe(cluster, "virginia"), within_s=2)
