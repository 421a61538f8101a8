"""What people type in their first hour, in the folder of `gslb init`."""

import json
import re
import shutil
import socket
import ssl
import subprocess
import threading
from dataclasses import replace
from pathlib import Path

import pytest

from gslb import __version__
from gslb.admin import client
from gslb.cli.layout import echo
from gslb.tools.demo.clients import NoAnswer, get
from gslb.tools.drill.report import DrillRequest, evaluate
from tests.support.clusters.sandbox import free_port
from tests.support.control import sample_drill
from tests.unit.cli.cluster_folder import MAIN, gslb


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    directory = tmp_path_factory.mktemp("first")
    gslb(
        f"init {directory} --domain app.example.com --edge 192.0.2.53 "
        "--region Oslo 192.0.2.80 a:1 --region Rome 198.51.100.80 a:1 --agree-to-terms"
    )
    access = directory / "access.json"  # nothing listens at this edge
    access.write_text(access.read_text().replace("192.0.2.53:9470", f"127.0.0.1:{free_port()}"))
    return directory


@pytest.fixture(autouse=True)
def folder(original, tmp_path, monkeypatch):
    monkeypatch.chdir(shutil.copytree(original, tmp_path / "cluster"))


@pytest.mark.parametrize(
    ("role", "typed", "name"),
    [("region", "rome", "rome"), ("region", "eu-west", "oslo"), ("edge", "edge-1", "edge-1")],
)
def test_no_node_starts_in_the_folder_and_the_advice_works(role, typed, name, monkeypatch):
    started = []
    monkeypatch.setattr("gslb.cli.main.run_node", lambda _, **options: started.append(options))
    output = gslb(f"{role} --name {typed}", exit_code=2)
    assert output.startswith("gslb: this is the operator's folder")
    assert ("but oslo and rome" in output) == (typed != name)
    assert "secret" not in output and not started

    install, export, start = re.findall(r"^  gslb (.*)", output, re.MULTILINE)
    assert install == f"hosts install {name}"
    gslb(export)
    gslb(start)
    [options] = started
    assert options["name"] == name
    assert (options["directory"] / "node.key").exists()


@pytest.mark.needs("git")
def test_git_ignores_keys_anywhere_in_the_folder():
    Path("config/tls").mkdir()
    for name in ("config/cluster.key", "config/tls/privkey.pem", "node.key"):
        Path(name).write_text("secret")
    subprocess.run(["git", "init", "--quiet"], check=True)
    staged = subprocess.check_output(["git", "add", "--dry-run", "."], text=True)
    assert str(MAIN) in staged and "key" not in staged


@pytest.mark.parametrize("arguments", ["", "config", "--config config"])
def test_apply_finds_the_configuration(arguments):
    MAIN.write_text(f"unknown: 1\n{MAIN.read_text()}")
    assert f"{MAIN}:1: unknown" in gslb(f"apply {arguments}", exit_code=2)


def test_version_and_help_are_also_commands():
    assert __version__ in gslb("version")
    assert gslb("help") == gslb("--help")
    assert gslb("help hosts add") == gslb("hosts add --help")


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("drain oslo --for 10", "--for: '10' is not a duration"),
        ("drain oslo --for 0s", "--for: "),
        ("drain oslo --sessions-until soon", "--sessions-until: 'soon' is not a duration"),
        (f"drain oslo --reason {'x' * 5000}", "--reason: "),
        ("override force down oslo --for 10", "--for: '10' is not a duration"),
        ("override weight oslo 50% --for 10", "--for: '10' is not a duration"),
        ("status --node http://127.0.0.1:1 --all", "--node can't be combined"),
    ],
    ids=lambda text: text[:40],
)
def test_arguments_are_validated_before_a_node_is_asked(line, error, monkeypatch):
    monkeypatch.setattr(client, "request_json", lambda *_, **__: pytest.fail("a node was asked"))
    output = gslb(line, exit_code=2)
    assert output.startswith("Usage: ") and f"Error: {error}" in output


def test_status_says_that_remote_edges_do_not_respond():
    headline, edge = gslb("status", exit_code=2).splitlines()
    assert headline.startswith("No node responds")
    assert re.fullmatch(r"the edge at \S+: no node responds at \S+ Connection refused", edge)


@pytest.mark.parametrize(
    ("moves_s", "exit_code", "verdict"),
    [
        (2.0, 0, "passed: gslb stopped sending clients to eu after 1.9 s (limit: 8 s)"),
        (None, 1, "failed: DNS still returned eu at the end"),
    ],
)
def test_a_local_drill_begins_with_its_verdict(moves_s, exit_code, verdict, monkeypatch):
    cached = DrillRequest(
        5.0, "TTL-respecting", False, "the connection was closed", resolved_to="eu"
    )
    report = evaluate(replace(sample_drill.drill(moves_s=moves_s), requests=[cached]))
    monkeypatch.setattr("gslb.cli.drill.local_drill", lambda *_: report)
    output = gslb("drill oslo", exit_code=exit_code)
    assert output.startswith(verdict)
    assert "1 of 1 requests failed" in output and "connection was closed" not in output
    assert ("A client with a cached answer keeps connecting to eu" in output) == report.ok
    assert json.loads(gslb("drill oslo --json", exit_code=exit_code))["measurements"]["failures"]


def test_a_connection_that_ends_in_the_tls_handshake_is_described_in_plain_words():
    def hang_up():
        with listener.accept()[0] as connection:
            connection.recv(65536)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=hang_up)
        thread.start()
        url = f"https://127.0.0.1:{listener.getsockname()[1]}/"
        with pytest.raises(NoAnswer, match=r"the connection was closed$"):
            get(url, tls=ssl.create_default_context(), timeout_s=30)
        thread.join()


def test_a_long_command_can_be_pasted_from_a_pipe(capsys, monkeypatch):
    monkeypatch.delenv("COLUMNS")
    monkeypatch.setattr("sys.__stdout__", None)  # no terminal, also with `pytest -s`
    words = ["drain", *["eu-west/web/web-1"] * 4, "--reason", "'new disks'", "--for", "1d"]
    echo(f"To repeat it, run: gslb {' '.join(words)}")
    introduction, *lines = capsys.readouterr().out.splitlines()
    assert (introduction, len(lines)) == ("To repeat it, run:", 2)
    script = 'gslb() { printf "%s\\n" "$@"; }\n' + "\n".join(lines)
    pasted = subprocess.check_output(["/bin/sh", "-c", script], text=True)
    assert pasted.splitlines() == [word.strip("'") for word in words]
