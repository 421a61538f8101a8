"""No credential becomes valid without being accepted by name (rule 22)."""

import socket

import dns.rcode
import dns.tsigkeyring
import dns.update
import pytest

from gslb.admin import client
from gslb.admin.operators import fingerprint
from gslb.config.files.deploy_keys import PUBLIC_FILE
from gslb.control.cluster.members import DISCOVERY_S
from tests.simulation.bundles import (
    DEPLOY_KEY,
    OTHER_KEY,
    apply,
    apply_command,
    during_apply,
    interrupted_apply,
    rollback_command,
    versions,
    with_bundles,
)
from tests.simulation.cluster import address
from tests.simulation.config_edits import use_node_keys
from tests.simulation.helpers import exchange_dns, start
from tests.simulation.http_clients import request
from tests.simulation.programs import TOKEN
from tests.simulation.topology import STORE
from tests.simulation.trace import NEAREST


def set_operators(cluster, **tokens):
    operators = {name: {"token": fingerprint(token)} for name, token in tokens.items()}
    cluster.file("gslb.yaml").update("", admin={"operators": operators})


def started(new_cluster, **size):
    """Return a cluster whose first files and first bundle have the operators ada and eve."""
    cluster = with_bundles(new_cluster, **size)
    set_operators(cluster, ada="gslb_ada", eve="gslb_eve")
    cluster.file("cookie.key").path.write_text("a" * 32)
    cluster.file("gslb.yaml").add("secrets", {"cookie": {"file": "cookie.key"}})
    start(cluster)
    apply(cluster)
    return cluster


def config_of(cluster, node):
    return cluster.nodes[node]._control.components.plans.config


def tokens(cluster, node="edge-1"):
    operators = config_of(cluster, node).admin.operators
    hashes = {operator.token for operator in operators.values()}
    return {one for one in ("gslb_ada", "gslb_ada2", "gslb_eve") if fingerprint(one) in hashes}


def write_on(cluster, node, name, text):
    (cluster.nodes[node].config_directory / name).write_text(text)


def status_text(cluster):
    return " ".join(cluster.gslb("status").stdout.split())


@pytest.mark.rule(22)
def test_a_token_returns_only_if_it_is_accepted_by_name(new_cluster):
    cluster = started(new_cluster)
    set_operators(cluster, ada="gslb_ada")
    assert "revokes: operator/eve" in cluster.output(*apply_command(cluster))
    set_operators(cluster, ada="gslb_ada", eve="gslb_eve")
    for command in (apply_command(cluster), rollback_command(cluster), ["rollback", "--yes"]):
        assert "--accept trust/operator/eve" in cluster.output(*command, exit_code=2)
    assert [tokens(cluster, node) for node in cluster.nodes] == [{"gslb_ada"}] * 2

    cluster.output("rollback", "--yes", "--accept", "trust/operator/eve")
    assert [len(tokens(cluster, node)) for node in ("edge-1", "dublin-a")] == [2, 1]
    # The edge has no finding now, but the region does.
    assert "--accept trust/operator/eve" in cluster.output(*apply_command(cluster), exit_code=1)
    apply(cluster, "--accept", "trust/operator/eve")
    assert [len(tokens(cluster, node)) for node in cluster.nodes] == [2, 2]


@pytest.mark.long
def test_a_trial_neither_grants_nor_revokes_and_the_command_names_who_is_missing(new_cluster):
    cluster = started(new_cluster, canary="3s", edge_count=2)
    cluster.stop("edge-2")
    set_operators(cluster, ada="gslb_ada")
    interrupted_apply(cluster, "dublin-a", after_s=1)
    assert "gslb_eve" in tokens(cluster) & tokens(cluster, "dublin-a")
    summary = apply(cluster, "--skip-canary")["summary"]
    assert summary.endswith("edge-2. Until then, they still trust operator/eve.")
    assert tokens(cluster) == tokens(cluster, "dublin-a") == {"gslb_ada"}


@pytest.mark.long
@pytest.mark.parametrize("key", ["cookie", "cluster"])
def test_a_shared_key_is_replaced_without_cutting_off_a_node(new_cluster, key):
    cluster = with_bundles(new_cluster, canary="3s", region_count=2, round_trip_s=0.3)
    file = cluster.file("gslb.yaml")
    for name in ("old", "new"):
        cluster.file(f"{name}.key").path.write_text(name * 12)
    file.add("secrets", {"cookie": {"file": "old.key"}, "cluster": {"file": "old.key"}})
    order = {"failover": {"order": ["virginia", "dublin"]}}
    file.update(
        f"services/{NEAREST}", frontdoor={"mode": "proxy"}, steering=[order], failback="immediate"
    )
    for region in cluster.topology.regions:  # so that forwarded requests need the signature
        cluster.file(f"{region}.yaml").update("balancer", deny=["203.0.113.0/24"])
    start(cluster)
    file.update("secrets", **{key: {"file": "new.key"}})
    statuses = set()
    with during_apply(cluster, lambda: statuses.add(request(cluster, "edge-1").status)):
        apply(cluster, "--accept", f"trust/{key}-key")
    assert statuses == {200}
    keys = {getattr(config_of(cluster, node).secrets, key) for node in cluster.nodes}
    assert keys == {("new" * 12,)}
    assert not cluster.trace.notifications


@pytest.mark.long
def test_an_outdated_edge_refuses_tokens_and_updates_and_pages(new_cluster, monkeypatch):
    monkeypatch.setenv("GSLB_ADMIN_TOKEN", TOKEN)
    cluster = with_bundles(new_cluster, edge_count=2)
    file = cluster.file("gslb.yaml")
    secret = "c2VjcmV0" * 6
    cluster.file("tsig.key").path.write_text(secret)
    file.set("edge/admin/listen", "0.0.0.0:9470")
    file.update("zones/example.com", updates=[{"key": "certbot", "secret": {"file": "tsig.key"}}])
    start(cluster)
    cluster.stop("edge-2")
    file.update("zones/example.com", updates=[])
    file.add("secrets", {"cookie": {"file": "cookie.key"}})  # edge-2 lacks this file
    for node in ("edge-1", "dublin-a"):
        write_on(cluster, node, "cookie.key", "c" * 32)
    local = "--node", "http://127.0.0.1:9470"
    version = apply(cluster, *local, "--accept", "trust/cookie-key")["version"]
    cluster.start("edge-2")

    update = dns.update.UpdateMessage(
        "example.com", keyring=dns.tsigkeyring.from_text({"certbot": secret})
    )
    update.add("_acme-challenge", 60, "TXT", "thief")
    url = f"http://{address('edge-2')}:9470"
    with cluster.on("dublin"), pytest.raises(client.NodeRefused, match="has just started"):
        client.request_json(url, "/restart", method="POST")
    for _ in range(40):
        assert exchange_dns(update, "edge-2").rcode() == dns.rcode.REFUSED
        cluster.wait(0.2)
    output = cluster.output("rollback", "--yes", *local, on="edge-2", exit_code=2)
    assert "doesn't use the version" in output
    with cluster.on("dublin"), pytest.raises(client.NodeRefused, match="refuses tokens"):
        client.request_json(url, "/status")
    assert ("config_refused", "page") in [
        (one.rule, one.level) for one in cluster.status().problems
    ]

    for key in (OTHER_KEY, DEPLOY_KEY):
        write_on(cluster, "edge-2", PUBLIC_FILE, key.public_text)
        cluster.api("/reload", on="edge-2", method="POST")
        cluster.wait(2)
        assert exchange_dns(update, "edge-2").rcode() == dns.rcode.REFUSED

    write_on(cluster, "edge-2", "cookie.key", "c" * 32)
    cluster.output("reload", *local, on="edge-2")
    assert versions(cluster) == {version}
    with cluster.on("dublin"):
        client.request_json(url, "/status")


@pytest.mark.long
def test_applies_behind_a_partition_restore_no_token_on_the_other_side(new_cluster):
    cluster = started(new_cluster, edge_count=2)
    with cluster.partition("edge-2", STORE):
        cluster.wait(20)
        set_operators(cluster, ada="gslb_ada")
        apply(cluster)
        set_operators(cluster, ada="gslb_ada", eve="gslb_eve")
        for rise in (3, 4):
            cluster.file("gslb.yaml").update("probe", rise=rise)
            cluster.output(*apply_command(cluster), on="edge-2")
    cluster.wait(15)
    assert tokens(cluster) == {"gslb_ada"}
    assert "operator/eve isn't trusted now" in status_text(cluster)


def test_a_new_cookie_key_needs_a_region_that_tries_it(new_cluster):
    cluster = started(new_cluster)
    cluster.kill(STORE)
    cluster.wait(20)
    write_on(cluster, "edge-1", "new.key", "n" * 32)
    cluster.file("gslb.yaml").update("secrets", cookie={"file": "new.key"})
    command = apply_command(cluster, "--accept", "trust/cookie-key")
    assert "add --skip-canary" in cluster.output(*command, exit_code=1)


def test_removing_the_token_in_use_needs_a_confirmation(new_cluster, monkeypatch):
    monkeypatch.setenv("GSLB_ADMIN_TOKEN", "gslb_ada")
    cluster = with_bundles(new_cluster)
    operators = {"ada": {"token": fingerprint("gslb_ada"), "scope": "operate"}}
    cluster.file("gslb.yaml").add("admin", {"operators": operators})
    cluster.file("gslb.yaml").set("edge/admin/listen", "0.0.0.0:9470")
    start(cluster)
    set_operators(cluster)
    command = apply_command(cluster, "--node", f"http://{address('edge-1')}:9470")
    assert "--accept lockout/own" in cluster.output(*command, on="dublin", exit_code=2)
    output = cluster.output(*command, "--accept", "lockout/own", on="dublin", exit_code=1)
    assert "is confirmed" in output
    assert "Put a valid token into access.json" in output


def test_the_thief_of_a_token_can_not_block_an_apply(new_cluster, monkeypatch):
    monkeypatch.setenv("GSLB_ADMIN_TOKEN", TOKEN)
    cluster = with_bundles(new_cluster, region_count=2)
    cluster.file("gslb.yaml").set("edge/admin/listen", "0.0.0.0:9470")
    start(cluster)
    headers = f"Host: edge\r\nAuthorization: Bearer {TOKEN}\r\nContent-Length: 99\r\n"
    with cluster.on("virginia"):
        uploads = [socket.create_connection((address("edge-1"), 9470)) for _ in range(3)]
        for upload in uploads:
            upload.sendall(f"POST /v1/bundle HTTP/1.1\r\n{headers}\r\n".encode())
    command = apply_command(cluster, "--node", f"http://{address('edge-1')}:9470")
    assert "All reachable nodes use" in cluster.output(*command, on="dublin")


def test_a_revoked_node_key_sets_no_override(new_cluster):
    cluster = with_bundles(new_cluster, edge_count=2)
    use_node_keys(cluster)
    start(cluster)
    cluster.file("gslb.yaml").set("node_keys/edge-2", [])
    apply(cluster, "--skip-canary")
    assert "--accept trust/node-key/edge-2" in cluster.output(
        *rollback_command(cluster), exit_code=2
    )
    cluster.gslb("drain", "dublin", "--break-glass", "--reason", "theft", on="edge-2")
    assert cluster.api("/status", on="edge-2")["overrides"]
    cluster.wait(3)
    assert not cluster.api("/status")["overrides"]


@pytest.mark.long
def test_a_host_that_has_missed_a_new_deploy_key_is_a_problem_until_it_has_it(new_cluster):
    cluster = started(new_cluster, edge_count=2)
    cluster.stop("dublin")
    for edge in cluster.topology.edges:
        write_on(cluster, edge, PUBLIC_FILE, OTHER_KEY.public_text)
        cluster.output("reload", on=edge)
    cluster.start("dublin")
    text = "the deploy.pub of dublin/a differs from that of 2 other nodes: run `gslb hosts install`"
    cluster.until(lambda: text in status_text(cluster), within_s=30, poll_s=2)
    write_on(cluster, "dublin-a", PUBLIC_FILE, OTHER_KEY.public_text)
    cluster.output("reload", on="dublin")
    cluster.until(lambda: "deploy.pub" not in status_text(cluster), within_s=30, poll_s=2)


def test_secrets_are_updated_while_the_newest_revision_can_not_be_used(new_cluster):
    cluster = started(new_cluster)
    write_on(cluster, "edge-1", "new.key", "n" * 32)
    cluster.file("gslb.yaml").update("secrets", dns_cookie={"file": "new.key"})
    apply(cluster, "--without", "dublin", "--skip-canary")
    cluster.wait(2)

    def install(key):
        write_on(cluster, "dublin-a", "cookie.key", key)
        cluster.api("/reload", on="dublin", method="POST")
        return config_of(cluster, "dublin-a").secrets.cookie

    assert install("b" * 32) == ("b" * 32,)
    with pytest.raises(client.NodeRefused):
        install("")
    assert config_of(cluster, "dublin-a").secrets.cookie == ("b" * 32,)


@pytest.mark.long
def test_a_token_from_another_host_can_not_roll_back(new_cluster, monkeypatch):
    monkeypatch.setenv("GSLB_ADMIN_TOKEN", TOKEN)
    cluster = with_bundles(new_cluster)
    cluster.file("gslb.yaml").set("edge/admin/listen", "0.0.0.0:9470")
    start(cluster)
    cluster.wait(DISCOVERY_S)
    url = f"http://{address('edge-1')}:9470"
    with cluster.on("dublin"), pytest.raises(client.NodeRefused, match="needs the deploy key"):
        client.request_json(url, "/rollback", method="POST")
