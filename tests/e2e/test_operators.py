"""Operators with tokens of their own, at a real node: who may do what, the page's sign-in, revocation, HTTPS."""

import contextlib
import http.client
import json
import re
import socket
import ssl
import subprocess

import pytest
from click.testing import CliRunner

from gslb.admin.operators import COOKIE
from gslb.cli.main import cli
from tests.support.certificates import Authority
from tests.support.config_file import parse
from tests.support.sandbox import Sandbox, running, until

pytestmark = [pytest.mark.e2e, pytest.mark.slow]

AFAR = {"X-Forwarded-For": "192.0.2.1"}  # a request through a proxy isn't from this host
PAGE = {"Sec-Fetch-Site": "same-origin"}
ORDER = {"target": "eu-west", "action": "drain", "author": "mallory"}


@pytest.fixture(scope="module")
def edge(tmp_path_factory):
    """An edge, and the tokens of ada, who may operate, and of bob, who reads."""
    box, tokens, operators = Sandbox(tmp_path_factory.mktemp("operators")), {}, {}
    for name, scope in (("ada", "operate"), ("bob", "read")):
        said = CliRunner().invoke(cli, ["token", name, "--scope", scope]).output
        tokens[name] = re.search(r"gslb_\S{43}", said)[0]
        operators |= parse(re.search(rf"( +{name}: .*\n)", said)[1])
    box.file("gslb.yaml").add("admin", {"operators": operators})
    with running(box.cluster(), "edge-1"):
        until(lambda: box.status()["incarnation"], 20, "the edge")
        yield box, tokens


def asked(box, method, path, body=None, token="", context=None, port="9470", **headers):
    """Status, JSON and cookie of a request."""
    kind = http.client.HTTPConnection if context is None else http.client.HTTPSConnection
    words = {} if context is None else {"context": context}
    fields = headers | ({"Authorization": f"Bearer {token}"} if token else {})
    with contextlib.closing(kind("127.0.0.1", box.ports[port], timeout=10, **words)) as connection:
        connection.request(method, path, None if body is None else json.dumps(body), fields)
        reply = connection.getresponse()
        return reply.status, json.load(reply), reply.getheader("Set-Cookie", "")


def test_each_operator_may_what_its_scope_says_and_is_the_author_of_its_orders(edge):
    box, tokens = edge
    assert (
        asked(box, "GET", "/v1/status", **AFAR)[0]
        == asked(box, "GET", "/metrics", **AFAR)[0]
        == 401
    )
    assert asked(box, "GET", "/v1/status", token=tokens["bob"], **AFAR)[0] == 200
    status, said, _ = asked(box, "POST", "/v1/overrides", ORDER, tokens["bob"])
    assert (status, "set `scope: operate`" in said["error"]) == (403, True)
    assert asked(box, "POST", "/v1/overrides", ORDER)[0] == 401
    assert box.status()["overrides"] == []
    assert (
        asked(
            box, "POST", "/v1/overrides", ORDER, tokens["ada"], Host="edge-1.example.com", **AFAR
        )[0]
        == 200
    )
    assert [one["author"] for one in box.status()["overrides"]] == ["ada for mallory"]
    until(
        lambda: "ada for mallory" in box.gslb("history", "--node", box.admin).stdout,
        20,
        "the history",
    )
    assert box.gslb("undrain", "eu-west", "--node", box.admin).returncode == 0


def test_a_page_signs_in_and_no_other_site_uses_its_cookie(edge):
    box, tokens = edge
    assert asked(box, "GET", "/v1/session")[1] == {
        "name": "",
        "scope": "read",
        "may_operate": False,
    }
    assert asked(box, "POST", "/v1/session", {"token": "gslb_wrong"}, **PAGE)[0] == 401
    assert (
        asked(box, "POST", "/v1/session", {"token": tokens["ada"]}, Origin="https://evil.example")[
            0
        ]
        == 403
    )
    status, said, cookie = asked(box, "POST", "/v1/session", {"token": tokens["ada"]}, **PAGE)
    assert (status, said) == (200, {"name": "ada", "scope": "operate", "may_operate": True})
    value, *marks = cookie.split("; ")
    assert value == f"{COOKIE}={tokens['ada']}"
    assert {*marks} == {"HttpOnly", "Secure", "SameSite=Strict", "Path=/", "Max-Age=2592000"}

    order = ORDER | {"author": ""}
    for other in ({}, {"Sec-Fetch-Site": "same-site"}, {"Origin": "https://evil.example"}):
        assert asked(box, "POST", "/v1/overrides", order, Cookie=value, **other)[0] == 403
    assert box.status()["overrides"] == []
    assert asked(box, "POST", "/v1/overrides", order, Cookie=value, **PAGE)[0] == 200
    assert [one["author"] for one in box.status()["overrides"]] == ["ada"]
    assert box.gslb("undrain", "eu-west", "--node", box.admin).returncode == 0
    status, _, cookie = asked(box, "DELETE", "/v1/session", Cookie=value, **PAGE)
    assert (
        status == 200
        and cookie.startswith(f"{COOKIE}=; ")
        and "Max-Age=0" in cookie
        and "Secure" in cookie
    )


def test_a_browser_that_would_not_keep_the_cookie_is_told_so(edge):
    box, tokens = edge
    plain = {"Host": "edge-1.example.com:9470", "Origin": "http://edge-1.example.com:9470"}
    status, said, cookie = asked(box, "POST", "/v1/session", {"token": tokens["ada"]}, **plain)
    assert (status, "requires HTTPS" in said["error"], cookie) == (403, True, "")


@pytest.mark.needs("curl")
def test_who_is_removed_from_the_files_is_out_at_the_next_request(edge):
    box, tokens = edge
    assert asked(box, "GET", "/v1/status", token=tokens["bob"], **AFAR)[0] == 200
    file = box.file("gslb.yaml")
    original = file.get("admin")
    file.remove("admin/operators/bob")
    file.add("admin/metrics", "open")
    assert box.gslb("reload", "--node", box.admin).returncode == 0
    assert asked(box, "GET", "/v1/status", token=tokens["bob"], **AFAR)[0] == 401
    assert asked(box, "GET", "/v1/status", Cookie=f"{COOKIE}={tokens['bob']}", **AFAR)[0] == 401
    assert asked(box, "GET", "/v1/status", token=tokens["ada"], **AFAR)[0] == 200
    head = subprocess.run(
        [
            "curl",
            "-sSI",
            "--noproxy",
            "*",
            "-H",
            "X-Forwarded-For: 192.0.2.1",
            f"{box.admin}/metrics",
        ],
        capture_output=True,
        text=True,
        check=True,
    ).stdout
    assert head.startswith("HTTP/1.1 200")
    file.set("admin", original)  # other tests need bob
    assert box.gslb("reload", "--node", box.admin).returncode == 0


def test_a_reload_gives_the_address_a_certificate_and_commands_here_go_on(edge):
    box, tokens = edge
    authority = Authority(box.folder / "keys")
    first = authority.issue("edge-1.example.com", "127.0.0.1")
    trusting = ssl.create_default_context(cafile=str(authority.file))
    box.file("gslb.yaml").add("admin/tls", {"certificates": [first.pair]})
    assert box.gslb("reload", "--node", box.admin).returncode == 0
    assert asked(box, "GET", "/v1/status", token=tokens["ada"], context=trusting)[0] == 200
    assert asked(box, "GET", "/v1/status")[0] == 200  # HTTP, from this host

    def shown():
        with (
            socket.create_connection(("127.0.0.1", box.ports["9470"]), 10) as raw,
            trusting.wrap_socket(raw, server_hostname="edge-1.example.com") as sock,
        ):
            return sock.getpeercert()["serialNumber"]

    before = shown()
    authority.issue("edge-1.example.com", "127.0.0.1").copy_to(first)
    until(lambda: shown() != before, 20, "the renewed certificate")
    [row] = box.status()["certificates"]
    assert row["used_by"] == ["the admin address"] and row["problem"] == ""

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


def test_a_removed_operator_is_out_although_the_files_wait_for_a_canary(sandbox):
    made = json.loads(CliRunner().invoke(cli, ["token", "ada", "--json"]).output)
    sandbox.file("gslb.yaml").add("admin", {"operators": {"ada": {"token": made["token"]}}})
    sandbox.ports["second"] = sandbox.add_edge("edge-2")["admin"]
    with running(sandbox.cluster(edges=("edge-1", "edge-2")), "edge-2"):
        until(lambda: sandbox.status("second")["incarnation"], 20, "the edge")
        used = sandbox.status("second")["plan_generation"]
        assert (
            asked(sandbox, "GET", "/v1/status", port="second", token=made["secret"], **AFAR)[0]
            == 200
        )
        sandbox.file("gslb.yaml").remove("admin")
        assert (
            sandbox.gslb(
                "reload", "--node", f"http://127.0.0.1:{sandbox.ports['second']}"
            ).returncode
            == 0
        )
        assert sandbox.status("second")["plan_generation"] == used
        assert (
            asked(sandbox, "GET", "/v1/status", port="second", token=made["secret"], **AFAR)[0]
            == 403
        )
