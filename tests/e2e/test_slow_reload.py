"""Reloads that take long: the newest files win whatever happens meanwhile, and everybody gets the outcome."""

import contextlib
import json
import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from gslb.admin import client
from gslb.cli import reload
from tests.support.clusters.sandbox import running, until
from tests.support.clusters.small_sandbox import SmallSandbox

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


def send_to(box, region):
    steering = [{"failover": {"order": [region]}}]
    box.file("gslb.yaml").update(
        "services/www.example.com", steering=steering, failback="immediate"
    )


class SlowFile:
    """A configuration file that takes long to read, as on a busy disk: a FIFO in its place."""

    def __init__(self, path):
        self._path, self._text, self._writer = path, path.read_text(), -1
        path.unlink()
        os.mkfifo(path)

    def is_read(self):
        """Whether somebody has opened it, who waits there until `finish`."""
        try:
            self._writer = os.open(self._path, os.O_WRONLY | os.O_NONBLOCK)
        except OSError:  # nobody reads it
            return False
        return True

    def put_back(self):
        """Whoever opens it from now on gets the normal file."""
        self._path.unlink()
        self._path.write_text(self._text)

    def finish(self):
        """Lets the reader go on, if it still lives."""
        with contextlib.suppress(BrokenPipeError):
            os.write(self._writer, self._text.encode())
        os.close(self._writer)


@pytest.fixture
def box(tmp_path):
    """An edge sends all clients to ap-south."""
    sandbox = SmallSandbox(tmp_path, ap_south=True)
    send_to(sandbox, "ap-south")
    sandbox.file("gslb.yaml").add("reload", {"moves_max": "100%"})
    return sandbox


def reload_slowly(box, region, ask):
    """Starts a reload by `ask` that finds this region, and waits until it reads the last file."""
    slow = SlowFile(box.config / "us-east.yaml")
    send_to(box, region)
    asked = ask()
    until(slow.is_read, 15, "the slow file to be read")
    slow.put_back()
    return slow, asked


def post(box):
    """Sends the request, and doesn't wait for its outcome."""
    asked = box.own_socket()
    asked.request("POST", "/v1/reload")
    return asked


def outcome(asked):
    with contextlib.closing(asked), asked.getresponse() as reply:
        return reply.status, json.load(reply)


def test_the_last_reload_wins_and_all_that_wait_share_one(box):
    with running(box.cluster(), "edge-1") as cluster:
        until(lambda: box.region_of() == "ap-south", 20, "answers")
        slow, first = reload_slowly(box, "eu-west", lambda: post(box))
        send_to(box, "typo")
        others = [post(box) for _ in range(15)]
        send_to(box, "us-east")
        others += [post(box) for _ in range(15)]
        cluster.signal("edge-1", signal.SIGHUP)
        assert box.status()["reloads"] == {"ok": 0, "refused": 0}  # the node answers meanwhile

        slow.finish()
        applied = {"node": "edge-1", "ignores_edits": False}
        assert outcome(first) == (200, {"plan_generation": 2, **applied})
        outcomes = [outcome(one) for one in others]
        assert outcomes == [(200, {"plan_generation": 3, **applied})] * 30
        assert box.status()["reloads"] == {"ok": 2, "refused": 0}
        until(lambda: box.region_of() == "us-east", 5, "the newest files")


def test_the_command_waits_for_the_outcome_also_of_a_new_control(box, monkeypatch, capsys):
    monkeypatch.setattr(client, "TIMEOUT_S", 0.2)
    monkeypatch.setattr(reload, "PROGRESS_S", 0.1)
    with running(box.cluster(), "edge-1"), ThreadPoolExecutor() as pool:
        until(lambda: box.region_of() == "ap-south", 20, "answers")
        slow, code = reload_slowly(
            box,
            "eu-west",
            lambda: pool.submit(reload.reload_nodes, box.config, node=box.admin, as_json=False),
        )
        until(
            lambda: "still waiting after" in capsys.readouterr().err,
            10,
            "the command to report that it waits",
        )
        os.kill(box.status()["processes"][0]["pid"], signal.SIGKILL)
        assert code.result(30) == 0
        assert "edge-1: done" in capsys.readouterr().out
        until(lambda: box.region_of() == "eu-west", 5, "the new files")
        slow.finish()


def test_a_reload_goes_on_when_the_command_gives_up(box, monkeypatch, capsys):
    monkeypatch.setattr(reload, "RELOAD_MAX_S", 2.0)
    with running(box.cluster(), "edge-1"):
        until(lambda: box.region_of() == "ap-south", 20, "answers")
        slow, code = reload_slowly(
            box, "eu-west", lambda: reload.reload_nodes(box.config, node=box.admin, as_json=True)
        )
        assert code == 2
        assert "the reload isn't cancelled" in capsys.readouterr().out
        slow.finish()
        until(lambda: box.region_of() == "eu-west", 20, "the new files")


def hup(cluster):
    """Sends it as systemd does, only to the first process."""
    cluster.members["edge-1"].process.send_signal(signal.SIGHUP)


def test_a_hup_is_never_lost(box):
    with running(box.cluster(), "edge-1") as cluster:
        until(lambda: box.region_of() == "ap-south", 20, "answers")
        slow, _ = reload_slowly(box, "eu-west", lambda: hup(cluster))
        os.kill(box.status()["processes"][0]["pid"], signal.SIGKILL)
        until(lambda: box.region_of() == "eu-west", 20, "the new control to reload")
        slow.finish()

        before = box.status()["incarnation"]
        client.request_json(box.admin, "/restart", method="POST")
        send_to(box, "us-east")
        hup(cluster)
        until(lambda: box.status()["incarnation"] > before, 60, "the restart")
        until(lambda: box.region_of() == "us-east", 10, "the newest files")


def test_a_hup_during_the_start_does_not_end_the_node(box):
    cluster = box.cluster()
    slow = SlowFile(box.config / "us-east.yaml")
    with running(cluster, "edge-1"):
        until(slow.is_read, 15, "the start to read the slow file")
        slow.put_back()
        send_to(box, "us-east")
        hup(cluster)
        slow.finish()
        until(lambda: box.region_of() == "us-east", 20, "the newest files")
