"""`gslb apply` and `gslb rollback` in whole clusters."""

import asyncio
import json
import shutil
from functools import partial

import pytest

from gslb.admin import client
from gslb.config.files.bundle import Manifest, serialized, sign
from gslb.config.files.deploy_keys import PUBLIC_FILE
from gslb.control.plans.component import Plans
from gslb.control.rollout.bundles.component import BundleSync
from gslb.control.rollout.bundles.models import MANIFEST
from gslb.control.rollout.bundles.transfers import BundleTransfers
from tests.simulation.bundles import (
    DEPLOY_KEY,
    FUTURE,
    OTHER_KEY,
    apply_command,
    config_directory,
    packed_configuration,
    supply,
    upload,
    use_bundles,
)
from tests.simulation.config_edits import remove_redis, send_all_clients_to, use_node_keys
from tests.simulation.helpers import configure, start
from tests.simulation.processes import clock, current_process
from tests.simulation.topology import STORE
from tests.simulation.trace import NEAREST

EDGE_URL = "http://127.0.0.1:9470"
BROKEN = "http://broken.example"
CANARY_S = 3
CATCH_UP_S = 15  # to start, hear from the others, and get the texts from one of them


def started(new_cluster, *, edge_count=2, region_count=1, canary_s=0, has_redis=True):
    cluster = new_cluster(edge_count=edge_count, region_count=region_count, servers_per_region=1)
    configure(cluster)
    cluster.file("gslb.yaml").add("reload", {"canary": f"{canary_s}s"})
    if not has_redis:
        remove_redis(cluster)
    use_bundles(cluster)
    start(cluster)
    return cluster


def change(cluster, release):
    record = {"name": "release", "type": "TXT", "data": f'"{release}"'}
    cluster.file("gslb.yaml").update("zones/example.com", records=[record])


def run(cluster, *arguments, exit_code=0, on="edge-1"):
    """Run a command, and return its JSON."""
    result = cluster.gslb(*arguments, "--json", on=on)
    assert result.exit_code == exit_code, result.output
    return json.loads(result.stdout)


def apply(cluster, release, *options, **expected):
    """Apply a new release, and return its version."""
    change(cluster, release)
    return run(cluster, *apply_command(cluster, *options), **expected)["version"]


def configuration(cluster, node):
    return cluster.api("/status", on=node)["configuration"]


def versions(cluster):
    """Return the versions that the running nodes use."""
    nodes = filter(cluster.is_running, cluster.nodes)
    return {configuration(cluster, node)["version"] for node in nodes}


def signed(cluster, version, key=DEPLOY_KEY, replaces="", **options):
    """Return the operator's configuration as a bundle."""
    manifest = Manifest(cluster="simulated", version=version, replaces=replaces, author="bob")
    return sign(manifest, packed_configuration(cluster), key, **options)


def stored(cluster, version):
    bundle = cluster.nodes["edge-1"]._control.components.reloads.source.newest
    assert bundle.version == version
    return serialized(bundle)


def announce(monkeypatch, node, data):
    """Make a node claim that a bundle is the newest of all."""
    manifest = data.decode().partition("\n")[0]
    report = BundleSync.report

    def false_report(self):
        if self._context.node != node:
            return report(self)
        return {MANIFEST.name: manifest}

    monkeypatch.setattr(BundleSync, "report", false_report)


def test_apply_follows_the_canary_and_rollback_undoes_it(new_cluster):
    cluster = started(new_cluster, canary_s=CANARY_S)
    [files] = versions(cluster)
    assert configuration(cluster, "edge-2")["source"] == "files"
    change(cluster, 1)
    plan = run(cluster, *apply_command(cluster, "--dry-run"))
    assert plan["settings"] == ["zones.example.com.records"]
    unconfirmed = [word for word in apply_command(cluster) if word != "--yes"]
    assert "add --yes" in cluster.output(*unconfirmed, exit_code=2)
    assert versions(cluster) == {files}

    began_s = clock.elapsed_s
    output = cluster.output(*apply_command(cluster))
    assert clock.elapsed_s - began_s >= CANARY_S
    assert output.count("edge-2: waiting: edge-1 is the canary until") == 1
    [first] = versions(cluster)
    assert output.endswith(f"All reachable nodes use version {first}.\n")
    assert "Nothing to change" in cluster.output(*apply_command(cluster))
    events = cluster.api("/events", on="dublin")["events"]
    applied = [event for event in events if event["state"] == "applied"]
    assert applied
    assert all("ada" in json.dumps(event) for event in applied)
    assert all("zones.example.com.records" in json.dumps(event) for event in applied)

    apply(cluster, 2, "--skip-canary")
    (config_directory(cluster).parent / "deploy.key").unlink()
    for edge in ("edge-2", "edge-1"):  # the second one changes nothing
        assert run(cluster, "rollback", "--yes", on=edge)["replaces"] == first
        cluster.wait(2)
        assert versions(cluster) == {first}
    assert not cluster.problems()


def test_a_node_ignores_its_files_and_starts_from_its_disk(new_cluster):
    cluster = started(new_cluster, edge_count=1)
    version = apply(cluster, 1)
    change(cluster, 2)
    cluster.deploy()
    assert "ignores its YAML files" in cluster.output("reload")
    assert "comes from `gslb apply`" in cluster.output("status", "--node", "http://127.0.0.1:9470")
    cluster.kill(STORE, "edge-1", "dublin")
    (cluster.nodes["dublin-a"].config_directory / "gslb.yaml").write_text("invalid")
    cluster.start("edge-1", "dublin")
    cluster.until(lambda: versions(cluster) == {version}, within_s=2)
    cluster.until(lambda: cluster.resolve() == ["dublin"], within_s=2)

    (cluster.nodes["edge-1"].config_directory / PUBLIC_FILE).unlink()
    cluster.output("reload")
    assert configuration(cluster, "edge-1")["source"] == "files"
    assert configuration(cluster, "edge-1")["version"] != version


@pytest.mark.slow
def test_a_node_that_was_off_for_three_versions_catches_up_from_an_empty_redis(new_cluster):
    cluster = started(new_cluster, region_count=2)
    cluster.kill("edge-2")
    send_all_clients_to(cluster, "virginia")
    assert f"--accept clients-move/{NEAREST}\n" in cluster.output(
        *apply_command(cluster), exit_code=2
    )
    apply(cluster, 1, "--accept", "clients-move")
    second = apply(cluster, 2)
    change(cluster, 3)
    third = run(cluster, *apply_command(cluster))
    assert third["nodes"]["edge-2"]["state"] == "unreachable"

    cluster.programs[STORE].client().flushall()
    cluster.start("edge-2")
    cluster.until(lambda: versions(cluster) == {third["version"]}, CATCH_UP_S, poll_s=1)
    assert cluster.resolve(edge="edge-2") == ["virginia"]
    cluster.wait(6)  # it also fetches the second version
    cluster.output("rollback", "--yes", on="edge-2")
    assert configuration(cluster, "edge-2")["version"] == second


def test_a_node_that_has_missed_a_rollback_gets_the_replaced_version(new_cluster):
    cluster = started(new_cluster)
    cluster.stop("edge-2")
    first = apply(cluster, 1)
    apply(cluster, 2)
    run(cluster, "rollback", "--yes")
    cluster.start("edge-2")
    cluster.until(lambda: versions(cluster) == {first}, CATCH_UP_S, poll_s=1)
    assert len(cluster.logged("edge-2", "the configuration is applied")) == 1


def test_of_two_applies_with_the_same_plan_the_second_fails(new_cluster, monkeypatch):
    cluster = started(new_cluster, edge_count=1)

    def let_another_apply(*_, **__):
        upload(cluster, serialized(signed(cluster, "20000101000000-000000")))
        cluster.wait(1)

    monkeypatch.setattr("gslb.cli.rollout.RolloutSession.confirm", let_another_apply)
    result = run(cluster, *apply_command(cluster), exit_code=1)
    assert "bob has applied the version 20000101000000-000000 meanwhile" in result["summary"]
    cluster.until(lambda: versions(cluster) == {"20000101000000-000000"}, within_s=3)


def test_of_two_applies_across_a_partition_one_wins_everywhere(new_cluster):
    cluster = started(new_cluster)
    apply(cluster, 1)
    partition = cluster.partition("edge-2", STORE)
    partition.__enter__()
    upload(cluster, serialized(signed(cluster, FUTURE)), on="edge-2")
    asyncio.get_running_loop().call_later(3, partition.__exit__, None, None, None)
    change(cluster, 2)
    result = run(cluster, *apply_command(cluster), exit_code=1)
    assert f"bob has applied the version {FUTURE} meanwhile" in result["summary"]
    cluster.until(lambda: versions(cluster) == {FUTURE}, CATCH_UP_S)


def test_without_redis_each_named_node_gets_the_bundle(new_cluster):
    cluster = started(new_cluster, edge_count=1, has_redis=False)
    change(cluster, 1)
    result = run(cluster, *apply_command(cluster), exit_code=1)
    assert result["summary"].startswith("No region uses")
    states = {node: progress["state"] for node, progress in result["nodes"].items()}
    assert states == {"edge-1": "done", "dublin": "unreachable"}
    assert result["summary"].endswith("can't catch up without Redis: dublin.")


def test_a_token_can_not_introduce_a_bundle(new_cluster):
    cluster = started(new_cluster, edge_count=1)
    old = stored(cluster, apply(cluster, 1))
    version = apply(cluster, 2)
    genuine = serialized(signed(cluster, FUTURE))
    attempts = {
        old: "has applied the version",
        serialized(signed(cluster, FUTURE, OTHER_KEY)): "isn't signed",
        serialized(signed(cluster, FUTURE, preview=True)): "isn't signed",
        genuine[:-8]: "was changed after it was signed",
    }
    for data, error in attempts.items():
        with pytest.raises(client.NodeRefused, match=error):
            upload(cluster, data)
    cluster.wait(2)
    assert versions(cluster) == {version}


def test_a_compromised_node_can_not_introduce_a_bundle(new_cluster, monkeypatch):
    cluster = started(new_cluster, edge_count=1)
    old = stored(cluster, apply(cluster, 1))
    version = apply(cluster, 2)
    rolled_back = stored(cluster, apply(cluster, 3))
    run(cluster, "rollback", "--yes")
    newest = apply(cluster, 4)
    run(cluster, "rollback", "--yes")
    forged = serialized(signed(cluster, FUTURE, OTHER_KEY))
    for data in (forged, old, rolled_back):
        announce(monkeypatch, "dublin/a", data)
        cluster.wait(1.5)
        assert configuration(cluster, "edge-1")["version"] == version
        assert cluster.api("/rollout")["highest"] == newest


def test_a_new_node_gets_the_newest_bundle_despite_a_compromised_node(new_cluster, monkeypatch):
    cluster = started(new_cluster)
    old = stored(cluster, apply(cluster, 1))
    apply(cluster, 2)
    version = apply(cluster, 3)
    cluster.kill("edge-2")
    shutil.rmtree(cluster.nodes["edge-2"].state_directory)
    announce(monkeypatch, "edge-1", old)  # it is asked first
    texts = BundleTransfers.report
    monkeypatch.setattr(
        BundleTransfers,
        "report",
        lambda self: supply(old, texts(self)) if self._members.node == "edge-1" else texts(self),
    )
    with cluster.partition("edge-2", STORE):
        cluster.start("edge-2")
        cluster.wait(1)
        with pytest.raises(client.NodeRefused, match="whether this one is old"):
            upload(cluster, old, on="edge-2")
    cluster.trace.log.clear()
    cluster.until(lambda: versions(cluster) == {version}, CATCH_UP_S, poll_s=1)
    assert len(cluster.logged("edge-2", "the configuration is applied")) == 1


def test_a_missing_secret_is_an_error_that_names_the_node(new_cluster):
    cluster = started(new_cluster, canary_s=CANARY_S)
    [files] = versions(cluster)
    cluster.file("gslb.yaml").add("secrets", {"cookie": {"file": "cookie.key"}})

    def give_secret(node):
        (cluster.nodes[node].config_directory / "cookie.key").write_text("s" * 32)

    # The plan already shows it for the node that the command talks to.
    summary = run(cluster, *apply_command(cluster), exit_code=2)["summary"]
    assert summary.startswith("gslb: edge-1: ")
    assert "cookie.key" in summary
    assert versions(cluster) == {files}

    # If the canary lacks it, those that follow don't wait.
    give_secret("edge-2")
    give_secret("dublin-a")
    result = run(cluster, *apply_command(cluster), exit_code=1, on="edge-2")
    assert result["summary"].startswith("Failed on edge-1, edge-2,")
    assert "cookie.key" in result["nodes"]["edge-1"]["detail"]
    assert "edge-1 doesn't accept" in result["nodes"]["edge-2"]["detail"]
    assert cluster.resolve() == ["dublin"]
    assert cluster.get("dublin").status == 200

    run(cluster, "rollback", "--yes")
    assert versions(cluster) == {files}
    assert not configuration(cluster, "edge-1")["refused"]
    give_secret("edge-1")
    version = run(cluster, *apply_command(cluster))["version"]
    assert versions(cluster) == {version}


def kill_nodes_that_apply(cluster, monkeypatch, after_s=0):
    """Make each new configuration fatal for the nodes of regions."""
    apply_config = Plans.apply

    async def apply_and_die(self, *arguments):
        host = current_process.get().host.name
        if host not in cluster.topology.edges:
            asyncio.get_running_loop().call_later(after_s, cluster.kill, host)
            await asyncio.sleep(0)
        return await apply_config(self, *arguments)

    monkeypatch.setattr(Plans, "apply", apply_and_die)


@pytest.mark.slow
def test_a_bundle_that_kills_its_canary_at_once_kills_no_other_node(new_cluster, monkeypatch):
    cluster = new_cluster(region_count=2, nodes_per_region=2, servers_per_region=1)
    configure(cluster)
    use_bundles(cluster)
    cluster.file("gslb.yaml").add("reload", {"canary": "12s"})
    start(cluster)
    kill_nodes_that_apply(cluster, monkeypatch)
    result = run(cluster, *apply_command(cluster, "--timeout", "30s"), exit_code=1)
    assert result["summary"].startswith(
        "Lost contact with dublin/a; this change may be the cause. "
        "Failed on dublin/b, virginia/a, virginia/b, where nothing has changed."
    )
    assert [node for node in cluster.nodes if not cluster.is_running(node)] == ["dublin-a"]


def test_a_node_that_dies_fails_the_apply_unless_it_was_dead_before(new_cluster, monkeypatch):
    cluster = started(new_cluster, edge_count=1, region_count=2)
    cluster.kill("virginia")
    cluster.wait(1)  # its last report is still valid
    kill_nodes_that_apply(cluster, monkeypatch, after_s=0.9)  # after it has reported success
    result = run(cluster, *apply_command(cluster), exit_code=1)
    states = {node: progress["state"] for node, progress in result["nodes"].items()}
    assert states == {"edge-1": "done", "dublin/a": "lost", "virginia/a": "unreachable"}


def test_a_leaked_key_is_replaced(new_cluster):
    cluster = started(new_cluster, edge_count=1)
    first = apply(cluster, 1)
    upload(cluster, serialized(signed(cluster, FUTURE)))
    cluster.until(lambda: versions(cluster) == {FUTURE}, within_s=3)
    assert "replace the deploy key" in cluster.output(*apply_command(cluster), exit_code=2)

    (config_directory(cluster).parent / "deploy.key").write_text(OTHER_KEY.private_text)
    for name in cluster.nodes:
        (cluster.nodes[name].config_directory / PUBLIC_FILE).write_text(OTHER_KEY.public_text)
        cluster.output("reload", on=name)
    with pytest.raises(client.NodeRefused, match="isn't signed"):
        upload(cluster, serialized(signed(cluster, "99990101000001-000000")))
    version = apply(cluster, 2)
    assert versions(cluster) == {version}
    assert first < version < FUTURE


def with_broken_edge(monkeypatch, respond):
    """Return the options for edge-1 and for the edge BROKEN, whose responses `respond` makes."""
    request = client.request

    def request_through_proxy(url, path, response_type, **options):
        forward = partial(request, EDGE_URL, path, response_type, **options)
        return respond(forward, options) if url == BROKEN else forward()

    monkeypatch.setattr(client, "request", request_through_proxy)
    return "--node", BROKEN, "--node", EDGE_URL


def test_an_invalid_response_of_one_edge_ends_neither_apply_nor_rollback(new_cluster, monkeypatch):
    def respond(forward, options):
        if options.get("method") == "POST" and "dry_run" not in options:
            raise client.InvalidResponse("it did not respond with JSON")
        return forward()

    cluster = started(new_cluster)
    [files] = versions(cluster)
    nodes = with_broken_edge(monkeypatch, respond)
    version = apply(cluster, 1, *nodes)
    assert versions(cluster) == {version}
    run(cluster, "rollback", "--yes", *nodes)
    assert versions(cluster) == {files}


def test_apply_ends_at_once_when_it_has_revoked_its_own_token(new_cluster, monkeypatch):
    sent_at = []

    def respond(forward, options):
        if sent_at:
            raise client.NodeRefused("the node needs your token", 401, {})
        if options.get("method") == "POST" and "dry_run" not in options:
            sent_at.append(clock.elapsed_s)
        return forward()

    cluster = started(new_cluster, edge_count=1)
    with_broken_edge(monkeypatch, respond)
    output = cluster.output(*apply_command(cluster, "--node", BROKEN), exit_code=1)
    assert "has revoked your token" in output
    assert clock.elapsed_s < sent_at[0] + 2


def test_apply_does_not_wait_for_a_node_whose_key_it_revokes(new_cluster):
    cluster = new_cluster(edge_count=2, region_count=2, servers_per_region=1)
    configure(cluster)
    use_node_keys(cluster)
    use_bundles(cluster)
    start(cluster)
    cluster.file("gslb.yaml").update("node_keys", **{"edge-2": [], "virginia": []})
    result = run(cluster, *apply_command(cluster, "--skip-canary"))
    assert set(result["nodes"]) == {"edge-1", "dublin/a"}


def test_an_edge_that_blocks_all_changes_can_be_left_out(new_cluster, monkeypatch):
    def respond(forward, options):
        if options.get("method") == "POST":
            raise client.NodeRefused("no", 400, {})
        return forward()

    cluster = started(new_cluster, edge_count=1)
    [files] = versions(cluster)
    nodes = with_broken_edge(monkeypatch, respond)
    advice = f"add `--without {BROKEN}`"
    assert advice in cluster.output(*apply_command(cluster, *nodes), exit_code=2)
    mistyped = apply_command(cluster, *nodes, "--without", "edge-2")
    assert f"not all, of {BROKEN}, {EDGE_URL}" in cluster.output(*mistyped, exit_code=2)
    assert versions(cluster) == {files}

    version = apply(cluster, 1, *nodes, "--without", BROKEN)
    assert versions(cluster) == {version}
    assert advice in cluster.output("rollback", "--yes", *nodes, exit_code=2)
    run(cluster, "rollback", "--yes", *nodes, "--without", BROKEN)
    assert versions(cluster) == {files}


def test_a_later_rollback_of_an_older_bundle_hides_no_rollback_of_the_newest(new_cluster):
    cluster = started(new_cluster)
    first = apply(cluster, 1)
    with cluster.partition("edge-2", STORE):
        cluster.wait(1)
        upload(cluster, serialized(signed(cluster, FUTURE, replaces=first)))
        cluster.api("/rollback", method="POST")
        cluster.wait(1)
        cluster.api("/rollback", method="POST", on="edge-2")
    cluster.until(lambda: versions(cluster) == {first}, CATCH_UP_S, poll_s=1)
    assert cluster.api("/rollout", on="edge-2")["own"]["rolled_back"] == FUTURE


def test_a_rollback_fails_on_a_node_that_can_not_go_back_so_far(new_cluster):
    cluster = started(new_cluster, edge_count=1)
    apply(cluster, 1)
    second = apply(cluster, 2)
    upload(cluster, serialized(signed(cluster, FUTURE)))  # its author has seen neither
    cluster.until(lambda: versions(cluster) == {FUTURE}, within_s=3)
    result = run(cluster, "rollback", "--yes", "--timeout", "10s", exit_code=1)
    assert "apply the older files" in result["nodes"]["edge-1"]["detail"]
    assert versions(cluster) == {second}


def test_apply_does_not_wait_for_a_bundle_that_never_arrived(new_cluster, monkeypatch):
    def respond(forward, options):
        if options.get("method") == "POST" and "dry_run" not in options:
            raise client.NodeUnreachable("timed out", was_connected=True)
        return forward()

    cluster = started(new_cluster, edge_count=1, has_redis=False)
    with_broken_edge(monkeypatch, respond)
    result = run(cluster, *apply_command(cluster, "--node", BROKEN), exit_code=1)
    assert result["summary"].startswith("No node that responds has received")


def test_commands_on_a_host_use_the_applied_configuration_and_not_its_files(new_cluster):
    cluster = started(new_cluster, edge_count=1)
    cluster.file("gslb.yaml").add("zones/example.org", {"nameservers": {"ns1.example.com.": []}})
    version = apply(cluster, "one")
    active = run(cluster, "config")
    assert active["version"] == version
    assert "example.org" in active["files"]["gslb.yaml"]
    assert "example.org" in run(cluster, "check", "--without-secrets")["zones"]
    cluster.output("zone", "delegation", "example.org")


def test_commands_for_emergencies_work_despite_a_syntax_error(new_cluster):
    cluster = started(new_cluster, edge_count=1, region_count=2)
    apply(cluster, 1)
    with (cluster.nodes["edge-1"].config_directory / "gslb.yaml").open("a") as file:
        file.write("services: [\n")
    cluster.output("drain", "dublin")
    cluster.until(lambda: cluster.resolve() == ["virginia"], within_s=2)
    for command in ("undrain dublin", "status", "history", "rollback --yes"):
        assert "warning: " in cluster.output(*command.split())
