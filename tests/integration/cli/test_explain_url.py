"""The command `gslb explain` with a URL: without a node, with an old one, and in the manual."""

import re
import shlex
from pathlib import Path

import pytest
from click.testing import CliRunner

from gslb.admin import client
from gslb.cli.main import cli
from tests.support.config.config_files import write
from tests.support.config.explained_site import FILES, SECRET
from tests.support.http.http_stub import StubHandler, http_stub

URL = "https://www.example.com/admin"


def gslb(*words):
    return CliRunner().invoke(cli, words, env={"COLUMNS": "120"})


class OldNode(StubHandler):
    def do_GET(self):
        self.server.seen.append((self.path, self.headers.get("X-Gslb-Headers")))
        self.reply(404, b'{"error": "it was not found; GET / lists the endpoints"}')


def test_an_old_node_is_named_as_the_cause_and_no_header_is_in_the_query():
    with http_stub(OldNode, seen=[]) as node:
        options = "--node", f"http://127.0.0.1:{node.server_port}", "-H", f"Cookie: {SECRET}"
        done = gslb("explain", URL, "--client", "192.0.2.7", *options)
    assert done.exit_code == 1
    assert "before 0.5.0, which can't explain URLs" in done.output
    target, field = node.seen[-1]
    assert SECRET not in target
    assert SECRET in field


def test_a_method_needs_a_url():
    done = gslb("explain", "www.example.com", "--client", "192.0.2.7", "-X", "POST")
    assert done.exit_code == 2
    assert "need a URL" in done.output


@pytest.fixture
def no_node(monkeypatch):
    def refuse(*_, **__):
        raise client.NodeUnreachable("nothing listens there", is_refused=True)

    monkeypatch.setattr(client, "request_json", refuse)


@pytest.mark.usefixtures("no_node")
def test_the_example_in_the_manual_is_the_output_for_files(tmp_path):
    manual = (Path(__file__).parents[3] / "docs/reference/health.md").read_text()
    command, documented = re.search(r"(?s)\$ gslb (explain http.*?)\n(.*?)```", manual).groups()
    files = {name: text.replace("127.0.0.0/28", "10.0.0.0/8") for name, text in FILES.items()}
    files = {name: text.replace("127.0.0.", "203.0.113.", 1) for name, text in files.items()}
    done = gslb(*shlex.split(command), "--config", str(write(tmp_path, files)))
    assert done.output.startswith(documented)
    assert "configuration files alone" in done.output
