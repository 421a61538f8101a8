"""The admin address gets a certificate by a reload, and local commands go on working."""

import contextlib
import http.client
import json
import socket
import ssl

import pytest
from click.testing import CliRunner

from gslb.cli.main import cli
from gslb.tools.demo.clients import get
from tests.support.clusters.sandbox import local_get, running, until
from tests.support.tls.certificates import Authority

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


@pytest.fixture
def edge(sandbox):
    """A running edge, and the token of its operator."""
    token = json.loads(CliRunner().invoke(cli, ["generate", "token", "ada", "--json"]).output)
    sandbox.file("gslb.yaml").add("admin", {"operators": {"ada": {"token": token["token"]}}})
    with running(sandbox.cluster(), "edge-1"):
        until(lambda: sandbox.status()["incarnation"], 20, "the edge")
        yield sandbox, token["secret"]


def https_status(box, token, context):
    connection = http.client.HTTPSConnection("127.0.0.1", box.admin_port("edge-1"), context=context)
    with contextlib.closing(connection):
        connection.request("GET", "/v1/status", headers={"Authorization": f"Bearer {token}"})
        with connection.getresponse() as response:
            return response.status


def test_a_reload_gives_the_address_a_certificate_and_commands_here_go_on(edge):
    box, token = edge
    authority = Authority(box.folder / "keys")
    first = authority.issue("edge-1.example.com", "127.0.0.1")
    trusting = ssl.create_default_context(cafile=str(authority.file))
    box.file("gslb.yaml").add("admin/tls", {"certificates": [first.pair]})
    assert box.gslb("reload", "--node", box.admin).returncode == 0
    assert https_status(box, token, trusting) == 200
    assert get(f"{box.admin}/metrics").status == 200  # HTTP, from this host
    assert local_get(f"{box.admin}/v1/status").status == 200

    def shown():
        with (
            socket.create_connection(("127.0.0.1", box.admin_port("edge-1")), 10) as raw,
            trusting.wrap_socket(raw, server_hostname="edge-1.example.com") as sock,
        ):
            return sock.getpeercert()["serialNumber"]

    before = shown()
    authority.issue("edge-1.example.com", "127.0.0.1").copy_to(first)
    until(lambda: shown() != before, 20, "the renewed certificate")
    [row] = box.status()["certificates"]
    assert row["problem"] == ""

    secure = box.admin.replace("http:", "https:")
    orders = ("drain", "eu-west"), ("reload",), ("undrain", "eu-west")
    for words, node in zip(orders, (("--node", secure), (), ("--node", box.admin)), strict=True):
        done = box.gslb(*words, *node)
        assert done.returncode == 0, (words, node, done.stdout, done.stderr)
        status = box.gslb("status", *node)
        assert "eu-west" in status.stdout, (node, status.stdout, status.stderr)
    box.file("gslb.yaml").remove("admin/tls")
    assert box.gslb("reload", "--node", box.admin).returncode == 0
    with pytest.raises(ssl.SSLError):
        shown()
