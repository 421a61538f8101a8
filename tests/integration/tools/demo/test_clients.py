"""The HTTP client of the demo and of drills."""

from http.client import HTTPConnection

import pytest

from gslb.tools.demo.clients import NoAnswer, get


def test_an_error_without_a_message_is_named_by_its_type(monkeypatch):
    def reset(*_, **__):
        raise ConnectionResetError

    monkeypatch.setattr(HTTPConnection, "request", reset)
    with pytest.raises(NoAnswer, match=r": ConnectionResetError$"):
        get("http://127.0.0.1:1/")
