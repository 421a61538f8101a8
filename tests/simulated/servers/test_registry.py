"""Servers are registered, changed, drained and removed while a region runs, by commands and by API."""

import asyncio
import contextlib
import http.client
import json
import os
import re
from pathlib import Path

import pytest
from aiohttp import web

from gslb.admin import client, unix_socket
from gslb.admin.operators import fingerprint
from gslb.control.balancing.servers.component import PLAN_INTERVAL_S
from tests.simulation.applications import Shop
from tests.simulation.cluster import ADMIN_PORTS, address, admin_url
from tests.simulation.config_edits import remove_redis
from tests.simulation.helpers import (
    configure,
    node_report,
    node_status,
    reload,
    run_json,
    start_without_edge,
    wait_until_serving,
)
from tests.simulation.http_clients import Connection, WebSocket, responding_servers
from tests.simulation.programs import HTTP_PORT, Server

FIRST, SECOND, THIRD = CONFIGURED = ("dublin-web-1", "dublin-web-2", "dublin-web-3")
SPARE = "spare"  # a server that runs, but isn't in the configuration
TOKEN = "sesame"


@pytest.fixture
def cluster(new_cluster):
    cluster = new_cluster(region_count=1, servers_per_region=3)
    configure(cluster)
    remove_redis(cluster)
    operator = {"token": fingerprint(TOKEN), "scope": "operate"}
    cluster.file("gslb.yaml").add("admin", {"operators": {"ada": operator}})
    cluster.add(SPARE, Server)
    start_without_edge(cluster)
    return cluster


def call(cluster, method, path, body=None, *, over_tcp=False, token=""):
    """Return the status and the JSON of the admin API. By default, this uses its Unix socket."""
    data = body if body is None or isinstance(body, bytes) else json.dumps(body)
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    connection = http.client.HTTPConnection("127.0.0.1", ADMIN_PORTS["region"], timeout=10)
    with cluster.on("dublin"), contextlib.closing(connection):
        if not over_tcp:
            connection.sock = unix_socket.connect(
                cluster.api("/version", on="dublin")["socket"], 10
            )
        connection.request(method, f"/v1{path}", data, headers)
        response = connection.getresponse()
        return response.status, json.load(response)


def register(cluster, server_id=SPARE, **fields):
    server = {"pool": "web", "server_id": server_id, "host": address(SPARE), "port": HTTP_PORT}
    return call(cluster, "POST", "/servers", server | fields)


def server_entry(cluster, server_id):
    return cluster.api(f"/servers/web/{server_id}", on="dublin")


def servers_command(cluster, *arguments, exit_code=0):
    return cluster.output("servers", *arguments, on="dublin", exit_code=exit_code)


def registry(cluster):
    return node_status(cluster, "dublin")["registry"]


def wait_for_servers(cluster, *servers):
    """A registered server gets requests as soon as it has passed a health check."""
    cluster.until(lambda: set(responding_servers(cluster, count=16)) == set(servers), within_s=2)


def restart(cluster):
    cluster.stop("dublin")
    cluster.start("dublin")
    wait_until_serving(cluster)


def test_changes_by_commands_survive_a_restart_and_can_be_undone(cluster):
    location = "--host", address(SPARE), "--port", str(HTTP_PORT)
    servers_command(cluster, "add", "web", "--id", SPARE, *location, "--region", "dublin")
    servers_command(cluster, "set", f"web/{SECOND}", "--weight", "5")
    servers_command(cluster, "set", f"web/{THIRD}", "--status", "INACTIVE")
    wait_for_servers(cluster, FIRST, SECOND, SPARE)

    restart(cluster)
    wait_for_servers(cluster, FIRST, SECOND, SPARE)
    listed = run_json(cluster, "servers", "--region", "dublin", on="dublin")["dublin"]["servers"]
    servers = {server["server_id"]: server for server in listed}
    assert (servers[SPARE]["origin"], servers[SPARE]["declared"]) == ("registered", None)
    assert (servers[SECOND]["weight"], servers[SECOND]["declared"]["weight"]) == (5, 1)
    assert servers[THIRD]["state"] == "inactive"
    table = servers_command(cluster)
    assert SPARE in table and "weight 5 (configured: 1)" in table
    report = node_report(cluster, "dublin")
    assert "weight 5 (configured: 1)" in report
    assert "registered at run time" in report
    assert "status INACTIVE (configured: ACTIVE)" in report

    servers_command(cluster, "reset", f"web/{SECOND}")
    assert call(cluster, "POST", f"/servers/web/{THIRD}/reset")[0] == 200
    assert "removed" in servers_command(cluster, "remove", f"web/{SPARE}")
    wait_for_servers(cluster, *CONFIGURED)
    assert registry(cluster)["rows"] == 0


class SlowServer(Shop):
    """Sends the end of the response for `/long` only after `may_finish` is set."""

    def __init__(self, host):
        super().__init__(host)
        self.may_finish = asyncio.Event()
        self.paths = []

    async def respond(self, request):
        self.paths.append(request.path)
        if "Upgrade" in request.headers:
            return await super().respond(request)
        if request.path != "/long":
            return web.Response(text="slow")
        response = web.StreamResponse(headers={"Content-Length": "10"})
        await response.prepare(request)
        await response.write(b"first")
        await self.may_finish.wait()
        await response.write(b"-last")
        return response


def test_a_removed_server_finishes_its_requests_and_no_client_notices(cluster):
    server = cluster.add("slow", SlowServer)
    cluster.start("slow")
    for name in CONFIGURED:
        assert call(cluster, "PATCH", f"/servers/web/{name}", {"status": "MAINTENANCE"})[0] == 200
    assert register(cluster, "slow", host=address("slow"), health_check_url="/health")[0] == 201
    cluster.wait(1)
    assert set(responding_servers(cluster)) == {"slow"}
    idle = Connection(cluster, "dublin")
    idle.send_request("/")
    idle.read_until(b"slow")
    download = Connection(cluster, "dublin")
    download.send_request("/long")
    download.read_until(b"first")
    websocket = WebSocket(cluster, "dublin")
    cluster.until(lambda: server_entry(cluster, "slow")["active_connections"] == 2, within_s=2)

    for name in CONFIGURED:
        assert call(cluster, "POST", f"/servers/web/{name}/reset")[0] == 200
    status, removed = call(cluster, "DELETE", "/servers/web/slow")
    assert (status, removed["removed"]) == (200, True)
    wait_for_servers(cluster, *CONFIGURED)
    server.paths.clear()
    idle.send_request("/")
    idle.read_until(b"dublin-web-")
    assert websocket.exchange("still here") == "slow: still here"
    server.may_finish.set()
    assert download.read_until(b"-last") == b"-last"
    download.send_request("/")
    download.read_until(b"dublin-web-")
    assert websocket.exchange("bye") == "slow: bye"
    assert set(server.paths) <= {"/health"}
    assert call(cluster, "GET", "/servers/web/slow")[0] == 404


def test_a_reload_keeps_the_changes_and_shows_those_whose_server_is_gone(cluster):
    assert register(cluster)[0] == 201
    assert call(cluster, "PATCH", f"/servers/web/{THIRD}", {"weight": 4})[0] == 200
    wait_for_servers(cluster, *CONFIGURED, SPARE)
    cluster.file("dublin.yaml").set(f"balancer/pools/web/servers/{THIRD}/id", "renamed")
    reload(cluster, on="dublin")
    assert SPARE in responding_servers(cluster)
    orphan = server_entry(cluster, THIRD)
    assert (orphan["origin"], orphan["state"]) == ("orphan", "unused")
    assert "no longer in the configuration" in orphan["note"]
    assert "no longer in the configuration" in node_report(cluster, "dublin")
    assert call(cluster, "DELETE", f"/servers/web/{THIRD}")[0] == 200
    assert server_entry(cluster, SPARE)["origin"] == "registered"


def test_a_corrupt_database_is_renamed_and_reported_and_a_missing_one_is_recreated(cluster):
    database = cluster.nodes["dublin-a"].state_directory / "dublin-a/registry.db"
    assert register(cluster)[0] == 201
    cluster.stop("dublin")
    for file in database.parent.glob("registry.db*"):  # SQLite would repair it from its WAL
        file.unlink()
    database.write_bytes(os.urandom(20_000))
    cluster.start("dublin")
    wait_until_serving(cluster)
    wait_for_servers(cluster, *CONFIGURED)
    assert registry(cluster)["ok"]
    [renamed] = registry(cluster)["corrupt_files"]
    assert re.search(r"registry\.db\.broken-\d{8}T\d{6}Z$", renamed)
    assert Path(renamed).stat().st_size == 20_000
    assert "a corrupt file was renamed" in node_report(cluster, "dublin")

    assert register(cluster)[0] == 201
    database.unlink()
    status, refusal = call(cluster, "PATCH", f"/servers/web/{FIRST}", {"weight": 2})
    assert status == 503 and "try again" in refusal["error"]
    assert call(cluster, "PATCH", f"/servers/web/{FIRST}", {"weight": 2})[0] == 200
    restart(cluster)
    wait_for_servers(cluster, *CONFIGURED, SPARE)
    assert registry(cluster)["rows"] == 2


def test_a_refused_command_says_what_is_wrong(cluster):
    for command, exit_code, message in (
        ("reset web/nobody", 1, "no server 'nobody' in pool 'web'"),
        (f"reset {FIRST}", 2, "write POOL/ID"),
        (f"remove web/{FIRST}", 1, "configured or discovered"),
        (f"set web/{FIRST}", 2, "nothing to change"),
        (f"set web/{FIRST} --weight -1", 2, "weight"),
        ("add wed --host 127.0.0.1 --port 9", 2, "no pool 'wed'; known: web"),
    ):
        arguments = *command.split(), "--region", "dublin"
        assert message in servers_command(cluster, *arguments, exit_code=exit_code)
    servers_command(cluster, "reset", f"web/{FIRST}", "--region", "nowhere", exit_code=2)
    servers_command(cluster, "list", exit_code=2)


def test_commands_find_the_region_of_their_host_and_an_edge_refers_to_it(new_cluster):
    cluster = new_cluster(servers_per_region=1)
    configure(cluster)
    remove_redis(cluster)
    cluster.file("virginia.yaml").set("balancer/admin", "127.0.0.1:9472")
    cluster.start("edge-1", "dublin")
    cluster.wait(1)
    assert "nobody" in servers_command(cluster, "reset", "web/nobody", exit_code=1)
    with pytest.raises(client.NodeRefused, match="to a region's node") as refusal:
        cluster.api("/servers")
    assert refusal.value.status == 404
    edge = admin_url(cluster.nodes["edge-1"])
    assert "a region's node" in cluster.output("servers", "scaling", "--node", edge, exit_code=2)


def test_a_drained_server_gets_no_new_requests(cluster):
    _, server = call(cluster, "PATCH", f"/servers/web/{FIRST}", {"status": "MAINTENANCE"})
    assert server["status"] == "MAINTENANCE"
    assert set(responding_servers(cluster)) == {SECOND, THIRD}
    assert node_status(cluster, "dublin")["servers"][f"web/{FIRST}"]["state"] == "draining"
    assert cluster.api("/summary", on="dublin")["active_servers"] == 2
    assert call(cluster, "POST", f"/servers/web/{FIRST}/reset")[1]["status"] == "ACTIVE"
    cluster.wait(PLAN_INTERVAL_S)
    assert set(responding_servers(cluster)) == set(CONFIGURED)
    assert registry(cluster)["rows"] == 0


def test_a_registered_server_can_have_a_health_check_of_its_own(cluster):
    path = f"/servers/web/{SPARE}"
    closed_port = f"http://{address(SPARE)}:1/health"
    assert register(cluster, health_check_url=closed_port, timeout_ms=2000)[0] == 201
    cluster.until(lambda: server_entry(cluster, SPARE)["state"] == "down", within_s=5)
    assert SPARE not in responding_servers(cluster)
    call(cluster, "PATCH", path, {"health_check_url": "/health"})
    cluster.until(lambda: server_entry(cluster, SPARE)["state"] == "up", within_s=5)
    call(cluster, "PATCH", path, {"health_check_url": None, "protocol": "tcp"})
    cluster.until(lambda: server_entry(cluster, SPARE)["reason"] == "connected", within_s=5)
    assert call(cluster, "DELETE", path)[0] == 200


def test_an_invalid_request_gets_an_error_that_names_the_field(cluster):
    valid = {"pool": "web", "host": "127.0.0.1", "port": 9}
    for method, path, body, status, field in (
        ("POST", "", valid | {"weight": -1}, 400, "weight"),
        ("POST", "", {"pool": "web", "host": "127.0.0.1"}, 400, "port"),
        ("POST", "", valid | {"pool": "no"}, 400, "pool"),
        # These are gslb's own listeners.
        ("POST", "", valid | {"port": HTTP_PORT}, 400, "port"),
        (
            "POST",
            "",
            valid | {"host": "::ffff:127.0.0.1", "port": ADMIN_PORTS["region"]},
            400,
            "port",
        ),
        ("POST", "", valid | {"host": "localhost", "port": ADMIN_PORTS["region"]}, 400, "port"),
        ("POST", "", valid | {"host": "localhost", "port": ADMIN_PORTS["edge"]}, 400, "port"),
        ("POST", "", valid | {"server_id": FIRST}, 409, "host"),
        ("POST", "", b"{", 400, None),
        ("POST", "", b"[" * 4000, 400, None),
        ("POST", "", b"{" + b" " * 5000 + b"}", 413, None),
        ("PATCH", f"/web/{FIRST}", {"host": "10.9.9.9"}, 400, "host"),
        ("PATCH", "/web/nobody", {"weight": 1}, 404, None),
        ("DELETE", f"/web/{FIRST}", None, 409, None),
        ("DELETE", "/web/nobody", None, 404, None),
        ("GET", "/web/nobody", None, 404, None),
        ("GET", "/nobody", None, 404, None),
        ("POST", "/web/nobody/reset", None, 404, None),
        ("PUT", f"/web/{FIRST}", {}, 405, None),
    ):
        received, error = call(cluster, method, f"/servers{path}", body)
        assert (received, error.get("field")) == (status, field), (method, path, body, error)
        assert error["error"]
    assert registry(cluster)["rows"] == 0


def test_registering_the_same_id_again_changes_only_the_given_fields(cluster):
    status, created = register(cluster, weight=2)
    assert status == 201
    cluster.wait(2)
    status, unchanged = register(cluster, weight=2)
    assert (status, unchanged["updated_at"]) == (200, created["updated_at"])
    assert call(cluster, "GET", f"/servers/{SPARE}")[1]["server_id"] == SPARE
    status, moved = register(cluster, port=81, max_connections=7)
    assert (status, moved["port"], moved["weight"], moved["max_connections"]) == (200, 81, 2, 7)
    assert call(cluster, "DELETE", f"/servers/web/{SPARE}")[0] == 200
    assert call(cluster, "DELETE", f"/servers/web/{SPARE}")[0] == 404


def test_a_change_over_tcp_needs_the_token(cluster):
    server = f"/servers/web/{FIRST}"
    for method, path in (("POST", "/servers"), ("PATCH", server), ("DELETE", server)):
        assert call(cluster, method, path, {"weight": 2}, over_tcp=True)[0] == 401
    assert call(cluster, "GET", "/servers", over_tcp=True)[0] == 401
    assert call(cluster, "PATCH", server, {"weight": 3}, over_tcp=True, token=TOKEN)[0] == 200
    assert call(cluster, "POST", f"{server}/reset")[0] == 200
