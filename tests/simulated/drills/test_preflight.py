"""`gslb drill --dry-run` finds faults of the standby before any client moves."""

import json
import shlex
from functools import partial

import pytest

from gslb.admin import client
from gslb.control.preflight.models import PROBES_MAX
from tests.simulation.cluster import RECEIVER, address
from tests.simulation.config_edits import use_node_keys
from tests.simulation.faults import PRIMARY_PATH, set_primary
from tests.simulation.helpers import (
    FAILOVER_S,
    alert_at_once,
    configure,
    during_commands,
    share_cookie_key,
    use_other_balancer,
)
from tests.simulation.network import network
from tests.simulation.parent_zone import add_parent_zone, delegate
from tests.simulation.signed_zone import PARENTS
from tests.simulation.trace import FENCED, NEAREST
from tests.support.tls.certificates import Authority

PAY = "pay.example.com"
REST = {"match": {}, "pool": "web"}


def two_sites(new_cluster, **topology):
    """As after `gslb init`: each region shares its host with an edge, which also runs a Redis."""
    cluster = new_cluster(**{"edge_count": 2, "shares_hosts": True} | topology)
    configure(cluster, steering=["failover"])
    use_node_keys(cluster)
    add_parent_zone(cluster)
    return cluster


@pytest.fixture
def cluster(new_cluster):
    return two_sites(new_cluster)


def start(cluster):
    cluster.start()
    cluster.wait_ready()


def dry_run(cluster, *options, region="dublin"):
    done = cluster.gslb("drill", region, "--dry-run", "--json", *options)
    assert done.stdout, done.output
    result = json.loads(done.stdout)
    assert (done.exit_code == 0) == result["ok"]
    return result


def findings(cluster, **options):
    return {one["name"]: one["text"] for one in dry_run(cluster, **options)["findings"]}


def add_service(cluster, name, **settings):
    cluster.file("gslb.yaml").update(
        "services", **{name: {"regions": ["dublin", "virginia"]} | settings}
    )


def test_an_untidy_cluster_passes_and_nothing_changes(cluster):
    add_service(cluster, PAY, drill={"path": "/missing"})
    for server in cluster.servers.values():
        server.statuses["/missing"] = 404
        server.delay_s = 2.0
        server.statuses["/"] = 302
    for region in cluster.topology.regions:
        cluster.file(f"{region}.yaml").update(
            "balancer/pools/web/health", timeout="3s", interval="3s"
        )
    cluster.file("dublin.yaml").set("balancer/routes", [REST | {"match": {"path": "/a"}}, REST])
    delegate(cluster, {"edge-1": "edge-1", "edge-2": "edge-2", "old": RECEIVER})
    delegate(cluster, {}, at=PARENTS[:1])
    start(cluster)
    cluster.output("drain", "virginia/web/virginia-web-2", on="virginia")
    cluster.until(lambda: cluster.status().overrides, 5)

    result = dry_run(cluster)
    assert result["findings"] == []
    receivers = {one["name"]: one["receivers"] for one in result["services"]}
    assert receivers == {NEAREST: ["virginia"], PAY: ["virginia"]}
    assert f"virginia serves {NEAREST}/" in result["checked"]
    assert "a name server of example.com remains in virginia" in result["checked"]
    assert f"{PAY}/missing fails in virginia" in result["unchecked"][0]
    assert len(cluster.status().overrides) == 1


def test_a_host_that_would_get_the_route_of_all_other_hosts_is_found(new_cluster):
    cluster = new_cluster()
    configure(cluster)
    add_service(cluster, PAY)
    dublin = cluster.file("dublin.yaml")
    dublin.add("balancer/pools/pay", {"servers": [{"host": address("dublin-web-1"), "port": 80}]})
    dublin.set("balancer/routes", [{"match": {"host": PAY}, "pool": "pay"}, REST])
    start(cluster)
    assert findings(cluster) == {
        f"route/virginia/{PAY}": f"{PAY}: virginia has no route for {PAY} /*"
    }


def test_a_missing_route_and_an_old_allow_list_must_each_be_accepted(new_cluster):
    cluster = new_cluster()
    configure(cluster)
    share_cookie_key(cluster)
    partner = REST | {"match": {"path": "/partner"}}
    shop = {"match": {"path": "/shop/*"}, "pool": "shop"}
    dublin = cluster.file("dublin.yaml")
    dublin.add("balancer/pools/shop", {"servers": [{"host": address("dublin-web-1"), "port": 80}]})
    dublin.set("balancer/routes", [partner | {"allow": ["11.1.0.0/16"]}, shop, REST])
    cluster.file("virginia.yaml").set(
        "balancer/routes", [partner | {"allow": ["11.9.0.0/16"]}, REST]
    )
    start(cluster)
    output = cluster.output("drill", "dublin", "--dry-run", exit_code=1)
    assert "virginia has no route for /shop/*" in output
    assert "virginia refuses clients that are allowed now, for /partner" in output
    assert not dry_run(cluster, "--accept", "route")["ok"]
    assert dry_run(cluster, *output.split()[-2:])["ok"]


@pytest.mark.parametrize("lacking", [PAY, "shop.example.com"])
def test_a_dry_run_finds_a_certificate_that_lacks_a_name_of_another_service(
    cluster, tmp_path, lacking
):
    authority = Authority(tmp_path / "ca")
    cluster.file("gslb.yaml").update("probe", ca=str(authority.file))
    add_service(cluster, PAY, aliases=["shop.example.com"])
    names = {"virginia.example.com", NEAREST, PAY, "shop.example.com"}
    for region, own in ("dublin", {"*.example.com"}), ("virginia", names - {lacking}):
        tls = {"certificates": [authority.issue(*sorted(own)).pair]}
        file = cluster.file(f"{region}.yaml")
        file.set("balancer/listen", [{"address": "0.0.0.0:443", "tls": tls}])
        file.set("url", f"https://{region}.example.com")
    for server in cluster.servers.values():
        server.status = 404  # it must be found even without a usable `drill.path`
    start(cluster)
    [(name, text)] = findings(cluster).items()
    assert name == f"response/virginia/{PAY}"
    assert lacking in text
    assert "certificate" in text


def test_all_of_many_services_are_requested_and_only_in_the_receiving_region(new_cluster):
    cluster = new_cluster(region_count=3)
    configure(cluster, steering=["failover"])
    share_cookie_key(cluster)
    for number in range(30):
        add_service(cluster, f"s{number}.example.com", drill={"path": f"/{number}"})
    for name in cluster.topology.servers_of("virginia"):
        cluster.servers[name].statuses["/29"] = 500
    for name in cluster.topology.servers_of("mumbai"):
        cluster.servers[name].status = 500
    start(cluster)
    assert list(findings(cluster)) == ["response/virginia/s29.example.com"]


def test_an_edge_probes_only_a_few_configured_targets_at_once(cluster):
    start(cluster)
    too_many = ",".join([f"dublin/{NEAREST}/{NEAREST}"] * (PROBES_MAX + 1))
    refusals = {
        too_many: "at most",
        f"dublin/{NEAREST}/intranet": "unknown",
        "dublin:22": "unknown",
    }
    for targets, message in refusals.items():
        with pytest.raises(client.NodeRefused, match=message):
            cluster.api("/preflight/probes", method="POST", targets=targets)


@pytest.mark.long
@pytest.mark.parametrize(("capacity", "expected"), [(3, ["capacity/virginia"]), (6, [])])
def test_the_standby_needs_capacity_for_its_own_and_the_moved_requests(cluster, capacity, expected):
    for region in cluster.topology.regions:
        cluster.file(f"{region}.yaml").add("capacity", capacity)
    start(cluster)
    assert "the load of virginia: no requests were measured" in dry_run(cluster)["unchecked"]
    for _ in range(80):
        cluster.get("dublin")
        cluster.get("virginia")
        cluster.wait(0.4)
    assert list(findings(cluster)) == expected


def test_a_dry_run_finds_that_all_name_servers_are_in_the_drilled_region(new_cluster):
    cluster = two_sites(new_cluster, edge_count=1)
    start(cluster)
    assert list(findings(cluster)) == ["name-servers/example.com"]
    assert not findings(cluster, region="virginia")
    cluster.kill(*PARENTS)
    assert list(findings(cluster)) == ["name-servers/example.com"]


def test_a_wrong_delegation_is_a_finding_but_a_silent_parent_is_not(cluster):
    delegate(cluster, {"edge-1": "edge-1", "edge-2": RECEIVER})
    start(cluster)
    assert f"has {address(RECEIVER)}" in findings(cluster)["name-servers/example.com"]
    delegate(cluster, {})
    assert list(findings(cluster)) == ["delegation/example.com"]
    cluster.freeze(*PARENTS)
    result = dry_run(cluster)
    assert result["ok"]
    assert "the delegation of example.com" in str(result["unchecked"])
    assert "name server" not in str(result["checked"])


def test_the_only_redis_is_in_the_drilled_region(cluster):
    cluster.programs["redis"].host = cluster.nodes["edge-1"].host
    cluster.file("gslb.yaml").set("state/redis", [f"redis://{address('edge-1')}:6379"])
    start(cluster)
    assert list(findings(cluster)) == ["redis"]
    checked = dry_run(cluster, region="virginia")["checked"]
    assert "a host of `state.redis` remains in dublin" in checked


@pytest.mark.parametrize(("file", "key"), [("gslb", f"services/{NEAREST}"), ("dublin", "")])
def test_a_live_drill_cannot_accept_a_manual_failback(cluster, file, key):
    cluster.file(f"{file}.yaml").update(key, failback="manual")
    start(cluster)
    done = cluster.gslb("drill", "dublin", "--live", "--accept", "manual-failback")
    assert done.exit_code
    assert "planned switchover" in done.output
    assert "--accept" not in done.output
    assert cluster.logged("edge-1", "inconclusive: drill of dublin")
    assert dry_run(cluster, region="virginia")["ok"]  # the standby has no clients


def lead_in(cluster, leader):
    for region in cluster.topology.regions:
        set_primary(cluster, region, is_now=region == leader)


def start_active_passive(new_cluster, kind, *, is_external=False):
    cluster = new_cluster(servers_per_region=1)
    if kind == "leader":
        check = {"type": "http", "path": PRIMARY_PATH, "expect": 200, "rise": 2}
        configure(cluster, steering=["leader"], check=check)
    else:
        configure(cluster, steering=["failover"], failback="manual")
    share_cookie_key(cluster)
    if is_external:
        use_other_balancer(cluster, "virginia")
    lead_in(cluster, "dublin")
    start(cluster)
    cluster.wait(FAILOVER_S)
    return cluster


@pytest.mark.parametrize("kind", ["leader", "manual-failback"])
def test_a_dry_run_checks_a_standby_and_prints_a_switchover_that_works(new_cluster, kind):
    cluster = start_active_passive(new_cluster, kind)
    refused = cluster.output("drill", "dublin", "--live", "--accept", kind, exit_code=1)
    assert f"[{kind}/{NEAREST}]" in refused
    assert not dry_run(cluster, region="virginia")["switchover"]

    # The primary's response must not pass for that of the standby.
    cluster.servers["virginia-web-1"].statuses["/"] = 404
    assert list(findings(cluster)) == [f"response/virginia/{NEAREST}"]
    cluster.servers["virginia-web-1"].statuses["/"] = 200
    output = cluster.output("drill", "dublin", "--dry-run")
    assert "virginia has matching routes and access rules" in output
    assert not cluster.status().overrides
    assert cluster.get("dublin").body == b"dublin-web-1"

    commands = [line for line in output.splitlines() if line.lstrip().startswith("gslb ")]
    for command, region in zip(commands, ("virginia", "dublin"), strict=True):
        during_commands(partial(lead_in, cluster, region))
        cluster.output(*shlex.split(command.replace("COMMAND", "true"))[1:])
        cluster.wait(3)
        assert cluster.get("dublin").body.decode() == f"{region}-web-1"
    assert not cluster.status().overrides


def test_a_probe_that_may_have_reached_the_leader_is_not_checked(new_cluster):
    result = dry_run(start_active_passive(new_cluster, "leader", is_external=True))
    assert "may have forwarded the request to the leader" in str(result["unchecked"])
    assert "virginia serves" not in str(result["checked"])
    assert "--without=virginia" in result["switchover"][0]["command"]


def test_public_tcp_listeners_are_compared_and_tried(new_cluster):
    cluster = new_cluster(servers_per_region=1)
    configure(cluster)
    share_cookie_key(cluster)
    both = ["0.0.0.0:5001", "0.0.0.0:5002", "0.0.0.0:5003"]
    only = {"dublin": ["0.0.0.0:5004", "127.0.0.1:5005"], "virginia": ["127.0.0.1:5004"]}
    for region, own in only.items():
        file = cluster.file(f"{region}.yaml")
        file.add(
            "balancer/pools/mq", {"servers": [{"host": address(f"{region}-web-1"), "port": 80}]}
        )
        listeners = [{"address": one, "tcp": "mq"} for one in both + own]
        file.set("balancer/listen", [*file.get("balancer/listen"), *listeners])
        network.firewalls[f"{region}-a", 5002] = []
    network.firewalls["virginia-a", 5003] = []
    start(cluster)
    result = dry_run(cluster)
    assert "accepts connections on TCP port 5001" in str(result["checked"])
    assert "TCP port 5002 of virginia" in str(result["unchecked"])
    assert [one["name"] for one in result["findings"]] == ["tcp/virginia/5003", "tcp/virginia/5004"]
    assert "no public TCP listener" in result["findings"][1]["text"]


def test_the_listener_of_a_tcp_pool_that_a_service_names_is_public(new_cluster):
    """It may be on a private address behind NAT."""
    cluster = new_cluster(servers_per_region=1)
    configure(cluster)
    share_cookie_key(cluster)
    add_service(cluster, PAY, regions=["dublin", "virginia"], tcp_pool="mq")
    for region, port in {"dublin": 5001, "virginia": 5002}.items():
        file = cluster.file(f"{region}.yaml")
        servers = [{"host": address(f"{region}-web-1"), "port": 80}]
        file.add("balancer/pools/mq", {"servers": servers})
        listener = {"address": f"127.0.0.1:{port}", "tcp": "mq"}
        file.set("balancer/listen", [*file.get("balancer/listen"), listener])
    start(cluster)
    assert "tcp/virginia/5001" in findings(cluster)


def test_a_dry_run_finds_clients_that_have_nowhere_to_go(new_cluster):
    cluster = new_cluster()
    add_service(cluster, PAY, regions=["virginia"])
    start(cluster)
    found = findings(cluster, region="virginia") | findings(cluster)
    assert f"no-standby/{PAY}" in found
    assert f"the fence of {FENCED}" in found["safety"]


def test_another_balancer_is_probed_but_its_routes_are_unknown(new_cluster):
    cluster = new_cluster()
    configure(cluster)
    use_other_balancer(cluster, "virginia")
    start(cluster)
    assert "another balancer serves virginia" in str(dry_run(cluster)["unchecked"])
    cluster.servers["virginia-web-1"].status = 500
    assert list(findings(cluster)) == [f"response/virginia/{NEAREST}"]


def test_a_dry_run_refuses_an_unhealthy_cluster(new_cluster):
    cluster = new_cluster(store_count=2)
    alert_at_once(cluster, "store_unreachable")
    start(cluster)
    assert "min-capacity" in str(dry_run(cluster, "--min-capacity", "70")["findings"])
    cluster.kill("redis-2")
    cluster.until(lambda: "store_unreachable" in cluster.firing(), 30, poll_s=2)
    assert "alert/store_unreachable" in findings(cluster)
    cluster.kill("virginia")
    cluster.wait(5)
    assert "region-down/virginia" in findings(cluster)
