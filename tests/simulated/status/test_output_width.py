"""Every command fits 80 columns, and keeps names and addresses whole."""

import re
import shlex
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from gslb.cli.main import cli
from tests.simulation.recorder import SIZE, Recorder
from tests.simulation.trace import NEAREST

LONG_ID = "checkout-7d9f8b6c5d-x2k4p.storefront-production.svc"
LONG_ADDRESS = "2001:db8:1234:5678:9abc:def0:1234:5678"
# DNS records and YAML, which are pasted into files, and a suggested command or one of its options
DATA = re.compile(r".* IN [A-Z]+ .*| +[\w-]+: [\[{].*|--accept \S+| +`gslb [^`]+`")
# These print the same names at any width. `status` leaves out rows that don't fit the screen.
QUERIES = (
    "status --node",
    "history",
    "explain",
    "check",
    "servers",
    "alerts",
    "zone",
    "certificates",
)
CHANGES = ("add", "set", "reset", "remove", "silence", "unsilence", "test", "renew", "revoke")


def assert_fits(command, output):
    print(f"$ gslb {command}\n{output}")
    for line in output.splitlines():
        assert len(line) <= 80 or len(line.split()) == 1 or DATA.fullmatch(line), command
        assert not re.search(r"\w…|\w-$", line), command


def names(output):
    words = (word.strip('(),;:.`"') for word in output.split())
    return {word for word in words if re.search(r"[a-z][-./:]\w|\d\.\d+\.\d", word)}


def all_commands(command, *words):
    yield " ".join(words)
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from all_commands(command.get_command(context, name), *words, name)


class Reader(Recorder):
    """Plays the scenario of the recordings, which must have every command with `--json`, without that option."""

    def __init__(self, cluster, monkeypatch):
        super().__init__(cluster)
        self._monkeypatch = monkeypatch
        self.commands = set()

    def read(self, line, on="edge-1", columns=80):
        self._monkeypatch.setenv("COLUMNS", str(columns))
        output = self._cluster.gslb(*shlex.split(line), on=on).output
        if columns == 80 and line.strip() != "config":  # that prints files
            assert_fits(line, output)
        return output

    def _run(self, command, arguments="", *, on="edge-1"):
        line = f"{command} {arguments}"
        output = self.read(line, on)
        assert output and "Usage:" not in output, output
        if line == "status ":  # the recorder reads the state from it
            super()._run(command, on=on)
        else:
            self._outputs[command].append({})
        self.commands.add(command)
        if command.startswith(QUERIES) and not command.endswith(CHANGES):
            assert names(self.read(line, on, columns=1000)) <= names(output), line

    def _look(self):
        self._run(
            "servers add", f"pods --id {LONG_ID} --host {LONG_ADDRESS} --port 8080", on="dublin"
        )
        assert {f"pods/{LONG_ID}", f"[{LONG_ADDRESS}]:8080"} <= {
            *self.read("servers", "dublin").split()
        }
        self._run("explain", f"{NEAREST} --client {LONG_ADDRESS} --verbose")
        super()._look()
        self._run("servers remove", f"pods/{LONG_ID}", on="dublin")


@pytest.mark.long
def test_all_commands_fit_80_columns(new_cluster, monkeypatch):
    reader = Reader(new_cluster(**SIZE), monkeypatch)
    reader.play()
    assert {"status", "servers", "history", "explain", "check", "drill"} <= reader.commands


@pytest.mark.slow
def test_help_errors_and_the_commands_without_json_fit_80_columns(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("zone").write_text("@ 60 IN SOA a b 1 2 3 4 5\n@ 60 IN NS a\na 60 IN A 192.0.2.1\n")
    hosts = "--edge 192.0.2.53 --region Frankfurt 192.0.2.80 127.0.0.1:8000"
    exit_codes = {f"help {command}": 0 for command in all_commands(cli)} | {
        f"init --domain app.example.com {hosts} --agree-to-terms": 0,
        "hosts add --region Sydney 203.0.113.80 127.0.0.1:8000 --edge 203.0.113.53": 0,
        "hosts remove sydney --yes": 0,
        "hosts export nowhere out": 2,
        "zone import zone --into config --zone example.org": 0,
        "region --name eu-west": 2,
        "drain frankfurt --for 10": 2,
        "check nowhere": 2,
        "nonsense": 2,
    }
    for line, exit_code in exit_codes.items():
        result = CliRunner().invoke(cli, line, env={"COLUMNS": "80"}, catch_exceptions=False)
        assert_fits(line, result.output)
        assert result.exit_code == exit_code, line
