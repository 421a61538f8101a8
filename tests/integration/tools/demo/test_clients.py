"""The HTTP client of the demo and of drills."""

import socket
from http.client import HTTPConnection

import pytest

from gslb.tools.demo.clients import NoAnswer, get, loopback_source


def test_a_client_connects_from_a_loopback_network_that_stands_for_its_subnet():
    with socket.create_server(("127.0.0.1", 0)) as server:
        url = f"http://127.0.0.1:{server.getsockname()[1]}/"
        with pytest.raises(NoAnswer):
            get(url, timeout_s=0.1, source=loopback_source("141.20.5.0/24"))
        connection, (host, _) = server.accept()
        connection.close()
    assert host == "127.20.5.1"


def test_an_error_without_a_message_is_named_by_its_type(monkeypatch):
    def reset(*_, **__):
        raise ConnectionResetError

    monkeypatch.setattr(HTTPConnection, "request", reset)
    with pytest.raises(NoAnswer, match=r": ConnectionResetError$"):
        get("http://127.0.0.1:1/")
