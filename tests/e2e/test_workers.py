"""A data worker or control that is killed or frozen is replaced; the others go on. Under load."""

import contextlib
import os
import select
import signal
import socket
import subprocess
import sys
from pathlib import Path

import dns.message
import pytest

from gslb.tools.demo.clients import get
from tests.e2e.support.node_processes import alive, workers
from tests.support.clusters.background_load import Load
from tests.support.clusters.sandbox import running, until

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


@pytest.mark.parametrize("role", ["edge", "region"])
def test_a_worker_is_replaced_while_the_others_go_on(small, role):
    small.file("gslb.yaml").set("edge/workers", 2)
    small.file("eu-west.yaml").set("balancer/workers", 2)
    nodes = ("edge-1",) if role == "edge" else ("eu-west", "eu-west-backends")
    node = nodes[0]

    def is_served():
        if role == "edge":
            return small.region_of() == "eu-west"
        return get(f"http://127.0.0.1:{small.ports['8101']}/", host="www.example.com").status == 200

    def ask():
        assert is_served()

    def replace(index, how):
        before = workers(small, node)
        with Load(ask) as load:
            load.wait_for(10)
            os.kill(before[index], how)
            until(
                lambda: workers(small, node).get(index) not in {None, before[index]},
                15,
                "a new worker",
            )
        assert len(load.failed) < load.done  # half the sockets were silent for a moment
        assert all(is_served() for _ in range(30))
        assert workers(small, node)[3 - index] == before[3 - index]

    with running(small.cluster(), *nodes) as cluster:
        until(lambda: is_served() and len(workers(small, node)) == 2, 20, "two workers")
        replace(1, signal.SIGKILL)
        replace(2, signal.SIGSTOP)
        # The supervisor has killed the second one itself.
        assert cluster.log_tail(node, 400).count("a lack of memory") == 1


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "frozen"])
def test_a_region_that_dies_together_with_the_prober_leaves_the_answers(small, how):
    def prober():
        return {one["title"]: one["pid"] for one in small.status()["processes"]}["prober"]

    with running(small.cluster()) as cluster:
        small.wait_ready()
        until(lambda: small.region_of() == "eu-west", 20, "DNS")
        before = prober()
        os.kill(before, how)
        cluster.kill("eu-west")
        until(lambda: small.region_of() != "eu-west", 20, "failover")
        assert prober() != before


def test_dns_goes_on_while_the_front_door_hangs(sandbox):
    with running(sandbox.cluster(), "edge-1"):
        until(lambda: sandbox.region_of() == sandbox.front_region() == "eu-west", 20, "the edge")
        dns = until(lambda: workers(sandbox, "edge-1"), 20, "a ready worker for DNS")
        http = until(lambda: workers(sandbox, "edge-1", "HTTP"), 20, "a ready worker for HTTP")
        assert (len(dns), len(http)) == (1, 1)
        assert Path(f"/proc/{http[2]}/comm").read_text() == "gslb-http-2\n"
        with Load(sandbox.region_of) as load:
            os.kill(http[2], signal.SIGSTOP)
            until(
                lambda: workers(sandbox, "edge-1", "HTTP").get(2) not in {None, http[2]},
                15,
                "a new front door",
            )
            load.wait_for(10)
        assert load.failed == []
        assert sandbox.front_region() == "eu-west"
        assert workers(sandbox, "edge-1") == dns


@pytest.mark.parametrize("serves", ["DNS", "HTTP"])
def test_one_client_that_pipelines_without_end_takes_nothing_from_others(sandbox, serves):
    if serves == "DNS":
        query = dns.message.make_query("nobody.example.com", "A").to_wire()
        message, port, ask = (
            len(query).to_bytes(2, "big") + query,
            sandbox.dns[1],
            sandbox.region_of,
        )
    else:
        message, port = b"GET / HTTP/1.1\r\nHost: www.example.com\r\n\r\n", sandbox.ports["8080"]
        ask = sandbox.front_region
    with running(sandbox.cluster(), "edge-1"):
        until(lambda: bool(ask()), 20, "the edge")
        before = workers(sandbox, "edge-1", serves)
        messages = memoryview(message * 20_000)
        with socket.create_connection(("127.0.0.1", port)) as client:

            def pipeline():
                readable, writable, _ = select.select([client], [client], [], 0.1)
                if writable:  # a send may take a part: the next one goes on from there
                    pipeline.at += client.send(
                        messages[pipeline.at % len(message) :], socket.MSG_DONTWAIT
                    )
                if readable:
                    assert client.recv(1 << 20)

            pipeline.at = 0
            with Load(pipeline, pause_s=0.0) as flood, Load(ask) as load:
                until(lambda: pipeline.at > 1_000_000, 20, "the flood")
                load.wait_for(30)
        assert load.failed == flood.failed == []
        assert workers(sandbox, "edge-1", serves) == before


def test_control_is_replaced_and_answers_never_stop(small):
    with running(small.cluster(), "edge-1", "eu-west", "eu-west-backends"):
        until(lambda: small.status()["regions"]["eu-west"]["state"] == "up", 20, "eu-west up")
        control = next(p["pid"] for p in small.status()["processes"] if p["role"] == "control")
        generation = small.status()["plan_generation"]
        with Load(small.region_of) as load:
            load.wait_for(5)
            os.kill(control, signal.SIGKILL)
            until(
                lambda: any(
                    p["role"] == "control" and p["pid"] != control and p["ready"]
                    for p in small.status()["processes"]
                ),
                15,
                "a new control",
            )
            load.wait_for(30)
        assert load.failed == []
        until(lambda: small.status()["regions"]["eu-west"]["state"] == "up", 20, "eu-west up again")
        assert small.status()["plan_generation"] > generation
        until(
            lambda: all(p["plan_generation"] > generation for p in small.status()["processes"]),
            10,
            "the new Plan",
        )


def test_a_worker_that_starts_while_control_is_away_serves_by_the_last_state(sandbox):
    with running(sandbox.cluster(), "edge-1"):
        until(lambda: sandbox.region_of() == "eu-west", 20, "DNS")
        worker = until(lambda: workers(sandbox, "edge-1")[1], 20, "a ready worker")
        control = sandbox.status()["processes"][0]["pid"]
        os.kill(control, signal.SIGSTOP)
        os.kill(worker, signal.SIGKILL)
        until(lambda: not alive(worker), 5, "the worker is gone")
        until(lambda: sandbox.region_of() == "eu-west", 8, "a new worker answers")
        # and not because control is back
        assert Path(f"/proc/{control}/stat").read_text().split()[2] == "T"


def test_explain_names_a_worker_that_is_behind(sandbox):
    with running(sandbox.cluster(), "edge-1") as cluster:
        (worker,) = until(lambda: workers(sandbox, "edge-1"), 20, "a worker").values()
        # the supervisor would replace the worker
        os.kill(cluster.members["edge-1"].process.pid, signal.SIGSTOP)
        os.kill(worker, signal.SIGSTOP)
        control = sandbox.status()["processes"][0]["pid"]
        os.kill(control, signal.SIGHUP)  # `gslb reload` would wait for the worker
        explain = "explain", "www.example.com", "--client", "81.2.69.142"
        until(
            lambda: "DNS worker 1 uses an outdated configuration" in sandbox.gslb(*explain).stdout,
            20,
            "explain",
        )


def test_an_edge_beside_four_busy_loops_starts_and_answers(sandbox):
    cpu = {min(os.sched_getaffinity(0))}
    busy = f"import os; os.sched_setaffinity(0, {cpu})\nwhile True: pass"
    with contextlib.ExitStack() as stack:
        for _ in range(4):
            stack.callback(stack.enter_context(subprocess.Popen([sys.executable, "-c", busy])).kill)
        cluster = stack.enter_context(running(sandbox.cluster(), "edge-1"))
        os.sched_setaffinity(cluster.members["edge-1"].process.pid, cpu)
        until(lambda: bool(sandbox.region_of()), 90, "DNS")
        assert "; replacing it" not in cluster.log_tail("edge-1", 400)


def test_children_die_with_their_parent(sandbox):
    with running(sandbox.cluster(), "edge-1") as cluster:
        until(lambda: bool(workers(sandbox, "edge-1")), 20, "a worker")
        pids = [p["pid"] for p in sandbox.status()["processes"]]
        cluster.members["edge-1"].process.kill()
        until(lambda: not any(alive(pid) for pid in pids), 5, "no child left")


@pytest.mark.slow
def test_the_status_shows_a_region_worker_that_has_not_applied_a_server_failure(small):
    """`Sandbox.status` relies on this. No generation changes when a server goes down."""

    def worker():
        processes = small.status("eu-west")["processes"]
        return next(process for process in processes if process["role"] == "worker")

    with running(small.cluster(), "eu-west-backends", "eu-west") as cluster:
        until(lambda: all(p["ready"] for p in small.status("eu-west")["processes"]), 20, "the node")
        pid = worker()["pid"]
        os.kill(cluster.members["eu-west"].process.pid, signal.SIGSTOP)  # it would replace it
        os.kill(pid, signal.SIGSTOP)
        cluster.kill("eu-west-backends")
        until(lambda: worker()["behind"], 20, "the worker to be behind")
        os.kill(pid, signal.SIGCONT)
        assert not worker()["behind"]
