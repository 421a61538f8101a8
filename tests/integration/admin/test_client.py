"""The client of the admin API, against servers that answer, hang or send what a terminal must not get."""

import json
import socket

import pytest

from gslb.admin import client, unix_socket
from gslb.errors import GslbError
from tests.support.clusters.sandbox import free_port
from tests.support.http.http_stub import StubHandler, http_stub

EVIL = "\x1b]0;owned\x07\x9b31mup\u202e"


class Node(StubHandler):
    def do_GET(self):
        path = self.path.removeprefix("/v1")
        body = json.dumps(
            {"error": EVIL} if path == "/refuse" else {EVIL: [{"reason": EVIL, "age_s": 1}]}
        ).encode()
        status = {"/refuse": 403, "/token": 401}.get(path, 200)
        self.reply(status, body)


@pytest.fixture
def node():
    with http_stub(Node) as server:
        yield f"http://127.0.0.1:{server.server_port}"


def test_what_a_node_reports_has_no_control_characters(node):
    answer = client.request_json(node, "/status")
    with pytest.raises(client.NodeRefused) as refused:
        client.request_json(node, "/refuse")
    for text in (*answer, answer[next(iter(answer))][0]["reason"], str(refused.value)):
        assert text == r"\u001b]0;owned\u0007\u009b31mup\u202e"


def test_a_command_without_the_token_says_where_to_put_it(node):
    with pytest.raises(
        client.NodeRefused, match="set the environment variable GSLB_ADMIN_TOKEN"
    ) as refused:
        client.request_json(node, "/token")
    assert refused.value.body["error"] == str(refused.value)  # some commands show the body


class Echo(StubHandler):
    def do_GET(self):
        self.reply(200, json.dumps({"got": self.headers["Authorization"]}).encode())


@pytest.mark.parametrize("token", ["secret\r", " secret\r\n", "\ufeffsecret"])
def test_a_token_from_a_file_of_windows_works(monkeypatch, token):
    monkeypatch.setenv("GSLB_ADMIN_TOKEN", token)
    with http_stub(Echo) as server:
        answer = client.request_json(f"http://127.0.0.1:{server.server_port}", "/status")
    assert answer == {"got": "Bearer secret"}


@pytest.mark.parametrize("token", ["name\nsecret", "\u201csecret\u201d"])
def test_a_token_that_no_header_can_carry_is_not_shown(node, monkeypatch, token):
    monkeypatch.setenv("GSLB_ADMIN_TOKEN", token)
    with pytest.raises(GslbError, match="GSLB_ADMIN_TOKEN has a line break") as refused:
        client.request_json(node, "/status")
    assert "secret" not in str(refused.value)


def test_a_node_that_hangs_is_not_one_that_does_not_run():
    with socket.create_server(("127.0.0.1", free_port())) as listening:
        url = f"http://127.0.0.1:{listening.getsockname()[1]}"
        with pytest.raises(client.NodeUnreachable, match=r"timed out after 0\.1 s") as hangs:
            client.request_json(url, "/status", timeout_s=0.1)
    with pytest.raises(client.NodeUnreachable) as ended:
        client.request_json(url, "/status")
    assert (hangs.value.is_refused, ended.value.is_refused) == (False, True)


def test_a_read_uses_tcp_if_the_socket_belongs_to_another_user(node, monkeypatch):
    def connect(*_):
        raise unix_socket.NotTheNode("it may not be the node")

    monkeypatch.setattr(unix_socket, "connect", connect)  # a real one would need root
    assert client.request_json(node, "/status")
    with pytest.raises(client.NodeRefused, match="may not be the node"):
        client.request_json(node, "/config")
