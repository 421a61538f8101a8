"""What the waves of `gslb apply` must show besides their error rates, and their order."""

import contextlib

import pytest

from gslb.tools.demo.clients import NoAnswer
from tests.simulation.bundles import (
    PUBLIC_FILE,
    config_directory,
    during_apply,
    interrupted_apply,
    phase_at,
    versions,
)
from tests.simulation.canaries import (
    HARMLESS,
    apply,
    edit_routes,
    prepare,
    users_of,
    visit,
)
from tests.simulation.cluster import address
from tests.simulation.crowds import Crowd
from tests.simulation.faults import PRIMARY_PATH, set_primary
from tests.simulation.http_clients import responding_servers
from tests.simulation.outcomes import error_rate
from tests.simulation.trace import NEAREST
from tests.support.tls.certificates import Authority

OTHER = "other.example.com"


def restartable(new_cluster, **topology):
    cluster = prepare(new_cluster, **topology)
    cluster.file("gslb.yaml").set("reload/canary", "2s")
    for node in cluster.nodes.values():
        node.restarts_in_place = True
    return cluster


def findings(result):
    return [finding["name"] for finding in result["findings"]]


def listen_on(cluster, port, *regions):
    for region in regions:
        cluster.file(f"{region}.yaml").set("balancer/listen", [f"0.0.0.0:{port}"])


@pytest.mark.long
def test_a_wrong_port_is_rolled_back_at_the_first_node_even_without_clients(new_cluster):
    cluster = visit(restartable(new_cluster, nodes_per_region=2))
    before = versions(cluster)
    listen_on(cluster, 8080, "dublin", "virginia")
    cluster.deploy()  # the restart that rolls a node back must not pick these up
    assert "port-closed/dublin/80" in findings(apply(cluster, exit_code=2))
    result = apply(cluster, "--accept", "port-closed", exit_code=1)
    assert findings(result) == [f"unreachable/dublin/{address('dublin-a')}"]
    assert {*users_of(cluster, result)} == {"dublin-a", "edge-1"}
    cluster.wait(5)
    assert versions(cluster) == before
    assert cluster.get("dublin-a").status == 200


@pytest.mark.long
def test_a_wrong_dns_port_is_rolled_back_unless_it_is_accepted(new_cluster):
    cluster = visit(restartable(new_cluster, edge_count=2))
    cluster.file("gslb.yaml").set("edges/edge-1/dns/listen", [f"{address('edge-1')}:5353"])
    result = apply(cluster, exit_code=1)
    assert findings(result) == [f"unreachable/dns/{address('edge-1')}", "unreachable/dns/edge-1"]
    assert {*users_of(cluster, result)} == {"edge-1"}
    apply(cluster, "--accept", "unreachable/dns", exit_code=0)


@pytest.mark.parametrize(("port", "exit_code"), [(8080, 0), (8081, 1)])
@pytest.mark.long
def test_a_region_is_probed_at_its_new_url(new_cluster, port, exit_code):
    cluster = visit(restartable(new_cluster))
    cluster.file("dublin.yaml").set("url", f"http://{address('dublin-a')}:8080")
    listen_on(cluster, port, "dublin")
    result = apply(cluster, "--accept", "region-down,port-closed", exit_code=exit_code)
    assert findings(result) == [f"unreachable/dublin/{address('dublin-a')}"] * exit_code


@pytest.mark.long
def test_a_new_zone_and_a_dead_edge_do_not_hide_a_wrong_dns_port(new_cluster):
    cluster = visit(restartable(new_cluster, edge_count=3, region_count=1))
    cluster.kill("edge-3")
    settings = cluster.file("gslb.yaml")
    zones = settings.get("zones")
    settings.set("zones", {"a.org": {"nameservers": {"ns": [address("edge-1")]}}, **zones})
    for edge in cluster.topology.edges:
        settings.set(f"edges/{edge}/dns/listen", ["0.0.0.0:5353"])
    result = apply(cluster, exit_code=1)
    assert "unreachable/dns/edge-1" in findings(result)
    assert "edge-2" not in users_of(cluster, result)


def test_a_check_cannot_lose_its_route_before_the_edges_have_changed(new_cluster):
    cluster = restartable(new_cluster, region_count=1)

    def check_at(*paths):
        check = {"type": "http", "path": paths[0]}
        cluster.file("gslb.yaml").update(f"services/{NEAREST}", check=check)
        routes = [{"match": {"path": path}, "pool": "web"} for path in (*paths, "/")]
        cluster.file("dublin.yaml").set("balancer/routes", routes)

    check_at("/old")
    visit(cluster)
    check_at("/new")
    assert findings(apply(cluster, exit_code=2)) == ["early-removal/dublin"]
    check_at("/new", "/old")
    apply(cluster, exit_code=0)


@pytest.mark.long
@pytest.mark.parametrize("options", [(), ("--without", "dublin")], ids=["busy", "hidden"])
def test_a_joining_region_with_few_clients_must_not_deny_them(new_cluster, options):
    cluster = restartable(new_cluster)
    cluster.file("gslb.yaml").set(f"services/{NEAREST}/regions", ["dublin"])
    edit_routes(cluster, {"may_bypass": ["/*"]}, "dublin")
    visit(cluster, Crowd("dublin", 6, from_s=0), Crowd("virginia", 2, from_s=0, networks=3))
    cluster.file("gslb.yaml").set(f"services/{NEAREST}/regions", ["dublin", "virginia"])
    edit_routes(cluster, {"allow": ["172.16.0.0/12"]}, "virginia")
    with cluster.partition("dublin-a", "redis") if options else contextlib.nullcontext():
        result = apply(cluster, "--accept", "clients-move", *options, exit_code=1)
    assert findings(result) == [f"more-errors/{NEAREST}/*"]


@pytest.mark.long
def test_requests_still_wait_for_a_leader_during_an_unrelated_trial(new_cluster):
    cluster = restartable(new_cluster)
    for region in cluster.topology.regions:
        set_primary(cluster, region, is_now=False)
    check = {"type": "http", "path": PRIMARY_PATH, "expect": 200}
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", steering=["leader"], check=check)
    cluster.start()
    cluster.wait(6)
    edit_routes(cluster, HARMLESS)
    interrupted_apply(cluster, "dublin-a", after_s=2)
    with pytest.raises(NoAnswer):
        cluster.get("dublin-a")


@pytest.mark.long
def test_an_untrusted_certificate_for_a_service_is_rolled_back(new_cluster, tmp_path):
    cluster = restartable(new_cluster, region_count=1)
    trusted = Authority(tmp_path / "trusted")
    of_region = trusted.issue("dublin.example.com")

    def serve_with(authority):
        issued = of_region, authority.issue(NEAREST)
        files = [{"certificate": str(one.certificate), "key": str(one.key)} for one in issued]
        listener = {"address": "0.0.0.0:443", "tls": {"certificates": files}}
        cluster.file("dublin.yaml").set("balancer/listen", ["0.0.0.0:80", listener])

    cluster.file("gslb.yaml").update("", probe={"ca": str(trusted.file)})
    cluster.file("dublin.yaml").set("url", "https://dublin.example.com")
    serve_with(trusted)
    visit(cluster)
    edit_routes(cluster, HARMLESS)
    apply(cluster, exit_code=0)
    serve_with(Authority(tmp_path / "untrusted"))
    result = apply(cluster, exit_code=1)
    assert findings(result) == [f"unreachable/dublin/{address('dublin-a')}/{NEAREST}/tls"]


def test_the_check_of_a_service_must_still_pass_in_an_idle_region(new_cluster):
    cluster = restartable(new_cluster)
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", check={"type": "http", "path": "/up"})
    edit_routes(cluster, {"allow": ["172.16.0.0/12"]})  # only the check's signature lets it in
    visit(cluster)
    route = {"match": {"path": "/up"}, "respond": {"status": 500}}
    cluster.file("virginia.yaml").prepend("balancer/routes", route)
    result = apply(cluster, exit_code=1)
    assert findings(result) == [f"unreachable/virginia/{address('virginia-a')}/{NEAREST}"]


@pytest.mark.parametrize("options", [(), ("--without", "virginia/b")])
@pytest.mark.long
def test_dead_nodes_a_broken_path_and_a_stop_do_not_abort_a_change(new_cluster, options):
    cluster = visit(restartable(new_cluster, edge_count=3, nodes_per_region=2))
    cluster.kill("dublin-b", "edge-3")
    cluster.wait(20)
    edit_routes(cluster, HARMLESS)

    def scale_in():
        if phase_at(cluster, "dublin-a") == "trying" and cluster.is_running("virginia-b"):
            cluster.stop("virginia-b")

    with cluster.partition("edge-1", "dublin-a"), during_apply(cluster, scale_in):
        apply(cluster, *options, exit_code=0)


@pytest.mark.long
def test_only_a_change_to_an_absent_region_needs_a_confirmation(new_cluster):
    cluster = visit(restartable(new_cluster))
    edit_routes(cluster, HARMLESS, "dublin")
    assert findings(apply(cluster, "--without", "dublin", exit_code=1)) == ["untried/dublin"]

    with cluster.partition("virginia-a", "redis"):
        cluster.wait(20)
        apply(cluster, exit_code=0)
        edit_routes(cluster, HARMLESS, "virginia")
        result = apply(cluster, exit_code=1)
        assert (findings(result), users_of(cluster, result)) == (["untried/virginia"], [])
        apply(cluster, "--accept", "untried/virginia", exit_code=0)


@pytest.mark.long
def test_no_request_fails_while_a_region_joins_a_service_and_leaves_it(new_cluster):
    cluster = restartable(new_cluster, edge_count=2, nodes_per_region=2)

    def serve_in_virginia(*hosts):
        regions = ["dublin", "virginia"] if NEAREST in hosts else ["dublin"]
        services = {NEAREST: {"regions": regions}, OTHER: {"regions": ["virginia"]}}
        cluster.file("gslb.yaml").set("services", services)
        routes = [{"match": {"host": host}, "pool": "web"} for host in hosts]
        cluster.file("virginia.yaml").set("balancer/routes", routes)

    serve_in_virginia(OTHER)
    visit(cluster, Crowd("virginia", 3, from_s=0))
    serve_in_virginia(OTHER, NEAREST)
    joined = apply(cluster, "--accept", "clients-move", exit_code=0)
    serve_in_virginia(OTHER)
    left = apply(cluster, "--accept", "clients-move", exit_code=0)
    assert users_of(cluster, joined)[:2] == ["virginia-a", "virginia-b"]
    assert users_of(cluster, left)[-2:] == ["virginia-a", "virginia-b"]
    assert error_rate(cluster.trace.requests) == 0


@pytest.mark.long
def test_a_service_gains_the_policy_leader_together_with_the_route_of_its_check(new_cluster):
    cluster = prepare(new_cluster)
    edit_routes(cluster, {"match": {"path": "/"}})
    set_primary(cluster, "dublin", is_now=False)
    visit(cluster, Crowd("dublin", 3, from_s=0), Crowd("virginia", 3, from_s=0))

    check = {"type": "http", "path": PRIMARY_PATH, "expect": 200}
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", steering=["leader"], check=check)
    edit_routes(cluster, {})
    apply(cluster, "--accept", "clients-move", exit_code=0)
    assert cluster.resolve() == ["virginia"]

    cluster.file("gslb.yaml").set(f"services/{NEAREST}/check/expect", 204)
    result = apply(cluster, exit_code=1)
    assert findings(result) == [f"unreachable/virginia/{address('virginia-a')}/{NEAREST}/leader"]
    cluster.wait(10)
    assert [request for request in cluster.trace.requests if request.result != "200"] == []


@pytest.mark.long
@pytest.mark.parametrize("swaps", [False, True], ids=["move", "swap"])
def test_no_request_fails_while_a_service_changes_its_region(new_cluster, swaps):
    cluster = restartable(new_cluster, edge_count=2)

    def place(first, second):
        check = {"type": "http", "path": "/"}
        services = {NEAREST: {"regions": [first]}, OTHER: {"regions": [second]}}
        services = {name: {**one, "check": check} for name, one in services.items()}
        services["both.example.com"] = {"regions": ["dublin", "virginia"]}
        cluster.file("gslb.yaml").set("services", services)

    place("dublin", "virginia")
    crowds = [
        Crowd("dublin", 3, from_s=0, service=service, ignores_ttl=True)
        for service in (NEAREST, OTHER)
    ]
    visit(cluster, *crowds)
    place("virginia", "dublin" if swaps else "virginia")
    apply(cluster, "--accept", "clients-move,new-addresses", exit_code=0)
    cluster.wait(5)
    assert error_rate(cluster.trace.requests) == 0
    assert responding_servers(cluster, "dublin").keys() == {"virginia-web-1"}


@pytest.mark.long
def test_no_request_fails_in_a_move_by_reloads_if_the_new_region_is_first(new_cluster):
    cluster = restartable(new_cluster, edge_count=1)
    (config_directory(cluster) / PUBLIC_FILE).unlink()
    services = {NEAREST: {"regions": ["dublin"]}, OTHER: {"regions": ["dublin", "virginia"]}}
    cluster.file("gslb.yaml").set("services", services)
    visit(cluster, Crowd("dublin", 3, from_s=0))
    cluster.file("gslb.yaml").set("services", services | {NEAREST: {"regions": ["virginia"]}})
    for node in ("virginia", "dublin", "edge-1"):
        cluster.deploy(node)
        cluster.output("reload", "--accept", "clients-move,new-addresses", on=node)
        cluster.wait(3)
    assert error_rate(cluster.trace.requests) == 0
    assert responding_servers(cluster, "dublin").keys() == {"virginia-web-1"}
