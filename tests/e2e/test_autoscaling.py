"""Servers that come and go by load: real processes, started and ended by the demo's driver."""

import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from gslb.demo.clients import get
from gslb.demo.cluster import ProcessGroup
from gslb.demo.scaler import pid_files
from tests.e2e.test_workers import Load, alive
from tests.support.constants import with_constants
from tests.support.redis_server import RedisServer
from tests.support.sandbox import free_port, running, until

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


@pytest.fixture
def box(sandbox):
    """Region us-east, quick to decide."""
    for old, new in (
        ("window: 10s", "window: 2s"),
        ("{up: 20s, down: 30s}", "{up: 2s, down: 2s}"),
        ("drain: 10s", "drain: 1s"),
        ("max: 6", "max: 4"),
        ("{requests: 300}", "{requests: 20}"),
        ("{requests: 50}", "{requests: 5}"),
    ):
        sandbox.edit("us-east.yaml", old, new)
    return sandbox


def scaling(box):
    return get(f"{admin(box)}/scaling").json()


def admin(box):
    return f"http://127.0.0.1:{box.ports['9472']}"


def events(box, action):
    return [one for one in scaling(box)["events"] if one["action"] == action]


def serving(box):
    """Who answers, asked often enough for everybody's turn."""
    url = f"http://127.0.0.1:{box.ports['8102']}/"
    return {get(url, host="www.example.com").headers["x-server"] for _ in range(12)}


def scaled(box):
    """The ids of the driver's processes."""
    return [int(file.read_text().split()[0]) for file in pid_files(box.folder / "run").glob("*")]


def test_a_server_comes_with_the_load_and_goes_after_it(box):
    box.edit("us-east.yaml", "{requests: 20}", "{requests: 6}")  # a busy machine answers no more than 20 a second
    box.edit("us-east.yaml", "{requests: 5}", "{requests: 2}")
    with running(box.cluster(), "us-east", "us-east-backends"):
        until(lambda: len(serving(box)) == 3, 20, "the declared servers")
        url = f"http://127.0.0.1:{box.ports['8102']}/"
        with Load(lambda: get(url, host="www.example.com")):
            until(lambda: len(serving(box)) == 4, 30, "a fourth server")
        (came,) = events(box, "up")
        assert (came["result"], came["servers"], came["wanted"]) == ("done", 3, 4)
        assert "requests/s, over 6" in came["why"]
        (pid,) = scaled(box)
        assert alive(pid)
        until(lambda: len(events(box, "end")) == 1, 30, "its end")
        assert events(box, "end")[0]["result"] == "done"
        assert "under 2" in events(box, "down")[0]["why"]
        until(lambda: not alive(pid), 5, "the process")
        assert len(serving(box)) == 3
        assert box.metric('gslb_scaling_events_total{action="up",pool="web",result="done"}', "9472") == 1
        told = json.loads(box.gslb("scaling", "--json", "--node", admin(box)).stdout)["node"]
        assert [one["action"] for one in told["events"]] == [one["action"] for one in scaling(box)["events"]]
        shown = box.gslb("scaling", "--node", admin(box)).stdout
        assert "3 of 3" in shown
        assert "has finished and is gone" in shown


def test_a_driver_that_fails_is_told_and_left_alone_for_a_while(box):
    box.edit("us-east.yaml", "[python3, -m, gslb.demo.scaler]", "[python3, -c, 'raise SystemExit(\"no quota\")']")
    box.edit("us-east.yaml", "min: 3", "min: 4")
    with running(box.cluster(), "us-east", "us-east-backends"):
        until(lambda: bool(events(box, "up")), 20, "an event")
        (event,) = events(box, "up")
        assert event["result"] == "failed"
        assert "no quota" in event["outcome"]
        assert event["why"] == "3 servers are fewer than min, 4"
        assert scaling(box)["pools"]["web"]["held_s"] > 0
        assert len(serving(box)) == 3


def test_a_new_control_goes_on_with_a_server_that_is_leaving(box):
    box.edit("us-east.yaml", "min: 3", "min: 4")
    with running(box.cluster(), "us-east", "us-east-backends"):
        until(lambda: len(serving(box)) == 4, 20, "a fourth server")
        (pid,) = scaled(box)
        box.edit("us-east.yaml", "min: 4", "min: 3")
        box.edit("us-east.yaml", "drain: 1s", "drain: 60s")
        assert box.gslb("reload", "--node", admin(box)).returncode == 0
        until(lambda: bool(scaling(box)["pools"]["web"]["leaving"]), 30, "a server that leaves")
        control = next(one["pid"] for one in box.status("9472")["processes"] if one["role"] == "control")
        os.kill(control, signal.SIGKILL)
        until(lambda: not alive(pid), 30, "its end")
        until(lambda: len(serving(box)) == 3, 10, "the declared servers")


# Starts servers like the demo's driver, but so late that its call has timed out, and notes every call.
LATE_DRIVER = """
import json, os, subprocess, sys, time
from pathlib import Path
from gslb.demo import scaler

folder, text = Path(os.environ[scaler.FOLDER]), sys.stdin.read()
event = json.loads(text)
if sys.argv[1:] == ["goes-on"]:
    time.sleep(1.5)
    scaler.come(event["region"], event["count"], event["id"], folder)
    raise SystemExit
with (folder / "calls").open("a") as calls:
    calls.write(f"{event['action']} {event['id']}\\n")
if event["action"] == "up":
    one = subprocess.Popen([sys.executable, __file__, "goes-on"], stdin=subprocess.PIPE, start_new_session=True)
    one.communicate(text.encode(), timeout=60)
elif event["action"] == "end":
    scaler.end(event["server"], folder)
else:
    print(json.dumps({"servers": [*scaler.servers(folder), {"server_id": "theirs", "host": "127.0.0.1", "port": 1}]}))
"""


def calls(box, action):
    """The ids of the driver's calls."""
    file = box.folder / "run/calls"
    lines = file.read_text().splitlines() if file.exists() else []
    return [line.partition(" ")[2] for line in lines if line.startswith(f"{action} ")]


@pytest.mark.parametrize("killed", [True, False])
def test_servers_of_a_late_driver_are_found_even_if_control_died_meanwhile(box, killed):
    (box.config / "late.py").write_text(LATE_DRIVER)
    wait = "" if killed else ", timeout: 1s"
    box.edit("us-east.yaml", "[python3, -m, gslb.demo.scaler], list: true", f"[python3, late.py], list: true{wait}")
    box.edit("us-east.yaml", "min: 3", "min: 4")
    cluster = with_constants(box.cluster(), {"balancing.reconciler.RETRY_S": 2.0})
    with running(cluster, "us-east", "us-east-backends"):
        until(lambda: len(calls(box, "up")) == 1, 40, "a call for a fourth server")
        if killed:
            control = next(one["pid"] for one in box.status("9472")["processes"] if one["role"] == "control")
            os.kill(control, signal.SIGKILL)
        until(lambda: len(serving(box)) == 4, 60, "the fourth server")
        assert len(scaled(box)) == 1
        (order,) = set(calls(box, "up"))
        (machine,) = scaling(box)["pools"]["web"]["machines"]
        assert machine["order"] == order

        def alerts():
            return {one["rule"]: one["text"] for one in box.status("9472")["alerts"]}

        until(lambda: "theirs at 127.0.0.1" in alerts().get("unknown_servers", ""), 20, "an alert of an unknown server")
        assert calls(box, "end") == []


def test_a_dead_server_is_replaced_at_max_but_not_if_half_of_the_pool_is_down(box):
    box.edit("us-east.yaml", "min: 3", "min: 4")
    box.edit("gslb.yaml", "cluster: example", "cluster: example\nalerts: {rules: {scaling_held: {for: 0s}}}")
    with running(box.cluster(), "us-east", "us-east-backends") as cluster:
        until(lambda: len(serving(box)) == 4, 40, "a fourth server")
        (pid,) = scaled(box)
        os.kill(pid, signal.SIGKILL)
        until(lambda: len(events(box, "end")) == 1 and len(serving(box)) == 4, 60, "another one in its place")
        assert "down for more than 2 s" in events(box, "up")[0]["why"]
        assert len(scaled(box)) == 1
        cluster.signal("us-east-backends", signal.SIGKILL)
        until(lambda: "scaling_held" in [one["rule"] for one in box.status("9472")["alerts"]], 30, "an alert")
        assert "3 of 4 servers are down" in scaling(box)["pools"]["web"]["problems"][0]
        assert len(events(box, "up")) == 2
        assert len(scaled(box)) == 1


def test_a_server_that_an_operator_removes_is_ended(box):
    box.edit("us-east.yaml", "min: 3", "min: 4")
    with running(box.cluster(), "us-east", "us-east-backends"):
        until(lambda: len(serving(box)) == 4, 40, "a fourth server")
        (pid,) = scaled(box)
        (machine,) = scaling(box)["pools"]["web"]["machines"]
        done = box.gslb("servers", "remove", f"web/{machine['server_id']}", "--node", admin(box))
        assert done.returncode == 0, done.stderr
        until(lambda: not alive(pid), 20, "its end")


def add_node(box, cluster, redis):
    """A second node of us-east; returns the URL of its admin API."""
    shutil.copytree(box.config, box.folder / "second")
    file = box.folder / "second/us-east.yaml"
    text, ports = file.read_text(), (free_port(), free_port())
    for sample, port in zip(("8102", "9472"), ports, strict=True):
        text = text.replace(str(box.ports[sample]), str(port))
    file.write_text(text)
    cluster.members["second"] = ProcessGroup("second", [
        sys.executable, "-m", "gslb", "region", "--name", "us-east", "--node-id", "second", "--redis", redis,
        "--config", str(file.parent), "--state-directory", str(box.folder / "run/state"),
    ])  # fmt: skip
    return f"http://127.0.0.1:{ports[1]}"


def test_two_nodes_of_a_region_start_one_server_and_both_use_it(box):
    box.edit("us-east.yaml", "min: 3", "min: 4")

    def registered(url):
        rows = json.loads(get(f"{url}/servers").body)["servers"]
        return [one["server_id"] for one in rows if one["origin"] == "registered" and one["state"] == "up"]

    with RedisServer() as redis:
        cluster = with_constants(box.cluster(redis.url), {"node.registry.region_peers.LOST_S": 7.0})
        second = add_node(box, cluster, redis.url)
        with running(cluster, "us-east", "second", "us-east-backends"):
            until(lambda: registered(admin(box)) and registered(admin(box)) == registered(second), 60, "one in both")
            (pid,) = scaled(box)
            assert json.loads(get(f"{second}/scaling").body)["pools"]["web"]["leader"] == "us-east/demo"
            cluster.kill("us-east")
            os.kill(pid, signal.SIGKILL)
            until(lambda: len(scaled(box)) == 1 and scaled(box) != [pid], 90, "the second node replaces it")


def test_the_driver_outside_the_demo_says_so():
    words = ["python3", "-m", "gslb.demo.scaler"]
    environment = {key: value for key, value in os.environ.items() if key != "GSLB_DEMO_FOLDER"}
    environment["PATH"] = f"{Path(sys.executable).parent}:{environment['PATH']}"
    done = subprocess.run(words, input="{}", capture_output=True, text=True, env=environment, check=False)
    assert done.returncode != 0
    assert "docs/scaling.md" in done.stderr
