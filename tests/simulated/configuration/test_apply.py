"""`gslb apply` and `gslb rollback` in whole clusters."""

import asyncio
import json
import shutil
from dataclasses import replace
from functools import partial

import pytest

from gslb.admin import client
from gslb.cli.rollout import RolloutSession
from gslb.config.files.bundle import Manifest, digest_of, serialized, sign
from gslb.config.files.deploy_keys import KEY_VARIABLE, PUBLIC_FILE
from gslb.control.plans.component import Plans
from gslb.control.rollout.bundles.component import BundleSync
from gslb.control.rollout.bundles.models import BUNDLE_REQUEST, CONFIRMATION, STEP
from gslb.control.rollout.bundles.transfers import BundleTransfers
from gslb.control.rollout.transitions import TRIAL_DEADLINE_S
from tests.simulation.bundles import (
    DEPLOY_KEY,
    FUTURE,
    OTHER_KEY,
    CommandKilled,
    apply_command,
    config_directory,
    configuration,
    during_apply,
    interrupted_apply,
    packed_configuration,
    phase_at,
    rollback_command,
    supply,
    upload,
    use_bundles,
    versions,
    with_bundles,
)
from tests.simulation.config_edits import remove_redis, send_all_clients_to, use_node_keys
from tests.simulation.helpers import configure, start
from tests.simulation.network import network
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


def states(result):
    return {node: progress["state"] for node, progress in result["nodes"].items()}


def releases(cluster):
    """Return the releases that the running nodes use; "" for none."""
    nodes = [cluster.nodes[name] for name in cluster.nodes if cluster.is_running(name)]
    zones = (node._control.components.plans.config.zones["example.com"] for node in nodes)
    return {
        next((one.data for one in zone.records if one.name == "release"), "").strip('"')
        for zone in zones
    }


def signed(cluster, version, key=DEPLOY_KEY, action="confirm", **fields):
    """Return the operator's configuration as a step of bob."""
    packed = packed_configuration(cluster)
    manifest = Manifest(
        cluster="simulated",
        version=version,
        digest=digest_of(packed),
        author="bob",
        action=action,
        **fields,
    )
    return serialized(sign(manifest, key, packed))


def confirmed_bundle(cluster):
    return serialized(cluster.nodes["edge-1"]._control.components.plans.revisions.confirmed)


def announce(monkeypatch, node, data):
    """Make a node pass on this step, and no other."""
    manifest = data.decode().partition("\n")[0]
    report = BundleSync.report

    def false_report(self):
        if self._context.node != node:
            return report(self)
        return {STEP.name: manifest, CONFIRMATION.name: manifest}

    monkeypatch.setattr(BundleSync, "report", false_report)


@pytest.mark.long
def test_apply_goes_in_waves_and_rollback_undoes_it(new_cluster):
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
    assert clock.elapsed_s - began_s >= 2 * CANARY_S
    assert output.index("edge-1: passed") < output.index("edge-2: trying")
    assert output.index("edge-2: passed") < output.index("edge-1: confirmed")
    [first] = versions(cluster)
    assert output.endswith(f"All reachable nodes use version {first}.\n")
    assert "Nothing to change" in cluster.output(*apply_command(cluster))
    events = cluster.api("/events", on="dublin")["events"]
    applied = [event for event in events if event["state"] == "applied"]
    assert applied
    assert all(client.operator() in json.dumps(event) for event in applied)
    assert all("zones.example.com.records" in json.dumps(event) for event in applied)

    apply(cluster, 2, "--skip-canary")
    began_s = clock.elapsed_s
    cluster.output(*rollback_command(cluster), on="edge-2")
    assert clock.elapsed_s - began_s < 8
    assert releases(cluster) == {"1"}
    assert "Nothing to change" in cluster.output(*rollback_command(cluster))
    assert not cluster.problems()


def test_the_first_apply_is_rolled_back_to_the_files_that_each_host_has_used(new_cluster):
    cluster = started(new_cluster)
    assert "nothing was applied yet" in cluster.output(*rollback_command(cluster), exit_code=2)
    apply(cluster, 1)
    cluster.deploy()
    cluster.output(*rollback_command(cluster))
    assert releases(cluster) == {""}


@pytest.mark.long
def test_root_rolls_back_only_its_host_and_until_a_newer_version_arrives(new_cluster):
    cluster = started(new_cluster)
    first = apply(cluster, 1)
    second = apply(cluster, 2)
    cluster.output("rollback", "--yes", on="edge-2")
    cluster.output("reload", on="edge-2", exit_code=2)
    cluster.stop("edge-2")
    cluster.start("edge-2")
    cluster.wait(8)
    assert configuration(cluster, "edge-2")["version"] == first
    assert configuration(cluster, "edge-1")["version"] == second
    assert ("config_refused", "configuration") in cluster.problems()

    repaired = apply(cluster, 2, on="edge-2")
    assert versions(cluster) == {repaired}
    cluster.output(*rollback_command(cluster))
    assert releases(cluster) == {"1"}


def test_an_interrupted_rollback_can_be_repeated(new_cluster):
    cluster = started(new_cluster, edge_count=1)
    apply(cluster, "good")
    apply(cluster, "bad")

    def kill():
        if phase_at(cluster, "edge-1") in {"trying", "passed"}:
            raise CommandKilled

    with during_apply(cluster, kill):
        cluster.gslb(*rollback_command(cluster))
    run(cluster, *rollback_command(cluster))
    assert releases(cluster) == {"good"}


@pytest.mark.long
def test_a_node_that_dies_during_a_rollback_keeps_no_other_on_the_bad_revision(new_cluster):
    cluster = started(new_cluster, edge_count=1, region_count=2)
    apply(cluster, "good")
    apply(cluster, "bad")

    def kill():
        if cluster.is_running("dublin-a") and phase_at(cluster, "edge-1") in {"trying", "passed"}:
            cluster.kill("dublin")

    with during_apply(cluster, kill):
        result = run(cluster, *rollback_command(cluster), exit_code=1)
    assert states(result) == {"edge-1": "confirmed", "dublin/a": "lost", "virginia/a": "confirmed"}
    cluster.start("dublin")
    cluster.wait(CATCH_UP_S)
    assert releases(cluster) == {"good"}


def use_secret_file(cluster):
    cluster.file("gslb.yaml").add("secrets", {"dns_cookie": {"file": "dns.key"}})
    for node in cluster.nodes.values():
        (node.config_directory / "dns.key").write_text("k" * 32)


def test_a_repeated_rollback_repairs_a_node_that_has_missed_it(new_cluster):
    cluster = started(new_cluster, edge_count=1)
    use_secret_file(cluster)
    apply(cluster, "good")
    apply(cluster, "bad")
    secret = cluster.nodes["dublin-a"].config_directory / "dns.key"
    secret.unlink()
    run(cluster, *rollback_command(cluster, "--without", "dublin"))
    cluster.until(lambda: configuration(cluster, "dublin-a")["refused"], CATCH_UP_S)
    secret.write_text("k" * 32)
    run(cluster, *rollback_command(cluster))
    assert releases(cluster) == {"good"}


def test_a_node_ignores_its_files_and_starts_from_its_disk(new_cluster):
    cluster = started(new_cluster, edge_count=1)
    version = apply(cluster, 1)
    cluster.output("reload")  # with the files from before the apply
    cluster.deploy()
    cluster.output("reload")  # with those that it uses
    change(cluster, 2)
    cluster.deploy()
    for node in cluster.nodes:
        assert "files have changed" in cluster.output("reload", on=node, exit_code=2)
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


@pytest.mark.long
def test_a_node_that_was_off_for_three_versions_catches_up_from_an_empty_redis(new_cluster):
    cluster = started(new_cluster, region_count=2)
    cluster.kill("edge-2")
    send_all_clients_to(cluster, "virginia")
    assert f"--accept clients-move/{NEAREST}\n" in cluster.output(
        *apply_command(cluster), exit_code=2
    )
    apply(cluster, 1, "--accept", "clients-move")
    apply(cluster, 2)
    change(cluster, 3)
    third = run(cluster, *apply_command(cluster))
    assert states(third)["edge-2"] == "unreachable"

    cluster.programs[STORE].client().flushall()
    cluster.start("edge-2")
    cluster.until(lambda: versions(cluster) == {third["version"]}, CATCH_UP_S, poll_s=1)
    assert cluster.resolve(edge="edge-2") == ["virginia"]
    cluster.output(*rollback_command(cluster))  # it fetches the second version for that
    assert releases(cluster) == {"2"}


# Interruptions


@pytest.mark.long
def test_after_a_killed_command_the_nodes_go_back_and_one_that_returns_takes_nothing(new_cluster):
    cluster = started(new_cluster, canary_s=CANARY_S)
    first = apply(cluster, 1)
    cluster.stop("edge-2")
    change(cluster, 2)
    interrupted_apply(cluster, "dublin-a", after_s=1)
    assert releases(cluster) == {"2"}
    refused = run(cluster, *apply_command(cluster), exit_code=1)
    assert f"{client.operator()} is applying" in refused["summary"]

    cluster.start("edge-2")
    cluster.wait(TRIAL_DEADLINE_S)
    assert versions(cluster) == {first}
    assert not cluster.logged("edge-2", "configuration is applied")[1:]
    assert len(cluster.logged("dublin-a", "configuration is applied")) == 2
    assert len(cluster.logged("dublin-a", "rolled back to the last confirmed")) == 1
    apply(cluster, 2)
    assert releases(cluster) == {"2"}


@pytest.mark.long
@pytest.mark.parametrize("remedy", ["Ctrl-C", "rollback", "skip-canary"])
def test_a_trial_can_be_ended_at_once(new_cluster, remedy):
    cluster = started(new_cluster, canary_s=CANARY_S)
    apply(cluster, 0, "--skip-canary")
    apply(cluster, 1, "--skip-canary")
    change(cluster, 2)
    if remedy == "Ctrl-C":
        interrupted_apply(cluster, "edge-1", KeyboardInterrupt, after_s=1)
        cluster.wait(1)
    else:
        interrupted_apply(cluster, "edge-1", after_s=1)
    if remedy == "rollback":
        assert "This ends it" in cluster.output(*rollback_command(cluster))
    elif remedy == "skip-canary":
        apply(cluster, 1, "--skip-canary")
    assert releases(cluster) == {"1"}
    cluster.output(*rollback_command(cluster))
    assert releases(cluster) == {"0"}


@pytest.mark.rule(23)
def test_a_node_that_crashes_during_its_trial_returns_and_fails_the_apply(new_cluster):
    cluster = started(new_cluster, canary_s=CANARY_S)
    [files] = versions(cluster)

    def crash():
        if phase_at(cluster, "dublin-a") == "passed":
            cluster.kill("dublin")
            cluster.start("dublin")
            cluster.wait(0.5)

    change(cluster, 1)
    with during_apply(cluster, crash):
        result = run(cluster, *apply_command(cluster), exit_code=1)
    assert result["nodes"]["dublin/a"]["detail"] == "the node has stopped during its trial"
    assert result["summary"].endswith("All nodes use the files on the hosts again.")
    assert versions(cluster) == {files}
    assert not cluster.problems()


def test_a_node_whose_deadline_has_passed_before_the_confirmation_catches_up(new_cluster):
    cluster = started(new_cluster)
    change(cluster, 1)
    cluster.wait(5)
    upload(cluster, signed(cluster, FUTURE, action="stage"))
    cluster.wait(TRIAL_DEADLINE_S + 2)
    assert {phase_at(cluster, node) for node in cluster.nodes} == {"ended"}
    upload(cluster, signed(cluster, FUTURE, action="try", nodes=("edge-1",), counter=1))
    cluster.wait(2)
    assert releases(cluster) == {""}
    upload(cluster, signed(cluster, FUTURE, counter=2))
    cluster.until(lambda: versions(cluster) == {FUTURE}, within_s=3)


# Two operators


def test_of_two_applies_with_the_same_plan_the_second_fails(new_cluster, monkeypatch):
    cluster = started(new_cluster, edge_count=1)
    cluster.wait(5)

    def let_another_apply(*_, **__):
        upload(cluster, signed(cluster, "20000101000000-000000"))
        cluster.wait(1)

    monkeypatch.setattr("gslb.cli.rollout.RolloutSession.confirm", let_another_apply)
    detail = run(cluster, *apply_command(cluster), exit_code=1)["nodes"]["edge-1"]["detail"]
    assert detail == "bob has applied the version 20000101000000-000000 meanwhile"
    cluster.until(lambda: versions(cluster) == {"20000101000000-000000"}, within_s=3)


@pytest.mark.long
def test_of_two_confirmations_across_a_partition_the_higher_wins_and_says_so(new_cluster):
    cluster = started(new_cluster)
    first = apply(cluster, 1)
    with cluster.partition("edge-2", STORE):
        upload(cluster, signed(cluster, FUTURE, parent=first), on="edge-2")
        second = apply(cluster, 2)
    cluster.until(lambda: versions(cluster) == {FUTURE}, CATCH_UP_S)
    cluster.wait(2)
    [text] = [one.text for one in cluster.status().problems if one.rule == "config_refused"]
    assert f"{FUTURE} of bob has replaced {second} of {client.operator()}" in text


# Nodes that can't take part


def test_without_redis_a_change_of_the_regions_needs_skip_canary(new_cluster):
    cluster = started(new_cluster, edge_count=1, has_redis=False)
    cluster.file("dublin.yaml").update("balancer/pools/web", algorithm="least_connections")
    assert "add --skip-canary" in run(cluster, *apply_command(cluster), exit_code=1)["summary"]
    result = run(cluster, *apply_command(cluster, "--skip-canary"))
    assert states(result) == {"edge-1": "confirmed", "dublin": "unreachable"}
    assert result["summary"].endswith("can't catch up without Redis: dublin.")


def test_a_missing_secret_changes_nothing_anywhere_and_names_the_node(new_cluster):
    cluster = started(new_cluster, canary_s=CANARY_S)
    [files] = versions(cluster)
    cluster.file("gslb.yaml").add("secrets", {"cookie": {"file": "cookie.key"}})
    command = apply_command(cluster, "--accept", "trust/cookie-key")

    def give_secret(node):
        (cluster.nodes[node].config_directory / "cookie.key").write_text("s" * 32)

    # The plan already shows it for the node that the command talks to.
    summary = run(cluster, *command, exit_code=2)["summary"]
    assert summary.startswith("gslb: edge-1: ")
    assert "cookie.key" in summary

    give_secret("edge-1")
    give_secret("edge-2")
    result = run(cluster, *command, exit_code=1)
    assert result["summary"] == "Failed on dublin/a. Nothing was changed."
    assert "cookie.key" in result["nodes"]["dublin/a"]["detail"]
    assert versions(cluster) == {files}
    assert not any(cluster.logged(node, "configuration is applied") for node in cluster.nodes)

    # If it is left out, it can't catch up until it has the secret.
    version = run(cluster, *command, "--without", "dublin", "--skip-canary")["version"]
    cluster.until(lambda: "cookie.key" in configuration(cluster, "dublin")["refused"], within_s=3)
    give_secret("dublin-a")
    cluster.output("reload", on="dublin")
    assert versions(cluster) == {version}


def kill_nodes_that_apply(cluster, monkeypatch, after_s=0):
    """Make each new configuration fatal for the nodes of regions."""
    apply_config = Plans.apply

    async def apply_and_die(self, *arguments, **options):
        host = current_process.get().host.name
        if host not in cluster.topology.edges:
            asyncio.get_running_loop().call_later(after_s, cluster.kill, host)
            await asyncio.sleep(0)
        return await apply_config(self, *arguments, **options)

    monkeypatch.setattr(Plans, "apply", apply_and_die)


@pytest.mark.long
@pytest.mark.parametrize("after_s", [0, 0.9])  # the second has passed by then
def test_a_bundle_that_kills_a_node_kills_no_other(new_cluster, monkeypatch, after_s):
    cluster = started(new_cluster, edge_count=1, region_count=3)
    last = cluster.topology.regions[-1]
    cluster.kill(last)
    cluster.wait(1)  # its last report is still valid
    kill_nodes_that_apply(cluster, monkeypatch, after_s)
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", ttl={"max": "7s"})
    result = run(cluster, *apply_command(cluster), exit_code=1)
    assert states(result) == {
        "edge-1": "returned",
        "dublin/a": "lost",
        "virginia/a": "returned",
        f"{last}/a": "unreachable",
    }
    assert cluster.is_running("virginia-a")


@pytest.mark.long
def test_apply_does_not_wait_for_a_node_whose_key_it_revokes(new_cluster):
    cluster = new_cluster(edge_count=2, region_count=2, servers_per_region=1)
    configure(cluster)
    use_node_keys(cluster)
    use_bundles(cluster)
    start(cluster)
    cluster.file("gslb.yaml").update("node_keys", **{"edge-2": [], "virginia": []})
    result = run(cluster, *apply_command(cluster, "--skip-canary"))
    assert set(result["nodes"]) == {"edge-1", "dublin/a"}


def with_broken_edge(monkeypatch, respond):
    """Return the options for edge-1 and for the edge BROKEN, whose responses `respond` makes."""
    request = client.request

    def request_through_proxy(url, path, response_type, **options):
        forward = partial(request, EDGE_URL, path, response_type, **options)
        return respond(forward, options) if url == BROKEN else forward()

    monkeypatch.setattr(client, "request", request_through_proxy)
    return "--node", BROKEN, "--node", EDGE_URL


@pytest.mark.long
def test_a_node_that_asks_for_older_texts_delays_no_other(new_cluster, monkeypatch):
    cluster = started(new_cluster)
    apply(cluster, 0)
    report = BundleTransfers.report

    def false_report(self):
        if self._members.node != "edge-2":
            return report(self)
        return {BUNDLE_REQUEST.name: {"wants": digest, "supplier": "edge-1"}}

    monkeypatch.setattr(BundleTransfers, "report", false_report)
    for release in (1, 0):  # whichever digest sorts first
        digest = digest_of(confirmed_bundle(cluster).decode().partition("\n")[2])
        cluster.wait(2)
        started_s = clock.elapsed_s
        apply(cluster, release, "--without", "edge-2")
        assert clock.elapsed_s - started_s < CATCH_UP_S


def test_an_invalid_response_of_one_edge_ends_neither_apply_nor_rollback(new_cluster, monkeypatch):
    def respond(forward, options):
        if options.get("method") == "POST" and "dry_run" not in options:
            raise client.InvalidResponse("it did not respond with JSON")
        return forward()

    cluster = started(new_cluster)
    nodes = with_broken_edge(monkeypatch, respond)
    apply(cluster, 1, *nodes)
    assert releases(cluster) == {"1"}
    run(cluster, *rollback_command(cluster, *nodes))
    assert releases(cluster) == {""}


def test_an_edge_that_blocks_all_changes_can_be_left_out(new_cluster, monkeypatch):
    def respond(forward, options):
        if options.get("method") == "POST":
            raise client.NodeRefused("no", 400, {})
        return replace(forward(), node="edge-2")

    cluster = started(new_cluster)
    nodes = with_broken_edge(monkeypatch, respond)
    assert "add `--without edge-2`" in cluster.output(*apply_command(cluster, *nodes), exit_code=2)
    mistyped = apply_command(cluster, *nodes, "--without", "edge-3")
    assert "the cluster has no edge-3" in cluster.output(*mistyped, exit_code=2)
    result = run(cluster, *apply_command(cluster, *nodes, "--without", "edge-2"))
    assert set(result["nodes"]) == {"edge-1", "dublin/a"}


def test_apply_does_not_wait_for_a_bundle_that_never_arrived(new_cluster, monkeypatch):
    def respond(forward, options):
        if "body" in options and "dry_run" not in options:
            raise client.NodeUnreachable("timed out", was_connected=True)
        return forward()

    cluster = started(new_cluster, edge_count=1, has_redis=False)
    with_broken_edge(monkeypatch, respond)
    result = run(cluster, *apply_command(cluster, "--node", BROKEN), exit_code=1)
    assert result["summary"].endswith("Nothing was changed.\n  timed out")


# Attackers


def test_neither_a_token_nor_a_compromised_node_can_introduce_a_bundle(new_cluster, monkeypatch):
    cluster = started(new_cluster, edge_count=1)
    apply(cluster, 1)
    old = confirmed_bundle(cluster)
    version = apply(cluster, 2)
    attempts = {
        signed(cluster, FUTURE, OTHER_KEY): "isn't signed",
        signed(cluster, FUTURE, action="preview"): "a change another one",
        signed(cluster, FUTURE)[:-8]: "was changed after it was signed",
    }
    for data, error in attempts.items():
        with pytest.raises(client.NodeRefused, match=error):
            upload(cluster, data)
    upload(cluster, old)
    cluster.wait(2)
    assert versions(cluster) == {version}

    forgeries = signed(cluster, FUTURE, OTHER_KEY), signed(cluster, FUTURE, action="preview")
    for data in (*forgeries, old):
        announce(monkeypatch, "dublin/a", data)
        cluster.wait(1.5)
        assert configuration(cluster)["version"] == configuration(cluster)["highest"] == version


@pytest.mark.long
def test_a_new_node_gets_the_newest_bundle_despite_a_compromised_node(new_cluster, monkeypatch):
    cluster = started(new_cluster)
    apply(cluster, 1)
    old = confirmed_bundle(cluster)
    version = apply(cluster, 2)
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


@pytest.mark.long
def test_a_leaked_key_is_replaced_and_its_candidate_ends(new_cluster):
    cluster = started(new_cluster, edge_count=1)
    first = apply(cluster, 1)
    upload(cluster, signed(cluster, FUTURE, parent=first))
    cluster.until(lambda: versions(cluster) == {FUTURE}, within_s=3)
    change(cluster, 2)
    assert "replace the deploy key" in cluster.output(*apply_command(cluster), exit_code=2)
    later = "99990101000001-000000"
    upload(cluster, signed(cluster, later, action="stage", parent=FUTURE))
    cluster.wait(2)
    upload(cluster, signed(cluster, later, action="try", nodes=("edge-1",), counter=1))
    cluster.until(lambda: configuration(cluster)["version"] == later, within_s=3)

    (config_directory(cluster).parent / "deploy.key").write_text(OTHER_KEY.private_text)
    for name in cluster.nodes:
        (cluster.nodes[name].config_directory / PUBLIC_FILE).write_text(OTHER_KEY.public_text)
        cluster.output("reload", on=name)
    assert versions(cluster) == {FUTURE}
    with pytest.raises(client.NodeRefused, match="isn't signed"):
        upload(cluster, signed(cluster, later, counter=2))
    version = apply(cluster, 2)
    assert versions(cluster) == {version}
    assert first < version < FUTURE
    assert "can't be rolled back" in cluster.output(*rollback_command(cluster), exit_code=2)


def test_a_deploy_key_that_is_removed_beside_a_bad_line_is_void(new_cluster):
    cluster = started(new_cluster, edge_count=1)
    file = cluster.nodes["edge-1"].config_directory / PUBLIC_FILE
    file.write_text(OTHER_KEY.public_text + "a typo\n")
    assert "not a public deploy key" in cluster.output("reload", on="edge-1", exit_code=2)
    cluster.wait(5)
    with pytest.raises(client.NodeRefused, match=PUBLIC_FILE):
        upload(cluster, signed(cluster, FUTURE))

    file.write_text(DEPLOY_KEY.public_text)
    cluster.output("reload", on="edge-1")
    file.write_text(DEPLOY_KEY.public_text + "a typo\n")
    cluster.output("reload", on="edge-1", exit_code=2)
    upload(cluster, signed(cluster, FUTURE))


# What the commands report


@pytest.mark.long
def test_an_apply_with_a_key_in_another_folder_can_be_rolled_back(
    new_cluster, monkeypatch, tmp_path
):
    cluster = started(new_cluster, edge_count=1)
    both = DEPLOY_KEY.public_text + OTHER_KEY.public_text
    for name, node in cluster.nodes.items():
        (node.config_directory / PUBLIC_FILE).write_text(both)
        cluster.output("reload", on=name)
    apply(cluster, "good")
    (config_directory(cluster) / PUBLIC_FILE).unlink()
    (tmp_path / "ci").mkdir()
    OTHER_KEY.write(tmp_path / "ci" / "key")
    monkeypatch.setenv(KEY_VARIABLE, str(tmp_path / "ci" / "key"))
    assert "can't be rolled back" in cluster.output(*apply_command(cluster, "--dry-run"))

    (config_directory(cluster).parent / PUBLIC_FILE).write_text(both)
    apply(cluster, "bad")
    run(cluster, *rollback_command(cluster))
    assert releases(cluster) == {"good"}


def test_an_interruption_after_the_confirmation_reports_the_new_version(new_cluster):
    cluster = started(new_cluster, edge_count=1)
    signals = [KeyboardInterrupt]

    def interrupt():
        if configuration(cluster)["newest"] and signals:
            raise signals.pop()

    with during_apply(cluster, interrupt):
        version = apply(cluster, 1)
    assert not signals
    assert versions(cluster) == {version}


def test_a_confirmation_that_gets_lost_is_not_reported_as_one(new_cluster, monkeypatch):
    cluster = started(new_cluster, edge_count=1)
    send = RolloutSession._send

    def lose_confirmation(self, step, *others):
        if step.action != "confirm":
            send(self, step, *others)

    monkeypatch.setattr(RolloutSession, "_send", lose_confirmation)
    change(cluster, 1)
    summary = run(cluster, *apply_command(cluster), exit_code=1)["summary"]
    assert summary.startswith("No node has acknowledged")
    cluster.until(lambda: releases(cluster) == {""}, within_s=3)


def change_region(cluster):
    cluster.file("dublin.yaml").update("balancer/pools/web", algorithm="least_connections")


@pytest.mark.long
def test_a_rollback_that_reaches_no_region_fails_until_redis_is_back(new_cluster):
    cluster = started(new_cluster, edge_count=1)
    apply(cluster, "good")
    change_region(cluster)
    apply(cluster, "bad")
    cluster.kill(STORE)
    cluster.wait(10)
    for _ in range(2):
        assert "no region can be reached" in cluster.output(*rollback_command(cluster), exit_code=1)
    cluster.start(STORE)
    cluster.wait(CATCH_UP_S)
    run(cluster, *rollback_command(cluster))
    assert releases(cluster) == {"good"}


@pytest.mark.long
def test_the_documented_steps_replace_a_redis_that_is_gone(new_cluster):
    cluster = with_bundles(new_cluster, edge_count=1, store_count=2)
    old, new = cluster.file("gslb.yaml").get("state/redis")
    cluster.file("gslb.yaml").set("state/redis", [old])
    start(cluster)
    apply(cluster, 1)
    cluster.kill(STORE)
    cluster.wait(10)

    cluster.file("gslb.yaml").set("state/redis", [new])
    version = apply(cluster, 1, "--skip-canary", exit_code=1)
    cluster.deploy()
    cluster.stop("dublin-a")
    [saved] = cluster.nodes["dublin-a"].state_directory.rglob("configuration")
    saved.unlink()
    cluster.start("dublin-a")
    cluster.wait(CATCH_UP_S)
    assert apply(cluster, 1) == version
    assert versions(cluster) == {version}


def test_an_apply_fails_if_a_node_can_not_save_it(new_cluster):
    cluster = started(new_cluster, edge_count=1)
    network.hosts["dublin-a"].is_disk_full = True
    result = run(cluster, *apply_command(cluster), exit_code=1)
    assert result["nodes"]["dublin/a"]["detail"].startswith("a restart would lose the change")


@pytest.mark.parametrize("node", ["dublin-a", "dublin-b"], ids=["the canary", "another one"])
def test_a_node_that_is_stopped_does_not_abort_an_apply(new_cluster, node):
    cluster = with_bundles(new_cluster, "5s", edge_count=1, nodes_per_region=2)
    start(cluster)
    change_region(cluster)

    def stop():
        if cluster.is_running(node) and phase_at(cluster, "dublin-a") == "trying":
            cluster.stop(node)

    with during_apply(cluster, stop):
        result = run(cluster, *apply_command(cluster))
    assert states(result)[node.replace("-", "/")] == "stopped"
    cluster.start(node)
    cluster.wait(CATCH_UP_S)
    assert versions(cluster) == {result["version"]}


@pytest.mark.long
def test_hosts_that_lack_a_file_keep_no_other_from_rolling_back(new_cluster):
    cluster = started(new_cluster, region_count=2)
    use_secret_file(cluster)
    apply(cluster, "good")
    apply(cluster, "bad")
    for name in ("edge-2", "dublin-a"):
        (cluster.nodes[name].config_directory / "dns.key").unlink()
    assert states(run(cluster, *rollback_command(cluster), exit_code=1)) == {
        "edge-1": "confirmed",
        "edge-2": "failed",
        "dublin/a": "failed",
        "virginia/a": "confirmed",
    }


# Other commands


def test_commands_on_a_host_use_the_applied_configuration_and_not_its_files(new_cluster):
    cluster = started(new_cluster, edge_count=1)
    cluster.file("gslb.yaml").add("zones/example.org", {"nameservers": {"ns1.example.com.": []}})
    version = apply(cluster, "one")
    active = run(cluster, "config")
    assert active["version"] == version
    assert "example.org" in active["files"]["gslb.yaml"]
    assert "example.org" in run(cluster, "check", "--without-secrets")["zones"]
    cluster.output("zone", "delegation", "example.org")


@pytest.mark.long
def test_commands_for_emergencies_work_despite_a_syntax_error(new_cluster):
    cluster = started(new_cluster, edge_count=1, region_count=2)
    apply(cluster, 1)
    with (cluster.nodes["edge-1"].config_directory / "gslb.yaml").open("a") as file:
        file.write("services: [\n")
    cluster.output("drain", "dublin")
    cluster.until(lambda: cluster.resolve() == ["virginia"], within_s=2)
    for command in ("undrain dublin", "status", "history", "rollback --yes"):
        assert "warning: " in cluster.output(*command.split())
