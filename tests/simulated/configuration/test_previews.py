"""`gslb plan`, `apply` and `rollback` show old and new values, to those who may see the files."""

import json

import pytest

from gslb.admin.operators import fingerprint
from gslb.config.files.deploy_keys import PRIVATE_FILE
from tests.simulation.bundles import (
    apply,
    apply_command,
    config_directory,
    rollback_command,
    with_bundles,
)
from tests.simulation.cluster import address
from tests.simulation.helpers import start

KEY = "regions.dublin.balancer.max_body_size"


def set_limit(cluster, size):
    headers = {"set": {"X-Origin": f"canary-{size}"}}
    cluster.file("dublin.yaml").update("balancer", max_body_size=size, response_headers=headers)


def plan_command(cluster, *options):
    return ["plan", "--config", str(config_directory(cluster)), *options]


def assert_shows(output, old, new):
    assert f"{KEY}: {old} -> {new}" in output
    assert "set.X-Origin: changed <hidden>" in output
    assert "canary-" not in output
    assert output.index("no client moves") < output.index(KEY)


@pytest.fixture
def cluster(new_cluster):
    cluster = with_bundles(new_cluster)
    set_limit(cluster, "1MiB")
    return cluster


def test_all_commands_show_the_values_before_and_after_the_first_apply(cluster):
    start(cluster)
    for old, new in (("1MiB", "2MiB"), ("2MiB", "3MiB")):
        assert "no setting has changed" in cluster.output(*plan_command(cluster))
        set_limit(cluster, new)
        assert_shows(cluster.output(*plan_command(cluster), exit_code=1), old, new)
        assert_shows(cluster.output(*apply_command(cluster, "--dry-run")), old, new)
        result = apply(cluster)
        assert KEY in result["settings"]
        assert [(one["old"], one["new"]) for one in result["values"] if one["key"] == KEY] == [
            (old, new)
        ]
        assert "canary-" not in json.dumps(result)
    assert_shows(cluster.output(*rollback_command(cluster, "--dry-run")), "3MiB", "2MiB")
    assert_shows(cluster.output("rollback", "--dry-run", on="dublin"), "3MiB", "2MiB")


def test_on_a_host_the_plan_compares_with_the_files_that_were_loaded(cluster):
    start(cluster)
    set_limit(cluster, "2MiB")
    cluster.deploy()
    (cluster.nodes["edge-1"].config_directory / "deploy.pub").unlink()
    assert_shows(cluster.output("plan", exit_code=1), "1MiB", "2MiB")


def test_a_token_gets_no_files_and_no_false_assurance(cluster):
    operator = {"token": fingerprint("gslb_bob"), "scope": "operate"}
    cluster.file("gslb.yaml").add("admin", {"operators": {"bob": operator}})
    cluster.file("gslb.yaml").set("edge/admin/listen", "0.0.0.0:9470")
    start(cluster)
    (config_directory(cluster).parent / PRIVATE_FILE).unlink()
    cluster.nodes["dublin-a"].environment["GSLB_ADMIN_TOKEN"] = "gslb_bob"
    command = plan_command(cluster, "--node", f"http://{address('edge-1')}:9470")
    assert "no setting has changed" in cluster.output(*command, on="dublin")

    set_limit(cluster, "2MiB")
    output = " ".join(cluster.output(*command, on="dublin", exit_code=1).split())
    assert "routes and settings were not compared: that needs deploy.key, or sudo" in output
    assert "no client moves" not in output
    assert json.loads(cluster.output(*command, "--json", on="dublin", exit_code=1))["changes"]


def test_a_record_that_hides_a_tenant_needs_a_confirmation_and_the_remedy_works(cluster):
    main = cluster.file("gslb.yaml")
    main.update("services", **{"*.app.example.com": {"regions": ["dublin"]}})
    start(cluster)
    tenant = "acme.app.example.com"
    records = [{"name": "_verify.acme.app", "type": "TXT", "data": "abc"}]
    main.update("zones/example.com", records=records)
    for command, code in ((plan_command(cluster), 1), (apply_command(cluster), 2)):
        output = cluster.output(*command, exit_code=code)
        assert f"{tenant}: loses its addresses: _verify.acme hides the wildcard" in output
        assert f"--accept no-answer/{tenant}" in output

    records.append({"name": "acme.app", "type": "ALIAS", "data": "*.app.example.com."})
    main.update("zones/example.com", records=records)
    apply(cluster)
    assert cluster.resolve(tenant) == ["dublin"]
