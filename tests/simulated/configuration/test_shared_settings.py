"""Shared settings and files of services reach the nodes by `gslb apply` and by `gslb reload`."""

import json

from tests.simulation.bundles import apply_command, config_directory, use_bundles
from tests.simulation.helpers import configure, start
from tests.simulation.trace import NEAREST
from tests.support.config.config_file import parse


def prepared(new_cluster):
    cluster = new_cluster(edge_count=1, servers_per_region=1)
    configure(cluster)
    cluster.file("gslb.yaml").add("reload", {"canary": "0s"})
    return cluster


def share_a_header_and_move_a_service(cluster):
    main = cluster.file("gslb.yaml")
    main.update("", service_files=True, balancer={"response_headers": {"set": {"X-All": "a"}}})
    service = main.remove(f"services/{NEAREST}")
    (main.path.parent / "services").mkdir()
    cluster.file("services/site.yaml").write({"services": {NEAREST: service}})


def assert_both_are_in_use(cluster):
    assert cluster.resolve() == ["dublin"]
    for region in cluster.topology.regions:
        assert cluster.get(region).headers["x-all"] == "a"


def test_an_apply_sends_shared_settings_and_files_of_services(new_cluster):
    cluster = prepared(new_cluster)
    use_bundles(cluster)
    start(cluster)
    share_a_header_and_move_a_service(cluster)
    preview = cluster.output(*apply_command(cluster))
    assert "balancer" in preview
    assert f"services.{NEAREST}" not in preview
    assert_both_are_in_use(cluster)

    shown = json.loads(cluster.output("config", "--json", on="edge-1"))
    own = (config_directory(cluster) / "services/site.yaml").read_text()
    assert shown["files"]["services/site.yaml"] == own
    assert "# the result for the region virginia:" in cluster.output("config", on="edge-1")
    result = cluster.gslb("config", "dublin", on="edge-1").stdout
    assert "X-All: a  # gslb.yaml:" in result
    assert parse(result)["balancer"].keys() > {"pools", "response_headers"}


def test_a_reload_reads_shared_settings_and_files_of_services(new_cluster):
    cluster = prepared(new_cluster)
    start(cluster)
    share_a_header_and_move_a_service(cluster)
    cluster.deploy()
    for node in cluster.nodes:
        cluster.output("reload", on=node)
    assert_both_are_in_use(cluster)
