"""A node without state doesn't trust the tokens in its files until it has heard from the cluster."""

import shutil

import pytest

from gslb.admin import client
from gslb.admin.operators import fingerprint
from gslb.config.files.deploy_keys import PUBLIC_FILE
from gslb.control.rollout.component import CATCH_UP_MAX_S
from tests.simulation.bundles import OTHER_KEY, apply, versions, with_bundles
from tests.simulation.cluster import address
from tests.simulation.helpers import start, waiting_for
from tests.simulation.topology import STORE

PORTS = {"edge-1": 9470, "dublin-a": 9471}


def local(node):
    return "--node", f"http://127.0.0.1:{PORTS[node]}"


def with_ada(new_cluster, **size):
    cluster = with_bundles(new_cluster, **size)
    operators = {"ada": {"token": fingerprint("gslb_ada")}}
    cluster.file("gslb.yaml").update("", admin={"operators": operators})
    cluster.file("gslb.yaml").set("edge/admin/listen", "0.0.0.0:9470")
    cluster.file("dublin.yaml").set("balancer/admin", "0.0.0.0:9471")
    return cluster


def revoke_ada(cluster):
    cluster.file("gslb.yaml").update("", admin={"operators": {}})
    return apply(cluster, *local("edge-1"))["version"]


def status_for_ada(node="edge-1"):
    try:
        client.request_json(f"http://{address(node)}:{PORTS[node]}", "/status", token="gslb_ada")
    except client.NodeRefused as error:
        return error.status
    return 200


def lose_state(cluster, node):
    cluster.kill(node)
    shutil.rmtree(cluster.nodes[node].state_directory)
    cluster.start(node)


def problems(cluster):
    return " ".join(problem.text for problem in cluster.status().problems)


@pytest.mark.long
def test_files_with_a_replaced_redis_are_reported_and_restore_no_token(new_cluster):
    cluster = with_ada(new_cluster, store_count=2)
    file = cluster.file("gslb.yaml")
    old, new = file.get("state/redis")
    file.set("state/redis", [old])
    start(cluster)
    file.set("state/redis", [old, new])
    apply(cluster, *local("edge-1"))
    cluster.wait(10)
    assert "rejoin" not in problems(cluster)
    file.set("state/redis", [new])
    version = revoke_ada(cluster)
    cluster.until(lambda: "outdated `state.redis`" in problems(cluster), 15, poll_s=1)

    lose_state(cluster, "edge-1")  # the old Redis still runs
    cluster.wait(CATCH_UP_MAX_S + 5)
    assert status_for_ada() == 503
    assert "has started without state" in problems(cluster)
    assert not waiting_for(cluster)
    cluster.stop("edge-1")
    cluster.start("edge-1")
    cluster.wait(10)
    assert status_for_ada() == 503

    cluster.deploy()
    for node in cluster.nodes:
        cluster.gslb("reload", *local(node), on=node)
    cluster.wait(20)
    assert versions(cluster) == {version}
    assert not problems(cluster)


def test_a_new_region_node_is_unready_and_refuses_tokens_until_it_has_caught_up(new_cluster):
    cluster = with_ada(new_cluster)
    start(cluster)
    version = revoke_ada(cluster)
    with cluster.partition("dublin-a", STORE):
        lose_state(cluster, "dublin-a")
        cluster.wait(3)
        assert status_for_ada("dublin-a") == 503
        assert waiting_for(cluster, "dublin-a").count("the cluster's current configuration") == 1
    cluster.until(lambda: versions(cluster) == {version}, 15)
    cluster.until(lambda: not waiting_for(cluster, "dublin-a"), 5)


def test_an_edge_that_cannot_verify_the_newest_bundle_refuses_tokens(new_cluster):
    cluster = with_ada(new_cluster)
    start(cluster)
    revoke_ada(cluster)
    (cluster.nodes["edge-1"].config_directory / PUBLIC_FILE).write_text(OTHER_KEY.public_text)
    lose_state(cluster, "edge-1")
    cluster.wait(10)
    assert status_for_ada() == 503


@pytest.mark.parametrize("event", ["second node", "apply"])
def test_the_first_edge_accepts_tokens_after_a_second_node_or_an_apply(new_cluster, event):
    cluster = with_ada(new_cluster)
    cluster.start(STORE, "edge-1")
    cluster.wait(10)
    assert status_for_ada() == 503
    if event == "apply":
        apply(cluster, *local("edge-1"))
    else:
        cluster.start()
    cluster.until(lambda: status_for_ada() == 200, 5)

    cluster.kill(STORE, "edge-1")  # it needn't ask again (rule 8)
    cluster.start("edge-1")
    cluster.wait(3)
    assert status_for_ada() == 200


def test_a_cluster_without_redis_accepts_tokens_at_its_first_start(new_cluster):
    cluster = with_ada(new_cluster)
    cluster.file("gslb.yaml").set("state/redis", [])
    cluster.start("edge-1")
    cluster.wait(3)
    assert status_for_ada() == 200
