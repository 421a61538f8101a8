"""Operators have tokens of their own: their scopes, the dashboard's sign-in, and revocation."""

import contextlib
import http.client
import json
import re
from typing import Any, NamedTuple

import pytest

from gslb.admin.operators import COOKIE
from tests.simulation.cluster import ADMIN_PORTS
from tests.simulation.config_edits import remove_redis
from tests.support.config_file import parse

THROUGH_PROXY = {"X-Forwarded-For": "192.0.2.1"}  # such a request doesn't count as local
FROM_DASHBOARD = {"Sec-Fetch-Site": "same-origin"}
FROM_OTHER_SITE = {"Origin": "https://evil.example"}
DRAIN = {"target": "dublin", "action": "drain"}


class Response(NamedTuple):
    status: int
    document: Any
    cookie: str


class Edge:
    """A running edge with two operators: ada may operate, and bob may only read."""

    def __init__(self, new_cluster, name="edge-1"):
        self.name = name
        self.cluster = new_cluster(edge_count=2)
        self.tokens = {}
        operators = {}
        for operator, scope in (("ada", "operate"), ("bob", "read")):
            output = self.cluster.output("generate", "token", operator, "--scope", scope)
            self.tokens[operator] = re.search(r"gslb_\S{43}", output)[0]
            operators |= parse(re.search(rf" +{operator}: .*\n", output)[0])
        self.file = self.cluster.file("gslb.yaml")
        self.file.add("admin", {"operators": operators})
        remove_redis(self.cluster)
        self.cluster.start(name)
        self.cluster.wait(1)

    def request(self, method, path, body=None, *, operator="", headers=None):
        """Send a request over TCP from the edge's own host."""
        fields = dict(headers or {})
        if operator:
            fields["Authorization"] = f"Bearer {self.tokens[operator]}"
        connection = http.client.HTTPConnection("127.0.0.1", ADMIN_PORTS["edge"])
        with self.cluster.on(self.name), contextlib.closing(connection):
            connection.request(method, path, None if body is None else json.dumps(body), fields)
            response = connection.getresponse()
            document = json.loads(response.read() or "null")
            return Response(response.status, document, response.getheader("Set-Cookie", ""))

    def status_for(self, operator):
        """Return the HTTP status with which an operator on another host reads `/v1/status`."""
        return self.request("GET", "/v1/status", operator=operator, headers=THROUGH_PROXY).status

    def sign_in(self, token, headers):
        return self.request("POST", "/v1/session", {"token": token}, headers=headers)

    def override_authors(self):
        return [override["author"] for override in self.cluster.api("/status")["overrides"]]

    def reload(self):
        self.cluster.deploy()
        self.cluster.output("reload", on=self.name)


def test_an_operator_is_limited_by_its_scope_and_is_the_author_of_its_overrides(new_cluster):
    edge = Edge(new_cluster)
    for path in ("/v1/status", "/metrics"):
        assert edge.request("GET", path, headers=THROUGH_PROXY).status == 401
    assert edge.status_for("bob") == 200
    drain = DRAIN | {"author": "mallory"}
    refusal = edge.request("POST", "/v1/overrides", drain, operator="bob")
    assert refusal.status == 403
    assert "set `scope: operate`" in refusal.document["error"]
    assert edge.request("POST", "/v1/overrides", drain).status == 401
    assert edge.override_authors() == []

    headers = THROUGH_PROXY | {"Host": "edge-1.example.com"}
    assert (
        edge.request("POST", "/v1/overrides", drain, operator="ada", headers=headers).status == 200
    )
    assert edge.override_authors() == ["ada for mallory"]
    edge.cluster.wait(1)
    assert "ada for mallory" in edge.cluster.output("history")
    edge.cluster.output("undrain", "dublin")


@pytest.mark.slow
def test_the_dashboard_signs_in_and_no_other_site_can_use_its_cookie(new_cluster):
    edge = Edge(new_cluster)
    token = edge.tokens["ada"]
    anonymous = edge.request("GET", "/v1/session").document
    assert anonymous == {"name": "", "scope": "read", "may_operate": False}
    assert edge.sign_in("gslb_wrong", FROM_DASHBOARD).status == 401
    assert edge.sign_in(token, FROM_OTHER_SITE).status == 403
    session = edge.sign_in(token, FROM_DASHBOARD)
    assert session.status == 200
    assert session.document == {"name": "ada", "scope": "operate", "may_operate": True}
    cookie, *attributes = session.cookie.split("; ")
    assert cookie == f"{COOKIE}={token}"
    assert set(attributes) == {"HttpOnly", "Secure", "SameSite=Strict", "Path=/", "Max-Age=2592000"}

    def drain(headers):
        return edge.request("POST", "/v1/overrides", DRAIN, headers=headers | {"Cookie": cookie})

    for headers in ({}, {"Sec-Fetch-Site": "same-site"}, FROM_OTHER_SITE):
        assert drain(headers).status == 403
    assert edge.override_authors() == []
    assert drain(FROM_DASHBOARD).status == 200
    assert edge.override_authors() == ["ada"]
    edge.cluster.output("undrain", "dublin")

    sign_out = edge.request("DELETE", "/v1/session", headers=FROM_DASHBOARD | {"Cookie": cookie})
    assert sign_out.status == 200
    cookie, *attributes = sign_out.cookie.split("; ")
    assert cookie == f"{COOKIE}="
    assert {"Max-Age=0", "Secure"} <= set(attributes)


@pytest.mark.slow
def test_a_sign_in_over_plain_http_is_refused_since_browsers_would_drop_the_cookie(new_cluster):
    edge = Edge(new_cluster)
    headers = {"Host": "edge-1.example.com:9470", "Origin": "http://edge-1.example.com:9470"}
    refusal = edge.sign_in(edge.tokens["ada"], headers)
    assert (refusal.status, refusal.cookie) == (403, "")
    assert "requires HTTPS" in refusal.document["error"]


@pytest.mark.slow
def test_a_removed_operator_is_refused_at_the_next_request(new_cluster):
    edge = Edge(new_cluster)
    assert edge.status_for("bob") == 200
    edge.file.remove("admin/operators/bob")
    edge.file.add("admin/metrics", "open")
    edge.reload()
    assert edge.status_for("bob") == 401
    with_cookie = THROUGH_PROXY | {"Cookie": f"{COOKIE}={edge.tokens['bob']}"}
    assert edge.request("GET", "/v1/status", headers=with_cookie).status == 401
    assert edge.status_for("ada") == 200
    assert edge.request("HEAD", "/metrics", headers=THROUGH_PROXY).status == 200


@pytest.mark.slow
def test_a_removed_operator_is_refused_while_the_configuration_waits_for_its_canary(new_cluster):
    edge = Edge(new_cluster, "edge-2")
    generation = edge.cluster.api("/status", on="edge-2")["plan_generation"]
    assert edge.status_for("ada") == 200
    edge.file.remove("admin")
    edge.reload()
    assert edge.cluster.api("/status", on="edge-2")["plan_generation"] == generation
    assert edge.status_for("ada") == 401
