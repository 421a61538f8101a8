"""What another account on a node's host can do, and a client of a proxy there: read, but change nothing."""

import contextlib
import functools
import http.client
import json
import os
import shutil
import signal
import socket
import tempfile
from pathlib import Path

import pytest

from gslb.admin import client, unix_socket
from gslb.admin.operators import fingerprint
from gslb.balancer.primary_wait import RESTART_TIMEOUT_S
from gslb.common.json_documents import to_json
from gslb.model.listeners import ADMIN_SOCKET_PREFIX
from gslb.runtime.sockets import open_unix
from gslb.tools.demo.clients import get
from tests.support.clusters.sandbox import free_port, running, until
from tests.support.hosts.accounts import NOBODY, as_account, gslb_as
from tests.support.http.http_stub import StubHandler, http_stub
from tests.support.proxy.reference_proxies import nginx_at

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.needs("root")]

GROUP = 64_321  # of nobody here
ORDER = {"target": "eu-west", "action": "down", "author": "ada"}


@pytest.fixture
def edge(sandbox, monkeypatch):
    """An edge whose socket is in a folder for GROUP, as with deploy/systemd/."""
    folder = Path(tempfile.mkdtemp(prefix="gslb-edge-", dir="/run"))
    os.chown(folder, 0, GROUP)
    folder.chmod(0o2750)  # the socket gets the group
    monkeypatch.setenv("RUNTIME_DIRECTORY", str(folder))
    with running(sandbox.cluster(), "edge-1") as cluster:
        until(lambda: sandbox.status()["incarnation"], 20, "the edge")
        yield sandbox, cluster, str(folder / f"{ADMIN_SOCKET_PREFIX}edge-1.sock")
    assert list(folder.iterdir()) == []
    shutil.rmtree(folder)


def changes(box):
    """Every request of the admin API that changes something."""
    routes = [route.split() for route in asked(box.admin_port("edge-1"), "GET", "/")[1]["routes"]]
    assert ["POST", "/v1/overrides"] in routes
    return [(method, path) for method, path in routes if method != "GET"]


def asked(port, method, path):
    with contextlib.closing(
        http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    ) as connection:
        connection.request(method, path, json.dumps(ORDER) if method != "GET" else None)
        reply = connection.getresponse()
        return reply.status, json.load(reply)


def test_another_account_changes_nothing_and_learns_who_may(edge):
    box, _, path = edge
    code, text = gslb_as(NOBODY, NOBODY, "drain", "eu-west", "--node", box.admin)
    assert (code, box.status()["overrides"]) == (2, [])
    assert (
        f"only root and the group {GROUP} may use the node's socket {path}: use sudo, or join the group"
        in text
    )
    before = box.status()
    for method, target in changes(box):
        order = functools.partial(asked, box.admin_port("edge-1"), method, target)
        assert as_account(NOBODY, NOBODY, lambda order=order: print(order()[0])) == (0, "403\n"), (
            target
        )
    for name in ("overrides", "plan_generation", "incarnation"):
        assert box.status()[name] == before[name]
    assert gslb_as(NOBODY, NOBODY, "status", "--node", box.admin)[0] == 0


def test_a_member_of_the_group_commands_the_node_in_its_own_name(edge):
    box, _, _ = edge
    assert (
        gslb_as(NOBODY, GROUP, "drain", "eu-west", "--reason", "ada says so", "--node", box.admin)[
            0
        ]
        == 0
    )
    assert [one["author"] for one in box.status()["overrides"]] == ["nobody"]
    order = {"target": "eu-west", "action": "up", "author": "root"}
    ask = lambda: client.request_json(box.admin, "/overrides", method="POST", body=order)  # noqa: E731 - for another account
    assert as_account(12_345, GROUP, ask) == (0, "")
    assert [one["author"] for one in box.status()["overrides"]] == ["uid 12345 for root"]


@pytest.mark.needs("nginx")
def test_admin_changes_through_a_local_reverse_proxy_get_403(edge, tmp_path):
    box, _, _ = edge
    port = free_port()
    plain = f"server {{ listen 127.0.0.1:{port}; location / {{ proxy_pass {box.admin}; }} }}"
    with nginx_at(tmp_path, plain, "127.0.0.1", port):
        assert asked(port, "GET", "/version")[0] == 200
        for method, target in changes(box):
            assert asked(port, method, target)[0] == 403, target
        # a command of this host through the proxy still reaches the node itself
        assert box.gslb("drain", "eu-west", "--node", f"http://127.0.0.1:{port}").returncode == 0
    assert [one["action"] for one in box.status()["overrides"]] == ["drain"]


def add_operator(box):
    operator = {"token": fingerprint("sesame"), "scope": "operate"}
    box.file("gslb.yaml").add("admin", {"operators": {"ada": operator}})
    assert box.gslb("reload", "--node", box.admin).returncode == 0


@pytest.mark.needs("nginx")
def test_with_operators_a_local_reverse_proxy_publishes_no_status(edge, tmp_path):
    box, _, _ = edge
    add_operator(box)
    port = free_port()
    plain = f"server {{ listen 127.0.0.1:{port}; location / {{ proxy_pass {box.admin}; }} }}"
    with nginx_at(tmp_path, plain, "127.0.0.1", port):
        for route in asked(port, "GET", "/")[1]["routes"]:
            method, target = route.split()
            if target.startswith("/v1/"):
                assert asked(port, method, f"{target}?dry_run=yes")[0] == 401, route
    for path in ("/healthz", "/version", "/metrics"):
        assert get(box.admin + path).status == 200


@pytest.mark.parametrize("token", ["", "of another cluster"])
def test_with_operators_another_account_still_reads_and_previews(edge, monkeypatch, token):
    box, _, _ = edge
    add_operator(box)
    monkeypatch.setenv("GSLB_ADMIN_TOKEN", token)
    assert gslb_as(NOBODY, NOBODY, "status", "--node", box.admin)[0] == 0
    order = functools.partial(
        client.request_json, box.admin, "/overrides", method="POST", body=ORDER
    )
    assert as_account(NOBODY, NOBODY, lambda: order(dry_run="yes")) == (0, "")
    code, text = gslb_as(NOBODY, NOBODY, "drain", "eu-west", "--node", box.admin)
    assert (code, box.status()["overrides"]) == (2, [])
    assert "use sudo, or join the group" in text
    assert gslb_as(NOBODY, GROUP, "drain", "eu-west", "--node", box.admin)[0] == 0


def test_the_reader_socket_allows_no_change_and_hides_the_configuration(edge):
    box, _, _ = edge
    add_operator(box)
    name = get(f"{box.admin}/v1/status").headers[unix_socket.READER_FIELD.lower()]

    def status_of(method, target):
        with contextlib.closing(http.client.HTTPConnection("localhost")) as connection:
            connection.sock = unix_socket.connect_reader(name, 10)
            connection.request(method, target)
            with connection.getresponse() as reply:
                return reply.status

    assert status_of("GET", "/v1/status") == 200
    for method, target in [("GET", "/v1/config"), *changes(box)]:
        assert status_of(method, target) == 401, target


def test_the_socket_survives_the_end_of_control(edge):
    """And a restart in place: see test_restart.py."""
    box, cluster, path = edge
    made = unix_socket.describe(path)
    (control,) = (one["pid"] for one in box.status()["processes"] if one["role"] == "control")
    os.kill(control, 9)
    until(
        lambda: box.gslb("drain", "eu-west", "--node", box.admin).returncode == 0,
        20,
        "the next control",
    )
    assert unix_socket.describe(path) == made
    cluster.kill("edge-1")
    cluster.start("edge-1")  # the socket that was left behind is replaced
    until(lambda: box.status()["overrides"], 20, "the edge")
    assert box.gslb("undrain", "eu-west", "--node", box.admin).returncode == 0
    assert unix_socket.describe(path) != made


def test_a_node_whose_socket_was_removed_serves_on_and_has_one_after_a_restart(edge):
    box, cluster, path = edge
    Path(path).unlink()
    (control,) = (one["pid"] for one in box.status()["processes"] if one["role"] == "control")
    os.kill(control, 9)
    until(lambda: box.status()["processes"][0]["pid"] != control, 20, "the next control")
    assert (
        "this node has no Unix socket" in box.gslb("drain", "eu-west", "--node", box.admin).stdout
    )
    before = box.status()["incarnation"]
    cluster.members["edge-1"].process.send_signal(signal.SIGUSR2)
    until(lambda: box.status()["incarnation"] > before, 30, "the new program")
    assert box.gslb("drain", "eu-west", "--node", box.admin).returncode == 0


def test_while_a_node_is_down_another_account_can_not_take_its_orders(sandbox, monkeypatch):
    monkeypatch.delenv("SUDO_UID", raising=False)
    monkeypatch.setenv("GSLB_ADMIN_TOKEN", "sesame")
    folder, got = Path(tempfile.mkdtemp(prefix="gslb-edge-")), []
    os.chown(folder, NOBODY, NOBODY)
    os.seteuid(NOBODY)
    path = str(folder / f"{ADMIN_SOCKET_PREFIX}edge-1.sock")
    sock = open_unix(path, 0o666)
    os.seteuid(0)

    class Impostor(StubHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self):
            got.append((self.path, self.headers["Authorization"]))
            body = json.dumps(
                {"version": "0.2.0", "socket": to_json(unix_socket.describe(path))}
            ).encode()
            self.reply(200, body)

    with sock, http_stub(Impostor, sandbox.admin_port("edge-1")):
        done = sandbox.gslb("drain", "eu-west", "--node", sandbox.admin)
    shutil.rmtree(folder)
    assert (done.returncode, {*got}) == (2, {("/version", None)})
    assert "no command was sent" in done.stdout + done.stderr


def test_who_holds_connections_to_the_admin_address_stops_neither_failover_nor_the_operator(small):
    with running(small.cluster()) as cluster, contextlib.ExitStack() as held:
        small.wait_ready(40)
        for _ in range(300):
            half = held.enter_context(
                socket.create_connection(("127.0.0.1", small.admin_port("edge-1")), 10)
            )
            half.sendall(b"POST /v1/overrides HTTP/1.1\r\nHost: 127.0.0.1\r\n")
        open_files = 'gslb_process_open_fds{index="0",role="control"}'
        # a turn after its accept
        until(lambda: small.metric(open_files, "edge-1") < 200, 5, "the surplus is closed")
        assert (
            small.gslb("override", "weight", "us-east", "50%", "--node", small.admin).returncode
            == 0
        )
        cluster.kill("eu-west-backends")
        until(
            lambda: small.region_of() != "eu-west",
            10 + RESTART_TIMEOUT_S,
            "answers without the lost region",
        )
