"""Rule 26: a node whose standard error is a full pipe starts, fails over, restarts and stops."""

import contextlib
import os
import signal
import subprocess
import sys

import pytest

from gslb.tools.demo.clients import get
from tests.e2e.support.node_processes import workers
from tests.support.clocks.wrong_clock import with_clock_site
from tests.support.clusters.constants import constants_environment
from tests.support.clusters.sandbox import FORK_SERVER, running, until
from tests.support.hosts.unread_output import UnreadOutput

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


@pytest.fixture
def output():
    with UnreadOutput("pipe") as output:
        output.fill()
        yield output


@contextlib.contextmanager
def edge_with(box, output):
    state = box.folder / "edge-state"
    options = ["--name", "edge-1", "--config", str(box.config), "--state-directory", str(state)]
    edge = FORK_SERVER.popen(
        [sys.executable, "-m", "gslb", "edge", *options],
        stdin=subprocess.DEVNULL,
        stdout=output.writer,
        stderr=output.writer,
        env=os.environ | constants_environment(box.constants) | with_clock_site(),
        start_new_session=True,
    )
    try:
        yield edge
    finally:
        edge.kill()
        edge.wait()


@pytest.mark.parametrize("count", [1, 0], ids=["workers", "single process"])
def test_an_edge_fails_over_and_later_reports_the_dropped_lines(small, output, count):
    small.file("gslb.yaml").set("edge/workers", count)
    small.constants["common.standard_error.PENDING_BYTES_MAX"] = 0
    regions = "eu-west", "eu-west-backends", "us-east", "us-east-backends"
    with running(small.cluster(), *regions) as cluster, edge_with(small, output):
        small.wait_ready()
        until(lambda: small.region_of() == "eu-west", 20, "the nearest region")
        cluster.kill("eu-west")
        until(lambda: small.region_of() == "us-east", 20, "the failover")
        assert small.metric('gslb_log_lines_total{log="node",result="dropped"}', "edge-1") > 0

        until(lambda: "lines of this log were dropped" in output.read(), 20, "the report")
        until(lambda: "edge-1 starts" in output.read(), 20, "the line that has waited")
        written = 'gslb_log_lines_total{log="node",result="written"}'
        until(lambda: small.metric(written, "edge-1") > 0, 20, "the count of written lines")


def test_an_edge_replaces_a_worker_restarts_and_stops(small, output):
    small.file("gslb.yaml").set("edge/workers", 1)

    def new_worker(old=None):
        [pid] = until(lambda: {workers(small, "edge-1")[1]} - {old}, 40, "a new worker")
        return pid

    with edge_with(small, output) as edge:
        first = new_worker()
        os.kill(first, signal.SIGKILL)
        second = new_worker(first)
        edge.send_signal(signal.SIGUSR2)
        new_worker(second)
        until(lambda: get(f"{small.admin}/healthz").status == 200, 20, "all workers")
        edge.terminate()
        assert edge.wait(60) == 0


def test_an_edge_with_a_wrong_configuration_exits(small, output):
    small.file("gslb.yaml").set("edge/workers", "many")
    with edge_with(small, output) as edge:
        until(lambda: edge.poll() == 2, 10, "the exit")
