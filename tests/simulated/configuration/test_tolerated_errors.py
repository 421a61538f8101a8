"""An error in files that an earlier version accepted stops new changes, but never a node."""

from unittest.mock import patch

import pytest

from tests.simulation.bundles import (
    apply_command,
    config_directory,
    rollback_command,
    use_bundles,
)
from tests.simulation.helpers import configure, start

MESSAGE = "balancer.pools.web.tls: this key has no value"


def new_small_cluster(new_cluster):
    cluster = new_cluster(edge_count=2, region_count=1, servers_per_region=1)
    configure(cluster)
    cluster.file("gslb.yaml").add("reload", {"canary": "0s"})
    return cluster


def add_error(cluster):
    """Return the text of the file before, and the line of the error."""
    file = cluster.file("dublin.yaml")
    before = file.path.read_text()
    file.update("balancer/pools/web", tls="EMPTY")
    text = file.path.read_text()
    file.path.write_text(text.replace('"EMPTY"', "").replace("EMPTY", ""))
    return before, text.count("\n", 0, text.index("EMPTY")) + 1


def has_ticket(cluster, on):
    return ("config_refused", "errors") in cluster.problems(on)


def test_nodes_start_and_reload_with_the_error_and_report_it(new_cluster):
    cluster = new_small_cluster(new_cluster)
    correct, line = add_error(cluster)
    start(cluster)
    cluster.until(lambda: has_ticket(cluster, "edge-1"), within_s=10)
    [problem] = cluster.status().problems
    assert problem.level == "ticket"
    assert f"dublin.yaml:{line}: {MESSAGE}" in problem.text
    assert "write `tls: {}`" in problem.text
    assert cluster.resolve() == ["dublin"]

    assert MESSAGE in cluster.output("check", exit_code=2)
    assert MESSAGE in cluster.gslb("check", "--lenient").stderr
    cluster.output("check", "--lenient")
    assert MESSAGE in cluster.output("plan", exit_code=1)
    cluster.file("gslb.yaml").update("probe", rise=3)
    cluster.deploy("edge-1")
    assert "edge-1: done" in cluster.output("reload")

    cluster.file("dublin.yaml").path.write_text(correct)
    for node in cluster.nodes:
        cluster.deploy(node)
        cluster.output("reload", on=node)
    cluster.until(lambda: not cluster.problems(), within_s=30)


@pytest.mark.long
def test_an_apply_is_refused_but_a_rollback_and_a_catch_up_are_not(new_cluster):
    cluster = new_small_cluster(new_cluster)
    use_bundles(cluster)
    start(cluster)
    correct, _ = add_error(cluster)
    assert MESSAGE in cluster.output(*apply_command(cluster), exit_code=2)

    with patch("gslb.config.load.check_empty_keys"):  # as an earlier version would
        cluster.output(*apply_command(cluster))
    (config_directory(cluster) / "dublin.yaml").write_text(correct)
    cluster.output(*apply_command(cluster))
    assert not has_ticket(cluster, "edge-1")

    cluster.stop("edge-2")
    cluster.wait(20)
    cluster.output(*rollback_command(cluster))
    cluster.start("edge-2")
    cluster.until(
        lambda: cluster.nodes["edge-2"]._control.components.plans.config.tolerated, within_s=30
    )
    assert has_ticket(cluster, "edge-2")
