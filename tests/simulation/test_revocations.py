"""What an operator has revoked never returns by itself (rule 22)."""

import shutil
from pathlib import Path

import pytest

from gslb.admin import client
from gslb.admin.operators import fingerprint
from gslb.config.files.deploy_keys import PUBLIC_FILE
from gslb.errors import GslbError
from gslb.tools.installation import reload_secrets
from tests.simulation.bundles import (
    DEPLOY_KEY,
    OTHER_KEY,
    apply,
    apply_command,
    configuration,
    with_bundles,
)
from tests.simulation.cluster import address, admin_url
from tests.simulation.config_edits import use_node_keys
from tests.simulation.helpers import skip_time, start
from tests.simulation.programs import TOKEN

pytestmark = pytest.mark.slow
REVOKED = "config_refused", "revoked credentials"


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
    return cluster.nodes[node]._control.components.reloads.plans.config


def tokens(cluster, node="edge-1"):
    operators = cluster.nodes[node]._control.components.reloads.access().operators
    hashes = {operator.token for operator in operators.values()}
    return {one for one in ("gslb_ada", "gslb_ada2", "gslb_eve") if fingerprint(one) in hashes}


def write_on(cluster, node, name, text):
    (cluster.nodes[node].config_directory / name).write_text(text)


def status_text(cluster):
    return " ".join(cluster.gslb("status").stdout.split())


def test_a_rollback_restores_no_token_and_older_files_need_a_confirmation(new_cluster):
    cluster = started(new_cluster)
    set_operators(cluster, ada="gslb_ada2")
    assert "revokes: operator/eve" in cluster.output(*apply_command(cluster))
    assert "stays revoked: operator/eve" in cluster.output("rollback", "--yes")
    assert [tokens(cluster, node) for node in cluster.nodes] == [{"gslb_ada2"}] * 2
    cluster.until(lambda: REVOKED in cluster.problems(), within_s=5)
    cluster.output("reload")

    set_operators(cluster, ada="gslb_ada2", eve="gslb_eve")
    assert "--accept restore/operator/eve\n" in cluster.output(*apply_command(cluster), exit_code=2)
    apply(cluster, "--accept", "restore/operator/eve")
    cluster.wait(2)
    assert [tokens(cluster, node) for node in cluster.nodes] == [{"gslb_ada2", "gslb_eve"}] * 2
    cluster.until(lambda: not cluster.problems(), within_s=15)


def test_a_token_is_still_revoked_after_three_years(new_cluster):
    cluster = started(new_cluster)
    set_operators(cluster, ada="gslb_ada")
    cluster.output(*apply_command(cluster))
    cluster.output("rollback", "--yes")
    cluster.stop(*cluster.nodes)
    skip_time(cluster, 3 * 365 * 86_400)
    cluster.start(*cluster.nodes)
    cluster.wait_ready()
    assert [tokens(cluster, node) for node in cluster.nodes] == [{"gslb_ada"}] * 2
    cluster.until(lambda: REVOKED in cluster.problems(), within_s=5)


def test_root_repairs_a_lockout(new_cluster):
    cluster = started(new_cluster)
    set_operators(cluster)
    apply(cluster)
    cluster.output("rollback", "--yes")
    cluster.output("reload", "--accept", "restore/operator/ada")
    cluster.wait(2)
    assert tokens(cluster) == {"gslb_ada"}


def test_a_change_that_adds_a_token_can_be_rolled_back_and_applied_again(new_cluster):
    cluster = started(new_cluster)
    set_operators(cluster, ada="gslb_ada", eve="gslb_eve", bob="gslb_ada2")
    apply(cluster)
    cluster.output("rollback", "--yes")
    cluster.output("reload")
    assert tokens(cluster) == {"gslb_ada", "gslb_eve"}
    apply(cluster)
    assert len(tokens(cluster)) == 3


@pytest.mark.parametrize("damage", ["corrupt", "deleted"])
def test_a_node_with_damaged_state_serves_without_the_tokens_of_its_first_day(
    new_cluster, tmp_path, damage
):
    cluster = started(new_cluster)
    if damage == "deleted":
        cluster.kill("edge-1")
        cluster.nodes["edge-1"].environment["CACHE_DIRECTORY"] = str(tmp_path / "cache")
        cluster.start("edge-1")
        cluster.wait_ready()
    set_operators(cluster, ada="gslb_ada")
    apply(cluster)
    cluster.kill("edge-1", "redis")
    state = cluster.nodes["edge-1"].state_directory
    for file in filter(Path.is_file, state.rglob("*")):
        file.write_text("garbage")
    if damage == "deleted":
        shutil.rmtree(state)
    cluster.start("edge-1")
    cluster.until(lambda: cluster.resolve() == ["dublin"], within_s=5)
    assert configuration(cluster)["source"] == "files"
    assert tokens(cluster) == {"gslb_ada"}


def test_a_node_that_has_missed_a_revocation_and_its_rollback_learns_of_it(new_cluster):
    cluster = started(new_cluster)
    cluster.stop("dublin")
    set_operators(cluster, ada="gslb_ada")
    cluster.output(*apply_command(cluster), exit_code=1)  # no region uses it
    cluster.output("rollback", "--yes")
    cluster.start("dublin")
    cluster.wait(1)
    cluster.until(lambda: tokens(cluster, "dublin-a") == {"gslb_ada"}, within_s=15)


def test_a_node_key_stays_revoked_after_a_rollback(new_cluster):
    cluster = with_bundles(new_cluster, edge_count=2)
    use_node_keys(cluster)
    start(cluster)
    cluster.file("gslb.yaml").set("node_keys/edge-2", [])
    cluster.kill("edge-2")
    cluster.wait(10)
    apply(cluster, "--skip-canary")
    cluster.output("rollback", "--yes")
    cluster.start("edge-2")
    cluster.wait(5)
    cluster.gslb("drain", "dublin", "--break-glass", "--reason", "theft", on="edge-2")
    assert cluster.api("/status", on="edge-2")["overrides"]
    cluster.wait(3)
    assert not cluster.api("/status")["overrides"]


def test_a_host_that_has_missed_a_new_deploy_key_is_a_problem_until_it_has_it(new_cluster):
    cluster = started(new_cluster, edge_count=2)
    cluster.stop("dublin")
    for edge in cluster.topology.edges:
        write_on(cluster, edge, PUBLIC_FILE, OTHER_KEY.public_text)
        cluster.output("reload", on=edge)
    cluster.start("dublin")
    text = "the deploy.pub of dublin/a differs from that of 2 other nodes; run `gslb hosts install`"
    cluster.until(lambda: text in status_text(cluster), within_s=30, poll_s=2)
    write_on(cluster, "dublin-a", PUBLIC_FILE, OTHER_KEY.public_text)
    cluster.output("reload", on="dublin")
    cluster.until(lambda: "deploy.pub" not in status_text(cluster), within_s=30, poll_s=2)


def test_only_root_on_the_host_restores_a_deploy_key(new_cluster):
    cluster = started(new_cluster)
    for text in ("", DEPLOY_KEY.public_text):
        write_on(cluster, "edge-1", PUBLIC_FILE, text)
        cluster.output("reload")
    assert not configuration(cluster)["keys"]
    set_operators(cluster, ada="gslb_ada")
    cluster.output(*apply_command(cluster, "--accept", "restore"), exit_code=2)
    cluster.until(lambda: "--accept restore/deploy-key" in status_text(cluster), 5, poll_s=1)

    cluster.output("reload", "--accept", "restore/deploy-key")
    assert apply(cluster)["ok"]


def test_secrets_are_updated_while_a_revision_is_refused_but_never_to_older_ones(new_cluster):
    cluster = started(new_cluster)
    node = cluster.nodes["dublin-a"]
    write_on(cluster, "edge-1", "new.key", "n" * 32)
    cluster.file("gslb.yaml").update("secrets", dns_cookie={"file": "new.key"})
    cluster.nodes["edge-1"].restarts_in_place = False
    assert "dublin/a: failed" in cluster.output(*apply_command(cluster), exit_code=1)

    def install(key, *accepted):
        write_on(cluster, "dublin-a", "cookie.key", key)
        with cluster.on("dublin-a"):
            reload_secrets(admin_url(node), accepted)
        return config_of(cluster, "dublin-a").secrets.cookie

    assert install("b" * 32) == ("b" * 32,)
    assert install("a" * 32) == ("b" * 32,)
    cluster.kill("dublin-a")
    cluster.start("dublin-a")
    cluster.wait(3)
    assert config_of(cluster, "dublin-a").secrets.cookie == ("b" * 32,)
    assert install("a" * 32, "restore/cookie-key") == ("a" * 32,)
    with pytest.raises(GslbError, match=r"cookie\.key is empty"):
        install("")


def test_a_token_from_another_host_restores_nothing(new_cluster, monkeypatch):
    monkeypatch.setenv("GSLB_ADMIN_TOKEN", TOKEN)
    cluster = with_bundles(new_cluster)
    cluster.file("gslb.yaml").set("edge/admin/listen", "0.0.0.0:9470")
    start(cluster)
    url = f"http://{address('edge-1')}:9470"
    with cluster.on("dublin"), pytest.raises(client.NodeRefused, match="can restore"):
        client.request_json(url, "/reload", method="POST", accept="restore")


def test_a_replaced_admin_token_is_refused_without_a_restart(new_cluster, monkeypatch):
    cluster = with_bundles(new_cluster)
    cluster.file("gslb.yaml").set("edge/admin/listen", "0.0.0.0:9470")
    cluster.file("admin.key").path.write_text("a" * 32)
    cluster.file("gslb.yaml").add("secrets", {"admin_token": {"file": "admin.key"}})
    start(cluster)
    write_on(cluster, "edge-1", "admin.key", "b" * 32)
    monkeypatch.setenv("GSLB_ADMIN_TOKEN", "a" * 32)
    url = f"http://{address('edge-1')}:9470"
    with cluster.on("dublin"):
        client.request_json(url, "/reload", method="POST")
        with pytest.raises(client.NodeRefused):
            client.request_json(url, "/reload", method="POST")
