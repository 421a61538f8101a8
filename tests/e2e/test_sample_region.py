"""`gslb region --name eu-west` in a fresh clone, where nobody has started the sample's servers."""

import contextlib
import re
import shlex
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from gslb.cli.sample import missing_servers_note
from gslb.tools.demo.clients import get
from tests.support.clusters.sandbox import ROOT, until

pytestmark = [pytest.mark.e2e, pytest.mark.slow]

REGION = [sys.executable, "-m", "gslb", "region", "--name", "eu-west"]
NOTE = "the sample's servers aren't running"
LOG = Path("output.log")


@pytest.fixture(autouse=True)
def in_sandbox(sandbox, monkeypatch):
    monkeypatch.chdir(sandbox.folder)


@contextlib.contextmanager
def started(command):
    with LOG.open("a") as log, subprocess.Popen(command, stderr=log) as process:
        try:
            yield
        finally:
            process.terminate()


def test_the_suggested_command_makes_the_region_serve(sandbox):
    Path("gslb").symlink_to(ROOT / "gslb")
    url = f"http://127.0.0.1:{sandbox.ports['8101']}/"
    with started(REGION):
        until(lambda: get(url).status == 502, 30, "the region fails")
        assert b"sample" not in get(url).body
        until(lambda: NOTE in LOG.read_text(), 30, "the note")

        [command] = re.findall(r"another terminal:\n(.+)", LOG.read_text())
        with started(shlex.split(command)):
            until(lambda: get(url).status == 200, 30, "the region serves")


def test_outside_a_clone_dead_servers_page_without_a_note():
    with started(REGION):
        until(lambda: "rule=servers_down alert_level=page" in LOG.read_text(), 30, "the page")
    assert NOTE not in LOG.read_text()


def test_the_sample_region_logs_no_note_while_one_of_its_servers_runs(sandbox):
    assert NOTE in missing_servers_note(sandbox.config, "eu-west")
    with socket.create_server(("127.0.0.1", sandbox.ports["9002"])):
        assert missing_servers_note(sandbox.config, "eu-west") is None


@pytest.mark.parametrize(
    ("file", "key", "value"),
    [
        ("gslb.yaml", "cluster", "shop"),
        ("eu-west.yaml", "balancer/pools/web/servers", [{"host": "127.0.0.2", "port": 1}]),
        ("eu-west.yaml", "capacity", "invalid"),
    ],
)
def test_an_edited_sample_gets_no_note(file, key, value, sandbox):
    sandbox.file(file).set(key, value)
    assert missing_servers_note(sandbox.config, "eu-west") is None


def test_an_unknown_region_gets_no_note(sandbox):
    assert missing_servers_note(sandbox.config, "eu-wets") is None
