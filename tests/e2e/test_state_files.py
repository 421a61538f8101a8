"""Files of the state directory that are broken never stop a node, and one that can't be written is reported."""

import hashlib
import json
import os
import subprocess
import sys

import pytest

from gslb.tools.demo.clients import get
from tests.support.sandbox import FORK_SERVER, running, until

pytestmark = [pytest.mark.e2e]

PARTS = {  # as of another release, or written by hand: the checksum is right, the content isn't
    "last-good": {"regions": ["eu-west"]},
    "overrides": {"overrides": 7},
    "alerts": {"alerts": {"rule": 1}, "silences": 7},
    "scaling": {"pools": {"web": 7}},
    "discovered": {"web": {"id": 1}},
    "incarnation": {"incarnation": "x"},
    "session-secret": {"secret": None},
}
UNUSABLE = {"last-good", "overrides", "alerts", "scaling", "discovered"}


def spoil(folder):
    for name, value in PARTS.items():
        body = json.dumps(value).encode()
        (folder / name).write_bytes(
            b"gslb-state 1 %s\n%s" % (hashlib.sha256(body).hexdigest().encode(), body)
        )
    for file in folder.iterdir():
        if file.name not in {*PARTS, "lock"}:
            file.write_bytes(b"\x80\x05garbage" * 100)


def test_no_file_stops_a_start_and_a_full_disk_is_reported(small):
    small.constants["control.state_files.RETRY_S"] = 0.5
    nodes = ("edge-1", "eu-west", "eu-west-backends")
    url = f"http://127.0.0.1:{small.ports['8101']}/"

    def served():
        return small.region_of() == "eu-west" and get(url, host="www.example.com").status == 200

    with running(small.cluster(), *nodes):
        until(served, 20, "answers")
    folders = sorted((small.folder / "run/state").iterdir())
    for folder in folders:
        spoil(folder)
    with running(small.cluster(), *nodes) as cluster:
        until(served, 20, "answers in spite of the files")
        logs = cluster.log_tail("edge-1", 400) + cluster.log_tail("eu-west", 400)
        assert {name for name in PARTS if f"/{name} is corrupt" in logs} == UNUSABLE

        edge = next(folder for folder in folders if folder.name == "edge-1")
        obstacle = edge / ".alerts.new"  # in place of a full disk: this file can't be written now
        obstacle.mkdir()
        assert small.gslb("alerts", "silence", "flapping", "--for", "1h").returncode == 0
        until(
            lambda: "state_unsaved" in [one["rule"] for one in small.status()["alerts"]],
            10,
            "an alert",
        )
        assert small.status()["unsaved"].keys() == {"alerts"}
        obstacle.rmdir()
        until(lambda: small.status()["unsaved"] == {}, 20, "it to be saved after all")
        assert b"flapping" in (edge / "alerts").read_bytes()


def test_a_node_without_a_usable_disk_starts_and_says_so(small):
    """Nobody can make a folder in /proc, not even root."""
    small.file("gslb.yaml").set("state/directory", "/proc/gslb")
    words = [
        sys.executable,
        "-m",
        "gslb",
        "edge",
        "--name",
        "edge-1",
        "--config",
        str(small.config),
    ]
    with (small.folder / "log").open("w+") as log:
        edge = FORK_SERVER.popen(
            words,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            env=os.environ,
            start_new_session=False,
        )
        try:
            until(lambda: small.region_of() == "eu-west", 20, "answers")
            until(
                lambda: "state_unsaved" in [one["rule"] for one in small.status()["alerts"]],
                10,
                "an alert",
            )
            assert "the state is in memory" in small.status()["unsaved"]["/proc/gslb/edge-1"]
            assert (
                small.gslb(
                    "alerts", "silence", "flapping", "--for", "1h", "--node", small.admin
                ).returncode
                == 0
            )
            done = small.gslb_here("restart", "--node", small.admin)
            assert done.exit_code == 0, done.stderr
            until(lambda: small.region_of() != "", 10, "answers after a restart in place")
        finally:
            edge.terminate()
            edge.wait(30)
            print((small.folder / "log").read_text())
    # once for each program
    assert (small.folder / "log").read_text().count("ERROR state can't save /proc/gslb") <= 3
