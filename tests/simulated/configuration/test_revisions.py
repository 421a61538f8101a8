"""A revision that was accepted also starts."""

import socket

import pytest

from gslb.admin.operators import fingerprint
from gslb.config.files.deploy_keys import PUBLIC_FILE
from gslb.control.rollout.start_wait import WAIT_MAX_S
from gslb.errors import ConfigError, NodeError
from tests.simulation.bundles import (
    OTHER_KEY,
    apply,
    apply_command,
    configuration,
    rollback_command,
    versions,
    with_bundles,
)
from tests.simulation.cluster import address, admin_url
from tests.simulation.helpers import node_status, start
from tests.simulation.trace import NEAREST


def occupy(cluster, host, port):
    with cluster.on("edge-1"):
        sock = socket.socket()
        sock.bind((host, port))
    return sock


@pytest.mark.long
def test_one_edge_restarts_first_for_another_redis_and_for_its_rollback(new_cluster):
    cluster = with_bundles(new_cluster, canary="3s", edge_count=3)
    # Unlike a real restart, a simulated one closes the ports for a second.
    cluster.file("gslb.yaml").add("probe/fall", 8)
    start(cluster)
    cluster.file("gslb.yaml").append("state/redis", f"redis://{address('edge-3')}:6380")
    apply(cluster)
    lines = [
        cluster.logged(edge, "restarting in place for state.redis")
        for edge in cluster.topology.edges
    ]
    first, *others = (float(line.split()[0]) for [line] in lines)
    assert first + 5 < min(others)
    assert {len(node_status(cluster, node)["store"]) for node in cluster.nodes} == {2}
    cluster.output(*rollback_command(cluster))
    assert {len(node_status(cluster, node)["store"]) for node in cluster.nodes} == {1}
    assert not [alert for alert in cluster.trace.notifications if alert.level == "page"]


@pytest.mark.long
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
    assert apply(cluster, "--accept", "clients-move")["nodes"]["virginia/a"]["state"] == "confirmed"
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
    assert "edge-1: trying" in output


def test_dns_only_on_loopback_needs_a_confirmation(new_cluster):
    cluster = with_bundles(new_cluster)
    start(cluster)
    cluster.file("gslb.yaml").update("edges/edge-1", dns={"listen": ["127.0.0.1:5300"]})
    assert "only this host can reach" in cluster.output(*apply_command(cluster), exit_code=1)


def test_a_revision_that_does_not_start_is_never_confirmed_and_changes_no_token(
    new_cluster, monkeypatch
):
    async def fail_dry_run(_):  # the simulation has no supervisor, which would make it
        return "the port is taken"

    monkeypatch.setattr("gslb.control.rollout.component.Rollout._restart", fail_dry_run)
    cluster = with_bundles(new_cluster)
    file = cluster.file("gslb.yaml")
    file.add("admin", {"operators": {"eve": {"token": fingerprint("gslb_eve")}}})
    start(cluster)
    before = versions(cluster)
    file.remove("admin")
    file.set("edge/frontdoor/listen", ["0.0.0.0:81"])
    assert "doesn't start" in cluster.output(*apply_command(cluster, "--skip-canary"), exit_code=1)
    assert versions(cluster) == before
    assert "eve" in cluster.nodes["edge-1"]._control.components.plans.config.admin.operators


def test_the_command_follows_an_edge_to_its_new_admin_address_if_it_knows_that(new_cluster):
    cluster = with_bundles(new_cluster)
    start(cluster)
    old = admin_url(cluster.nodes["edge-1"])
    new = "http://127.0.0.1:9469"
    cluster.file("gslb.yaml").set("edge/admin/listen", "127.0.0.1:9469")
    assert apply(cluster, "--node", old, "--node", new)["ok"]


def test_a_starting_edge_reports_no_state_that_it_has_not_heard(new_cluster):
    cluster = with_bundles(new_cluster, round_trip_s=0.4, region_count=2)
    start(cluster)
    cluster.kill("edge-1")
    cluster.start("edge-1")
    heard = set()
    for _ in range(80):
        cluster.wait(0.1)
        heard.update(state["version"] for state in cluster.api("/rollout")["others"].values())
    assert heard == versions(cluster)


def test_dns_does_not_need_the_admin_port(new_cluster):
    cluster = with_bundles(new_cluster)
    with occupy(cluster, "127.0.0.1", 9470):
        cluster.start()
        cluster.until(lambda: cluster.resolve() == ["dublin"], within_s=5)
        cluster.until(lambda: ("config_refused", "admin address") in cluster.problems("dublin"), 15)
    cluster.until(lambda: not cluster.problems(), within_s=15)


@pytest.mark.parametrize("revokes", [False, True])
def test_a_node_that_can_not_bind_uses_its_previous_revision_unless_that_trusts_more(
    new_cluster, revokes
):
    cluster = with_bundles(new_cluster)
    file = cluster.file("gslb.yaml")
    file.add("admin", {"operators": {"eve": {"token": fingerprint("gslb_eve")}}})
    start(cluster)
    old_version = configuration(cluster)["version"]
    if revokes:
        file.remove("admin")
    file.set("edge/frontdoor/listen", ["0.0.0.0:81"])
    version = apply(cluster)["version"]

    cluster.kill("edge-1")
    with occupy(cluster, "0.0.0.0", 81):
        for _ in range(2):
            cluster.kill("edge-1")
            cluster.start("edge-1")
            cluster.wait(3)
            if revokes:
                with pytest.raises(NodeError, match="can't listen"):
                    cluster.raise_crashes()
                cluster.kill("edge-1")
                return
            assert cluster.resolve() == ["dublin"]
            assert configuration(cluster)["version"] == old_version
            assert "can't listen on 0.0.0.0:81" in configuration(cluster)["refused"]
        cluster.until(lambda: "config_refused" in cluster.firing(), within_s=15, poll_s=1)
    cluster.output("reload")
    assert versions(cluster) == {version}


def test_a_node_does_not_fall_back_to_a_bundle_of_a_revoked_deploy_key(new_cluster):
    cluster = with_bundles(new_cluster)
    cluster.file("cookie.key").path.write_text("s" * 32)
    start(cluster)
    apply(cluster)
    cluster.file("gslb.yaml").add("secrets", {"cookie": {"file": "cookie.key"}})
    apply(cluster, "--accept", "trust/cookie-key")
    cluster.kill(*cluster.nodes)
    for node in cluster.nodes.values():
        (node.config_directory / "cookie.key").unlink()
    (cluster.nodes["edge-1"].config_directory / PUBLIC_FILE).write_text(OTHER_KEY.public_text)
    cluster.start()
    cluster.wait(1)
    assert cluster.get("dublin", timeout_s=WAIT_MAX_S).status == 200  # it hears no edge
    with pytest.raises(ConfigError, match=r"cookie\.key"):
        cluster.raise_crashes()
    cluster.kill("edge-1")
