"""An account on a node's host learns no secret from the admin API, and can't lock root out."""

import contextlib
import http.client
import json

import pytest

from gslb.admin import api, client, unix_socket
from gslb.admin.operators import STREAM, V1
from tests.simulation.cluster import ADMIN_PORTS, RECEIVER, address
from tests.simulation.programs import HTTP_PORT
from tests.simulation.trace import NEAREST

CANARY = "c4nary0f0ur5ecrets"
PORTS = {"edge-1": ADMIN_PORTS["edge"], "dublin": ADMIN_PORTS["region"]}
SERVER = "dublin-web-1"
PARAMETERS = {"pool": "web", "server_id": SERVER, "name": "dublin", "service": NEAREST}
QUERIES = {
    "/v1/explain": f"name={NEAREST}&client=81.2.69.142",
    "/v1/explain-request": f"url=http://{NEAREST}/&client=81.2.69.142",
    "/v1/drain-cost": "target=dublin",
    "/v1/preflight": "region=dublin",
}
BODIES = {
    "patch /v1/servers/{pool}/{server_id}": {"health_check_url": "/other"},
    "post /v1/overrides": {"target": "dublin", "action": "drain"},
}


def connect_as_reader(cluster, node):
    """Return a connection to the reader socket, which any local account can make."""
    connection = http.client.HTTPConnection("127.0.0.1", PORTS[node], timeout=30)
    with cluster.on(node):
        with contextlib.closing(connection):
            connection.request("GET", "/v1/session")
            with connection.getresponse() as refusal:
                name = refusal.headers[unix_socket.READER_FIELD]
        connection.sock = unix_socket.connect_reader(name, 30)
    return connection


def without_token(cluster, node, method, target, body=None):
    """Return the status and the text of a response, as any local account gets them."""
    connection = connect_as_reader(cluster, node)
    with cluster.on(node), contextlib.closing(connection):
        connection.request(method.upper(), target, body and json.dumps(body))
        response = connection.getresponse()
        return response.status, response.read().decode()


def leaks(cluster):
    """Request every route of each node, as a dry run if it is a change. List those with CANARY."""
    found = []
    for node in PORTS:
        paths = cluster.api("/openapi.json", on=node)["paths"]
        del paths[V1 + STREAM]  # it never ends, and repeats /v1/cluster
        for path, methods in paths.items():
            for method in methods:
                target = path.format(
                    **PARAMETERS, lease="0" * 16, pause_id="0" * 16, domain="a.example"
                )
                query = [QUERIES.get(path), method != "get" and "dry_run=yes"]
                target += "?" + "&".join(filter(None, query))
                body = BODIES.get(f"{method} {path}")
                _, text = without_token(cluster, node, method, target, body)
                if CANARY in text:
                    found.append(f"{node}: {method} {path}")
    return found


@pytest.fixture
def cluster(new_cluster):
    return new_cluster(servers_per_region=2)


def test_no_route_shows_the_secrets_of_checks_and_receivers(cluster):
    check = {"type": "http", "path": f"/health?key={CANARY}", "headers": [f"X-Key: {CANARY}"]}
    cluster.file("dublin.yaml").set("balancer/pools/web/health", check)
    main = cluster.file("gslb.yaml")
    main.update(f"services/{NEAREST}", check=check, drill={"path": f"/?key={CANARY}"})
    route = {"match": {}, "pool": "web", "request_headers": {"set": {"X-Tenant": CANARY}}}
    main.update(f"services/{NEAREST}", http={"routes": [route]})
    main.set("alerts/receivers/hook/webhook", f"http://{address(RECEIVER)}:81/{CANARY}")
    cluster.start()
    cluster.wait(10)
    url = f"http://{address(SERVER)}:{HTTP_PORT}/ready?key={CANARY}"
    change = {"method": "PATCH", "body": {"health_check_url": url}}
    cluster.api(f"/servers/web/{SERVER}", on="dublin", **change)
    assert leaks(cluster) == []
    query = QUERIES["/v1/explain-request"]
    assert "X-Tenant" in without_token(cluster, "edge-1", "get", f"/v1/explain-request?{query}")[1]
    assert CANARY in cluster.output("explain", f"http://{NEAREST}/", "--client", "81.2.69.142")
    assert "/ready?REDACTED" in without_token(cluster, "dublin", "get", "/v1/servers")[1]
    assert cluster.api(f"/servers/{SERVER}", on="dublin")["health_check_url"] == url

    cluster.kill(SERVER, "dublin-web-2")  # the problems, events and alerts now describe the checks
    cluster.until(cluster.firing, within_s=60, poll_s=2)
    assert leaks(cluster) == []


def test_no_route_shows_a_mistyped_secret_after_a_reload_or_a_start(cluster):
    def wait_for_refusal():
        cluster.until(lambda: ("config_refused", "configuration") in cluster.alerts(), 5, poll_s=1)

    cluster.start()
    cluster.wait(2)
    cluster.file("gslb.yaml").set(
        "alerts/receivers/hook", f"https://a.test/{CANARY}"
    )  # lacks its key
    cluster.deploy()
    assert leaks(cluster) == []
    _, text = without_token(cluster, "edge-1", "post", "/v1/reload?dry_run=yes")
    assert "gslb.yaml:" in text
    assert CANARY in cluster.api("/reload", method="POST", dry_run="yes")["problems"][0]

    with pytest.raises(client.NodeRefused) as refused:
        cluster.api("/reload", method="POST")
    assert CANARY in str(refused.value.body)
    wait_for_refusal()
    assert leaks(cluster) == []

    cluster.stop("edge-1")
    cluster.start("edge-1")
    cluster.wait(2)  # until then, the alert may be the saved one
    wait_for_refusal()
    assert leaks(cluster) == []


def test_commands_work_while_other_accounts_have_taken_all_their_slots(cluster, monkeypatch):
    cluster.start()
    cluster.wait_ready()
    monkeypatch.setattr(api, "REQUESTS_MAX", 1)
    held = connect_as_reader(cluster, "edge-1").sock
    with cluster.on("edge-1"), held:
        # This request keeps its slot while it waits for the frozen region.
        held.sendall(b"GET /v1/cluster/server-metrics HTTP/1.1\r\nHost: localhost\r\n\r\n")
        cluster.freeze("dublin")
        cluster.wait(0.1)
        assert without_token(cluster, "edge-1", "get", "/v1/cluster")[0] == 503
        cluster.output("status")
        cluster.output("reload")
