"""Routes in a service's `http`: moving them there, older nodes, and the front door."""

from pathlib import Path
from urllib.parse import urlsplit

import pytest

from gslb.config import load
from gslb.control.cluster.nodes.component import COMPARE_S, SUMMARY, NodeMonitor
from tests.simulation.bundles import (
    apply_command,
    config_directory,
    during_apply,
    rollback_command,
    versions,
    with_bundles,
)
from tests.simulation.config_edits import remove_redis
from tests.simulation.helpers import configure, reload, share_cookie_key, start
from tests.simulation.http_clients import SteadyClient, client_at, request
from tests.simulation.processes import current_process
from tests.simulation.trace import NEAREST
from tests.support.config.config_file import parse

GUIDE = Path(__file__).parents[3] / "docs/howto/site-routes.md"
ALIAS = "shop.example.org"
OTHER = "other.example.com"
TO_WEB = {"routes": [{"pool": "web"}]}


def move_in(cluster, http=TO_WEB):
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", http=http)


def test_the_guides_example_of_routes_in_a_service_works_in_each_region(new_cluster):
    example = parse(GUIDE.read_text().split("```yaml\n")[1].partition("```")[0])
    cluster = new_cluster(edge_count=1, servers_per_region=1)
    configure(cluster, http=example["services"][NEAREST]["http"])
    share_cookie_key(cluster)
    remove_redis(cluster)
    start(cluster)
    for region in cluster.topology.regions:
        page, blog, admin = (
            request(cluster, region, path=one) for one in ("/", "/blog/a", "/admin")
        )
        assert (page.status, blog.status, admin.status) == (200, 301, 403)
        assert blog.headers["location"] == "https://blog.example.com/a"
        assert {one.headers["x-content-type-options"] for one in (page, blog, admin)} == {"nosniff"}
    with client_at("192.0.2.77"):
        assert request(cluster, "dublin", path="/admin").status == 200


@pytest.mark.parametrize("drained", ["dublin", "virginia"])  # the first and the last to change
def test_routes_move_into_a_service_in_one_apply(new_cluster, drained):
    cluster = with_bundles(new_cluster, "1s", region_count=2, edge_count=1)
    share_cookie_key(cluster)
    service = {"aliases": [ALIAS], "frontdoor": {"mode": "proxy"}}
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", **service)
    files = [cluster.file(f"{region}.yaml") for region in cluster.topology.regions]
    for file in files:
        file.set("balancer/routes", [{"match": {"host": NEAREST}, "pool": "web"}])
    start(cluster)
    cluster.output("drain", drained)
    own_name = urlsplit(cluster.file(f"{drained}.yaml").get("url")).netloc
    clients = [SteadyClient(cluster, drained, host) for host in (NEAREST, ALIAS, own_name)]
    clients += [SteadyClient(cluster, "edge-1", host) for host in (NEAREST, ALIAS)]
    [other] = {*cluster.topology.regions} - {drained}
    cluster.until(lambda: all(client.region == other for client in clients), within_s=5)

    for file in files:
        file.remove("balancer/routes")
    move_in(cluster, {"response_headers": {"set": {"X-From": "service"}}, **TO_WEB})
    seen = set()

    def look():
        seen.add((len(versions(cluster)), *(client.region for client in clients)))

    with during_apply(cluster, look):
        cluster.output(*apply_command(cluster))
    assert seen == {(count, *[other] * len(clients)) for count in (1, 2)}
    assert [client.failures for client in clients] == [[]] * len(clients)
    assert request(cluster, drained, Host=own_name).headers["x-from"] == "service"
    assert request(cluster, other, Host="unknown.test").status == 404


# Older nodes


def start_with_older_nodes(new_cluster, monkeypatch, *names):
    """Start a cluster in which these hosts report an earlier version, and don't know `http`."""
    cluster = with_bundles(new_cluster, edge_count=2)
    add_service_routes = load.add_service_routes
    report = NodeMonitor.report

    def is_older():
        process = current_process.get()
        return process is not None and process.host.name in names

    def refuse_http(main, regions):
        add_service_routes(main, regions)
        is_command = Path(main.document.file).parent == config_directory(cluster)
        if main.route_lists and is_older() and not is_command:
            main.document.add_at(main.route_lists[0].path, "unknown key 'http'")

    def report_older(component):
        values = dict(report(component))
        if values.get(SUMMARY.name) and is_older():
            values[SUMMARY.name] = values[SUMMARY.name] | {"version": "0.3.0"}
        return values

    monkeypatch.setattr(load, "add_service_routes", refuse_http)
    monkeypatch.setattr(NodeMonitor, "report", report_older)
    start(cluster)
    cluster.wait_ready()
    return cluster


@pytest.mark.parametrize(
    ("host", "node", "exit_code"), [("edge-1", "edge-1", 2), ("dublin-a", "dublin/a", 1)]
)
def test_an_older_node_is_named_if_it_refuses_the_files(
    new_cluster, monkeypatch, host, node, exit_code
):
    cluster = start_with_older_nodes(new_cluster, monkeypatch, host)
    cluster.output(*apply_command(cluster))  # files that it knows are no obstacle
    cluster.wait(COMPARE_S + 2)  # nodes report their version again
    before = versions(cluster)
    move_in(cluster)
    output = " ".join(cluster.output(*apply_command(cluster), exit_code=exit_code).split())
    assert "unknown key 'http'" in output
    assert f"too new for {node} (0.3.0). Upgrade all nodes" in output
    assert "--without" not in output
    assert versions(cluster) == before


def test_an_older_node_that_takes_no_part_needs_a_confirmation(new_cluster, monkeypatch):
    cluster = start_with_older_nodes(new_cluster, monkeypatch, "edge-2")
    move_in(cluster)
    finding = "--accept old-version/edge-2"
    assert finding in cluster.output(*apply_command(cluster, "--without", "edge-2"), exit_code=2)
    cluster.kill("edge-2")
    cluster.wait(20)
    assert finding in cluster.output(*apply_command(cluster), exit_code=2)
    cluster.output(*apply_command(cluster, *finding.split()))
    cluster.output(*rollback_command(cluster))


# The front door


def with_front_door(new_cluster, http, mode, **door):
    cluster = new_cluster(edge_count=1, region_count=1, servers_per_region=1)
    configure(cluster, http=http, frontdoor={"mode": mode})
    remove_redis(cluster)
    cluster.file("gslb.yaml").update("edge/frontdoor", **door)
    return cluster


def test_the_edge_uses_the_error_pages_of_the_service(new_cluster):
    pages = {"400": "own.html", "502": "own.html"}
    cluster = with_front_door(new_cluster, {"error_pages": pages, **TO_WEB}, "auto")
    cluster.file("dublin.yaml").add("balancer/error_pages", {"502": "region.html"})
    for name in ("own", "region"):
        cluster.file(f"{name}.html").path.write_text(name)
    start(cluster)
    cluster.kill("dublin")
    reply = request(cluster, "edge-1", "POST")
    assert (reply.status, reply.body) == (502, b"own")

    cluster.file("gslb.yaml").set(f"services/{NEAREST}/frontdoor/mode", "redirect")
    reload(cluster)
    reply = request(cluster, "edge-1", "OPTIONS", "*")
    assert (reply.status, reply.body) == (400, b"own")
    assert request(cluster, "edge-1", "OPTIONS", "*", Host=OTHER).body.startswith(b"{")


@pytest.mark.parametrize(("is_shared", "statuses"), [(False, {200, 302}), (True, {200})])
def test_a_busy_edge_redirects_only_to_a_url_with_the_routes(new_cluster, is_shared, statuses):
    cluster = with_front_door(new_cluster, TO_WEB, "proxy", max_rate=1)
    if is_shared:
        file = cluster.file("gslb.yaml")
        file.add(f"services/{OTHER}", file.get(f"services/{NEAREST}"))
    start(cluster)
    assert {request(cluster, "edge-1").status for _ in range(5)} == statuses
