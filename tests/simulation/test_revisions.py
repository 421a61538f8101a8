"""A revision that was accepted also starts, and a new node serves none that its peers refused."""

import json
import re
import socket

import pytest

from gslb.admin.operators import fingerprint
from gslb.config.files.deploy_keys import PUBLIC_FILE
from gslb.errors import ConfigError
from gslb.tools.demo.clients import NoAnswer, get
from tests.simulation.bundles import OTHER_KEY, apply, apply_command, configuration, with_bundles
from tests.simulation.cluster import address, admin_url
from tests.simulation.config_edits import send_all_clients_to
from tests.simulation.helpers import node_status, start
from tests.simulation.trace import NEAREST


def occupy(cluster, host, port):
    with cluster.on("edge-1"):
        sock = socket.socket()
        sock.bind((host, port))
    return sock


@pytest.mark.slow
def test_edges_restart_one_at_a_time_for_another_redis_and_for_its_rollback(new_cluster):
    cluster = with_bundles(new_cluster, canary="3s", edge_count=3)
    start(cluster)
    cluster.file("gslb.yaml").append("state/redis", f"redis://{address('edge-3')}:6380")
    apply(cluster)
    times = []
    for edge in cluster.topology.edges:
        [line] = cluster.logged(edge, "restarting in place for state.redis")
        times.append(float(line.split()[0]))
    assert times[0] + 5 < times[1] < times[2] - 2
    assert {len(node_status(cluster, node)["store"]) for node in cluster.nodes} == {2}
    cluster.output("rollback", "--yes")
    assert {len(node_status(cluster, node)["store"]) for node in cluster.nodes} == {1}
    assert not [alert for alert in cluster.trace.notifications if alert.level == "page"]


@pytest.mark.slow
def test_a_region_is_removed_while_it_runs_and_added_before_its_host_exists(new_cluster):
    cluster = with_bundles(new_cluster, canary="2s", region_count=2)
    start(cluster)
    path = cluster.file("dublin.yaml").path
    text = path.read_text()
    path.unlink()
    cluster.file("gslb.yaml").set(f"services/{NEAREST}/regions", ["virginia"])
    assert list(apply(cluster, "--accept", "region-removed/dublin,clients-move")["nodes"]) == [
        "edge-1",
        "virginia/a",
    ]
    cluster.stop("dublin")
    cluster.wait(10)
    path.write_text(text)
    cluster.file("gslb.yaml").set(f"services/{NEAREST}/regions", ["dublin", "virginia"])
    assert apply(cluster, "--accept", "clients-move")["nodes"]["virginia/a"]["state"] == "done"
    assert cluster.resolve() == ["virginia"]


def test_an_address_that_the_hosts_lack_is_refused(new_cluster):
    cluster = with_bundles(new_cluster)
    start(cluster)
    cluster.file("gslb.yaml").set("edge/admin/listen", "192.0.2.1:9470")
    command = apply_command(cluster, "--node", admin_url(cluster.nodes["edge-1"]))
    output = cluster.output(*command, exit_code=1)
    assert "edge-1: failed: listen: this machine doesn't have the address 192.0.2.1" in output


def test_accept_allows_a_virtual_dns_address_but_not_the_loss_of_all_others(new_cluster):
    cluster = with_bundles(new_cluster)
    start(cluster)
    cluster.file("gslb.yaml").update("edges/edge-1", dns={"listen": ["192.0.2.1:5300"]})
    output = cluster.output(
        *apply_command(cluster, "--accept", "missing-address,only-loopback"), exit_code=1
    )
    assert "this machine has none of the addresses 192.0.2.1:5300" in output
    assert cluster.resolve() == ["dublin"]

    cluster.file("gslb.yaml").update(
        "edges/edge-1", dns={"listen": ["192.0.2.1:5300", "127.0.0.1:5300"]}
    )
    # It passes the checks. The restart then fails, since simulated sockets lack IP_FREEBIND.
    output = cluster.output(
        *apply_command(cluster, "--accept", "missing-address,only-loopback"), exit_code=1
    )
    assert "edge-1: activating" in output


def test_dns_only_on_loopback_needs_a_confirmation(new_cluster):
    cluster = with_bundles(new_cluster)
    start(cluster)
    cluster.file("gslb.yaml").update("edges/edge-1", dns={"listen": ["127.0.0.1:5300"]})
    assert "only this host can reach" in cluster.output(*apply_command(cluster), exit_code=1)


@pytest.mark.slow
@pytest.mark.parametrize("edge_count", [1, 3])
def test_a_rollback_leaves_no_node_with_a_revision_that_does_not_start(new_cluster, edge_count):
    """A single edge is the majority of the edges, so the rollback skips what it has refused."""
    cluster = with_bundles(new_cluster, region_count=2, edge_count=edge_count)
    file = cluster.file("gslb.yaml")
    start(cluster)
    first = apply(cluster)["version"]
    with occupy(cluster, "0.0.0.0", 81):
        file.set("edge/frontdoor/listen", ["0.0.0.0:81"])
        cluster.output(*apply_command(cluster, "--skip-canary"), exit_code=1)
        file.set("edge/frontdoor/listen", ["0.0.0.0:82"])
        last = apply(cluster)["version"]
        cluster.wait(5)
        output = cluster.output("rollback", "--yes", exit_code=int(edge_count == 3))
        assert "changed: edge" in output
        assert ("Failed on edge-1." in output) == (edge_count == 3), output
        assert "lost" not in output

        cluster.kill("edge-1")
        cluster.start("edge-1")
        cluster.wait(15)
        assert configuration(cluster)["version"] == (first if edge_count == 1 else last)
        assert apply(cluster)["ok"]


def test_a_failed_restart_restores_no_token(new_cluster, monkeypatch):
    async def fail_dry_run(_):  # the simulation has no supervisor, which would make it
        return "the port is taken"

    monkeypatch.setattr("gslb.control.rollout.component.Rollout._restart", fail_dry_run)
    cluster = with_bundles(new_cluster)
    file = cluster.file("gslb.yaml")
    file.add("admin", {"operators": {"eve": {"token": fingerprint("gslb_eve")}}})
    start(cluster)
    file.remove("admin")
    file.set("edge/frontdoor/listen", ["0.0.0.0:81"])
    assert "doesn't start" in cluster.output(*apply_command(cluster), exit_code=1)
    rollout = cluster.nodes["edge-1"]._control.components.reloads
    assert rollout.access().operators.keys() == {"operator"}


def test_dns_does_not_need_the_admin_port(new_cluster):
    cluster = with_bundles(new_cluster)
    with occupy(cluster, "127.0.0.1", 9470):
        cluster.start()
        cluster.until(lambda: cluster.resolve() == ["dublin"], within_s=5)
        cluster.until(lambda: ("config_refused", "admin address") in cluster.problems("dublin"), 15)
    cluster.until(lambda: not cluster.problems(), within_s=15)


@pytest.mark.slow
@pytest.mark.parametrize("remedy", ["apply", "rollback"])
def test_a_node_that_can_not_bind_uses_its_previous_revision(new_cluster, remedy):
    cluster = with_bundles(new_cluster)
    file = cluster.file("gslb.yaml")
    file.add("admin", {"operators": {"eve": {"token": fingerprint("gslb_eve")}}})
    start(cluster)
    old_version = configuration(cluster)["version"]
    assert cluster.nodes["edge-1"]._context.config.admin.operators.keys() == {"eve", "operator"}
    file.remove("admin")
    file.set("edge/frontdoor/listen", ["0.0.0.0:81"])
    apply(cluster)

    cluster.kill("edge-1")
    with occupy(cluster, "0.0.0.0", 81):
        for _ in range(2):
            cluster.kill("edge-1")
            cluster.start("edge-1")
            cluster.until(lambda: cluster.resolve() == ["dublin"], within_s=5)
            assert configuration(cluster)["version"] == old_version
            assert "can't listen on 0.0.0.0:81" in configuration(cluster)["refused"]
            assert cluster.nodes["edge-1"]._context.config.admin.operators.keys() == {"operator"}
        cluster.until(lambda: "config_refused" in cluster.firing(), within_s=15, poll_s=1)
        file.set("edge/frontdoor/listen", ["0.0.0.0:82"])
        cluster.output(*(apply_command(cluster) if remedy == "apply" else ["rollback", "--yes"]))
    assert not configuration(cluster)["refused"]
    assert configuration(cluster)["version"] == configuration(cluster, "dublin")["version"]


@pytest.mark.slow
def test_a_node_does_not_fall_back_to_a_bundle_of_a_revoked_deploy_key(new_cluster):
    cluster = with_bundles(new_cluster)
    cluster.file("cookie.key").path.write_text("s" * 32)
    start(cluster)
    apply(cluster)
    cluster.file("gslb.yaml").add("secrets", {"cookie": {"file": "cookie.key"}})
    apply(cluster)
    cluster.kill(*cluster.nodes)
    for node in cluster.nodes.values():
        (node.config_directory / "cookie.key").unlink()
    (cluster.nodes["edge-1"].config_directory / PUBLIC_FILE).write_text(OTHER_KEY.public_text)
    cluster.start()
    cluster.wait(1)
    assert cluster.get("dublin").status == 200
    with pytest.raises(ConfigError, match=r"cookie\.key"):
        cluster.raise_crashes()
    cluster.kill("edge-1")


@pytest.mark.parametrize("remedy", ["edge-1", "edge-2", "old files", "no peer"])
def test_a_new_node_does_not_serve_what_its_peer_has_refused(new_cluster, remedy):
    cluster = new_cluster(edge_count=2, servers_per_region=1)
    file = cluster.file("gslb.yaml")
    old_text = file.path.read_text()
    cluster.start(*(name for name in cluster.programs if name != "edge-1"))
    cluster.wait(1)
    send_all_clients_to(cluster, "virginia")
    cluster.deploy()
    cluster.output("reload", on="edge-2", exit_code=2)

    for _ in range(2):
        cluster.kill("edge-1")
        cluster.start("edge-1")
        cluster.wait(3)
        with pytest.raises(NoAnswer):
            cluster.resolve()
    with cluster.on("edge-1") as node:
        reasons = json.loads(get(f"{admin_url(node)}/readyz").body)["waiting_for"]
    assert re.search(r"edge-2 has refused the version \w+ \(see `gslb status`\)$", reasons[0])

    if remedy == "old files":
        file.path.write_text(old_text)
        cluster.deploy()
        cluster.output("reload")
    elif remedy == "no peer":
        cluster.kill("edge-2")
    else:
        cluster.wait(3)
        # Each node says what it takes, and no other confirmation will do.
        cluster.output("reload", "--accept", "no-answer", on=remedy, exit_code=2)
        [*_, names] = re.findall(r"--accept ([^`]+)`", configuration(cluster, remedy)["refused"])
        cluster.output("reload", "--accept", names, on=remedy)
    expected = "dublin" if remedy == "old files" else "virginia"
    assert cluster.until(cluster.resolve, within_s=15) == [expected]
