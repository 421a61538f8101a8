"""Whose token it is, and what a request may do with it, or without."""

import pytest
from multidict import CIMultiDict

from gslb.admin.operators import (
    AccessRequest,
    Identity,
    denial,
    fingerprint,
    identify,
)
from gslb.model import Operator

ADA = Identity("ada", "operate")
BOB = Identity("bob", "read")
OPERATORS = {
    "ada": Operator(fingerprint("a-token"), "operate"),
    "bob": Operator(fingerprint("b-token")),
}
PAGE = {"Sec-Fetch-Site": "same-origin"}


def refused(
    method,
    path,
    operator=None,
    headers=(),
    *,
    is_local=False,
    metrics=False,
    socket=False,
    local_reads=True,
):
    """Why it is refused, "" if it isn't; "sign in: " comes first if that would help."""
    fields = CIMultiDict({"Host": "edge-1.example.com:9470", **dict(headers)})
    request = AccessRequest(method, path, fields, is_local=is_local)
    reason = denial(
        request,
        operator,
        metrics=metrics,
        socket=socket,
        local_reads=local_reads,
        permission="use sudo",
    )
    return "" if reason is None else "sign in: " * reason.sign_in + reason.text


@pytest.mark.parametrize(
    ("token", "operator"),
    [
        ("a-token", ADA),
        ("b-token", BOB),
        ("", None),
        ("a-toke", None),
        ("a-token ", None),
        (fingerprint("a-token"), None),
        ("\udcff", None),
    ],
)
def test_a_token_has_one_owner(token, operator):
    assert identify(token, OPERATORS) == operator


# From elsewhere


@pytest.mark.parametrize("path", ["/healthz", "/version", "/page/app.js"])
def test_some_paths_are_open_to_everybody_who_reads(path):
    assert (
        refused("GET", path)
        == refused("HEAD", path, headers={"Sec-Fetch-Site": "cross-site"})
        == ""
    )
    assert refused("POST", path).startswith("sign in: ")


def test_the_dashboard_is_open_and_the_metrics_if_so_configured():
    assert refused("GET", "/", headers={"Accept": "text/html,*/*"}) == ""
    assert refused("GET", "/").startswith("sign in: ")
    assert refused("GET", "/metrics").startswith("sign in: ")
    assert refused("GET", "/metrics", metrics=True) == refused("GET", "/metrics", BOB) == ""
    assert refused("GET", "/metrics/x", metrics=True).startswith("sign in: ")


@pytest.mark.parametrize(
    "path", ["/status", "/session", "/pages", "/page", "//healthz", "/healthz/", "/nothing"]
)
def test_whatever_else_needs_a_token(path):
    assert "only this host" in refused("GET", path)
    assert refused("GET", path, BOB) == ""


def test_a_change_needs_the_scope_for_it():
    for method in ("POST", "PUT", "DELETE", "PATCH", "OPTIONS", "get"):
        assert "set `scope: operate`" in refused(method, "/reload", BOB, is_local=True)
        assert refused(method, "/reload", ADA) == ""


def test_reading_the_configuration_needs_the_same_rights_as_a_change():
    local = {"Host": "127.0.0.1:9470"}
    assert "set `scope: operate`" in refused("GET", "/config", BOB)
    assert refused("GET", "/config", headers=local, is_local=True) == "sign in: use sudo"
    assert refused("GET", "/config", headers=local, is_local=True, socket=True) == ""
    assert refused("GET", "/config", ADA) == ""


def test_a_reader_cannot_take_the_slots_of_waiting_commands():
    assert (
        refused("GET", "/server-wait", headers={"Host": "localhost"}, is_local=True)
        == "sign in: use sudo"
    )
    assert "set `scope: operate`" in refused("GET", "/server-wait", BOB)


# Browsers


@pytest.mark.parametrize(
    ("headers", "is_allowed"),
    [
        (PAGE, True),
        ({"Origin": "https://edge-1.example.com:9470"}, True),
        ({"Origin": "https://EDGE-1.example.com:9470"}, True),
        ({"Sec-Fetch-Site": "same-site", "Origin": "https://edge-1.example.com:9470"}, False),
        ({"Sec-Fetch-Site": "cross-site"}, False),
        ({"Origin": "https://edge-1.example.com"}, False),
        ({"Origin": "https://edge-1.example.com:9470.evil.example"}, False),
        ({"Origin": "null", "Host": ""}, False),
        ({"Origin": "https://", "Host": ""}, False),
    ],
)
def test_only_the_dashboards_own_origin_counts_as_the_dashboard(headers, is_allowed):
    fields = CIMultiDict({"Host": "edge-1.example.com:9470", **headers})
    assert AccessRequest("GET", "/status", fields, is_local=True).from_dashboard == is_allowed
    assert refused("POST", "/reload", ADA, headers) == ""  # no browser adds a token by itself


# This host


def test_this_host_reads_without_a_token_and_its_socket_changes():
    local = {"Host": "127.0.0.1:9470"}
    assert refused("GET", "/status", headers=local, is_local=True) == ""
    assert refused("POST", "/reload", headers=local, is_local=True) == "sign in: use sudo"
    assert refused("POST", "/reload", headers=local, is_local=True, socket=True) == ""


def test_dns_rebinding_and_proxied_requests_do_not_count_as_local():
    assert "use an IP address" in refused("GET", "/status", is_local=True)
    assert refused("GET", "/status", ADA, is_local=True) == ""
    forwarded = {"Host": "127.0.0.1", "X-Forwarded-For": "192.0.2.1"}
    assert "only this host" in refused("GET", "/status", headers=forwarded, is_local=True)
