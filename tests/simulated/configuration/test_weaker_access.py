"""No apply, rollback or reload admits a client that was refused, unless the operator accepts that."""

import json
import shutil

import pytest

from gslb.control.cluster.nodes.component import SUMMARY, NodeMonitor
from tests.simulation.bundles import apply_command, config_directory, rollback_command, use_bundles
from tests.simulation.canaries import apply, prepare, visit
from tests.simulation.crowds import Crowd
from tests.simulation.helpers import configure, reload, share_cookie_key, start
from tests.simulation.http_clients import request
from tests.simulation.processes import current_process
from tests.simulation.trace import NEAREST

GUARD = {"match": {"path": ["/admin", "/admin/*"]}, "pool": "web", "allow": ["172.16.0.0/12"]}
REST = {"match": {}, "pool": "web"}
FINDING = f"weaker-access/{NEAREST}/admin"
OPENED = f"{NEAREST} /admin/*: only 172.16.0.0/12 -> open to everybody"
API = "api.example.com"


def set_routes(cluster, *routes):
    cluster.file("dublin.yaml").set("balancer/routes", [])
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", http={"routes": [*routes, REST]})


def new_site(new_cluster, *routes, has_bundles=True):
    cluster = new_cluster(edge_count=1, region_count=1, servers_per_region=1)
    configure(cluster)
    share_cookie_key(cluster)
    cluster.file("gslb.yaml").add("reload", {"canary": "0s"})
    set_routes(cluster, *routes)
    if has_bundles:
        use_bundles(cluster)
    start(cluster)
    return cluster


def admin_status(cluster):
    return request(cluster, "dublin", path="/admin/users").status


def one_line(text):
    return " ".join(text.split())


@pytest.mark.rule(40)
def test_an_apply_and_a_rollback_that_remove_a_guard_must_be_accepted(new_cluster):
    cluster = new_site(new_cluster)
    set_routes(cluster, GUARD)
    assert "open to everybody -> only 172.16.0.0/12" in cluster.output(*apply_command(cluster))

    set_routes(cluster)
    line = (
        f"{NEAREST}: /admin and /admin/*: only 172.16.0.0/12 -> open to everybody (weaker-access)"
    )
    for command in (apply_command(cluster), rollback_command(cluster)):
        output = one_line(cluster.output(*command, exit_code=2))
        assert output.index(line) < output.index("changed settings")
        assert FINDING in output.partition("--accept")[2]
    assert OPENED in one_line(cluster.output("rollback", "--yes", on="dublin", exit_code=2))
    assert admin_status(cluster) == 403

    result = json.loads(
        cluster.gslb(*rollback_command(cluster, "--json", "--accept", FINDING)).stdout
    )
    assert [one["finding"] for one in result["requests"]] == [FINDING, f"{FINDING}/*"]
    assert admin_status(cluster) == 200


def test_a_reload_must_be_accepted_but_a_start_need_not(new_cluster):
    cluster = new_site(new_cluster, GUARD, has_bundles=False)
    set_routes(cluster)
    assert OPENED in one_line(reload(cluster, on="dublin", exit_code=2))
    assert admin_status(cluster) == 403
    reload(cluster, "--accept", FINDING, on="dublin")
    assert admin_status(cluster) == 200

    set_routes(cluster, GUARD)
    reload(cluster, on="dublin")
    set_routes(cluster)
    cluster.stop("dublin")
    cluster.deploy("dublin")
    cluster.start("dublin")
    cluster.wait_ready()
    assert admin_status(cluster) == 200


def test_an_automatic_undo_says_what_it_has_reopened(new_cluster):
    crowd = Crowd("dublin", 8, from_s=0, paths=("/admin/users",))
    cluster = visit(prepare(new_cluster, region_count=1), crowd)
    set_routes(cluster, GUARD)
    summary = apply(cluster, exit_code=1)["summary"]
    assert OPENED in summary.partition("The undo has reopened")[2]
    assert cluster.logged("dublin", "The undo has reopened")


def test_plan_counts_a_change_of_routes_and_compares_files_by_their_names(new_cluster, tmp_path):
    cluster = new_cluster(edge_count=1, region_count=1, servers_per_region=1)
    configure(cluster)
    set_routes(
        cluster, {**REST, "match": {"path": ["/a", "/a/*"]}, "auth": {"basic": {"file": "users"}}}
    )
    directory = config_directory(cluster)
    shutil.copytree(directory, tmp_path / "old")
    start_of_command = "plan", "--without-secrets", "--config", str(directory)
    command = *start_of_command, "--against", str(tmp_path / "old")
    cluster.start("edge-1")
    assert "no setting has changed" in cluster.output(*command)

    http = {"routes": [{"respond": {"status": 503}}]}
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", http=http)
    assert f"{NEAREST}: /*: pool web -> responds with 503" in cluster.output(*command, exit_code=1)


def test_a_way_around_a_guard_stops_an_apply_once_no_older_node_runs(new_cluster, monkeypatch):
    report = NodeMonitor.report
    older = {"dublin-a"}

    def report_version(component):
        values = dict(report(component))
        if values.get(SUMMARY.name) and current_process.get().host.name in older:
            values[SUMMARY.name] = values[SUMMARY.name] | {"version": "0.4.0"}
        return values

    monkeypatch.setattr(NodeMonitor, "report", report_version)
    cluster = new_site(new_cluster)
    cluster.file("gslb.yaml").update(
        "services", **{API: {"regions": ["dublin"], "http": {"routes": [REST]}}}
    )
    for name in (NEAREST, API):
        cluster.file("gslb.yaml").update(f"services/{name}", frontdoor={"mode": "proxy"})
    set_routes(cluster, GUARD)
    error = f"GET {API}/admin reaches the pool web without the `allow`"
    output = one_line(cluster.output(*apply_command(cluster)))
    assert error in output and "This is an error once all nodes are upgraded" in output

    older.clear()
    cluster.wait(10)
    cluster.file("gslb.yaml").update("probe", rise=3)
    assert error in one_line(cluster.output(*apply_command(cluster), exit_code=2))
