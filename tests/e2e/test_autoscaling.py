"""Servers that come and go by load: real processes, started and ended by the demo's driver, or by a webhook."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from gslb.tools.demo.clients import get
from gslb.tools.demo.cluster import ProcessGroup
from gslb.tools.demo.scaler import pid_files
from tests.support.background_load import Load
from tests.support.node_processes import alive
from tests.support.sandbox import free_port, running, until

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


@pytest.fixture
def box(sandbox):
    """Region us-east, quick to decide."""
    sandbox.file("us-east.yaml").update(
        "balancer/pools/web/scaling",
        max=4,
        window="2s",
        up={"requests": 20},
        down={"requests": 5},
        cooldown={"up": "2s", "down": "2s"},
        drain="1s",
    )
    return sandbox


def scaling(box):
    return get(f"{admin(box)}/v1/scaling").json()


def admin(box):
    return f"http://127.0.0.1:{box.ports['9472']}"


def events(box, action):
    return [event for event in scaling(box)["events"] if event["action"] == action]


def serving(box):
    """Who answers, asked often enough for everybody's turn."""
    url = f"http://127.0.0.1:{box.ports['8102']}/"
    return {get(url, host="www.example.com").headers["x-server"] for _ in range(12)}


def scaled(box):
    """The ids of the driver's processes."""
    return [int(file.read_text().split()[0]) for file in pid_files(box.folder / "run").glob("*")]


def test_a_server_comes_with_the_load_and_goes_after_it(box):
    # a busy machine answers no more than 20 a second
    box.file("us-east.yaml").update(
        "balancer/pools/web/scaling", up={"requests": 6}, down={"requests": 2}
    )
    with running(box.cluster(), "us-east", "us-east-backends"):
        until(lambda: len(serving(box)) == 3, 20, "the declared servers")
        url = f"http://127.0.0.1:{box.ports['8102']}/"
        with Load(lambda: get(url, host="www.example.com")):
            until(lambda: len(serving(box)) == 4, 30, "a fourth server")
        (came,) = events(box, "up")
        assert (came["result"], came["servers"], came["desired"]) == ("done", 3, 4)
        assert "requests/s, over 6" in came["reason"]
        (pid,) = scaled(box)
        assert alive(pid)
        until(lambda: len(events(box, "terminate")) == 1, 30, "its end")
        assert events(box, "terminate")[0]["result"] == "done"
        assert "under 2" in events(box, "down")[0]["reason"]
        until(lambda: not alive(pid), 5, "the process")
        assert len(serving(box)) == 3
        assert (
            box.metric('gslb_scaling_events_total{action="up",pool="web",result="done"}', "9472")
            == 1
        )
        printed = json.loads(box.gslb("scaling", "--json", "--node", admin(box)).stdout)["node"]
        assert [event["action"] for event in printed["events"]] == [
            event["action"] for event in scaling(box)["events"]
        ]
        shown = box.gslb("scaling", "--node", admin(box)).stdout
        assert "3 of 3" in shown
        assert "was drained and terminated" in shown


def test_a_driver_that_fails_is_reported_and_retried_later(box):
    east = box.file("us-east.yaml")
    east.set("balancer/pools/web/scaling/driver/exec", ["sh", "-c", "echo no quota >&2; false"])
    east.set("balancer/pools/web/scaling/min", 4)
    with running(box.cluster(), "us-east", "us-east-backends"):
        until(lambda: bool(events(box, "up")), 20, "an event")
        (event,) = events(box, "up")
        assert event["result"] == "failed"
        assert "no quota" in event["outcome"]
        assert event["reason"] == "3 servers are fewer than min, 4"
        assert scaling(box)["pools"]["web"]["retry_after_s"] > 0
        assert len(serving(box)) == 3


class Cloud(BaseHTTPRequestHandler):
    """A driver by webhook. Its servers are members of the cluster, which start much sooner than those of the demo."""

    def do_POST(self):
        event, cloud = json.loads(self.rfile.read(int(self.headers["Content-Length"]))), self.server
        cloud.calls.append((event["action"], event["id"]))
        if event["action"] == "up":
            cloud.may_start.wait()
        with cloud.lock:
            request_ids = [server["id"] for server in cloud.servers.values()]
            if event["action"] == "up" and event["id"] not in request_ids:
                name = f"extra-{(port := free_port())}"
                command = [
                    sys.executable,
                    "-m",
                    "gslb.tools.demo.backends",
                    "us-east",
                    f"127.0.0.1:{port}",
                ]
                cloud.cluster.members[name] = ProcessGroup(name, command)
                cloud.cluster.start(name)
                cloud.servers[name] = {
                    "server_id": name,
                    "host": "127.0.0.1",
                    "port": port,
                    "id": event["id"],
                }
            elif event["action"] == "terminate" and cloud.servers.pop(
                name := event["server"]["server_id"], None
            ):
                cloud.cluster.kill(name)
            servers = [
                server
                for server in cloud.servers.values()
                if event["action"] == "list" or server["id"] == event["id"]
            ]
        body = json.dumps({"servers": servers}).encode()
        with contextlib.suppress(OSError):  # nobody waits for a late answer
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    def log_message(self, *_):
        pass


@pytest.fixture
def cloud(box):
    """The driver of us-east, which needs a fourth server."""
    with ThreadingHTTPServer(("127.0.0.1", free_port()), Cloud) as server:
        url = f"http://127.0.0.1:{server.server_port}/"
        box.file("us-east.yaml").update(
            "balancer/pools/web/scaling", min=4, driver={"webhook": url, "list": True}
        )
        box.constants["control.autoscaling.reconciler.RETRY_S"] = 2.0
        server.cluster = box.cluster()
        server.servers, server.calls, server.lock, server.may_start = (
            {},
            [],
            threading.Lock(),
            threading.Event(),
        )
        server.may_start.set()
        threading.Thread(target=server.serve_forever, args=(0.1,), daemon=True).start()
        yield server
        server.may_start.set()
        server.shutdown()
    server.cluster.stop()  # a server of a call that came in the end


def calls(cloud, action):
    """The ids of the driver's calls."""
    return [request_id for name, request_id in cloud.calls if name == action]


def kill_control(box):
    os.kill(
        next(
            process["pid"]
            for process in box.status("9472")["processes"]
            if process["role"] == "control"
        ),
        signal.SIGKILL,
    )


def alerts(box):
    return {alert["rule"]: alert["text"] for alert in box.status("9472")["alerts"]}


def test_a_new_control_goes_on_with_a_server_that_is_leaving(box, cloud):
    with running(cloud.cluster, "us-east", "us-east-backends"):
        until(lambda: len(serving(box)) == 4, 20, "a fourth server")
        box.file("us-east.yaml").update("balancer/pools/web/scaling", min=3, drain="60s")
        assert box.gslb("reload", "--node", admin(box)).returncode == 0
        until(
            lambda: scaling(box)["pools"]["web"]["terminating"] or not cloud.servers,
            30,
            "a server that leaves",
        )
        kill_control(box)
        until(lambda: not cloud.servers, 30, "its end")
        until(lambda: len(serving(box)) == 3, 10, "the declared servers")


def test_servers_of_a_late_driver_are_found_even_if_control_died_meanwhile(box, cloud):
    cloud.servers["theirs"] = {"server_id": "theirs", "host": "127.0.0.1", "port": 1, "id": ""}
    cloud.may_start.clear()
    with running(cloud.cluster, "us-east", "us-east-backends"):
        until(lambda: calls(cloud, "up"), 40, "a call for a fourth server")
        kill_control(box)
        cloud.may_start.set()
        until(lambda: len(serving(box)) == 4, 60, "the fourth server")
        (request_id,) = set(calls(cloud, "up"))
        (machine,) = scaling(box)["pools"]["web"]["machines"]
        assert machine["request_id"] == request_id
        until(
            lambda: "theirs at 127.0.0.1" in alerts(box)["unknown_servers"],
            20,
            "an alert of an unknown server",
        )
        assert calls(cloud, "terminate") == []


def test_the_driver_outside_the_demo_says_so():
    words = ["python3", "-m", "gslb.tools.demo.scaler"]
    environment = {key: value for key, value in os.environ.items() if key != "GSLB_DEMO_FOLDER"}
    environment["PATH"] = f"{Path(sys.executable).parent}:{environment['PATH']}"
    done = subprocess.run(
        words, input="{}", capture_output=True, text=True, env=environment, check=False
    )
    assert done.returncode != 0
    assert "docs/scaling.md" in done.stderr
