"""Autoscaling with a webhook as the driver. The pool has three servers, and needs a fourth."""

from gslb.control.balancing.autoscaling.reconciler import CALL_INTERVAL_S
from gslb.control.health.serving_monitor import ServingMonitor
from tests.simulation.applications import Cloud
from tests.simulation.cluster import address
from tests.simulation.config_edits import remove_redis
from tests.simulation.helpers import alert_at_once, configure, start, start_without_edge
from tests.simulation.http_clients import responding_servers
from tests.simulation.processes import current_process
from tests.simulation.trace import NEAREST

WINDOW_S = 2  # a server is replaced after it has been down for this time


def prepare(new_cluster, nodes_per_region=1, store_count=1, **driver):
    cluster = new_cluster(
        region_count=1,
        nodes_per_region=nodes_per_region,
        servers_per_region=3,
        store_count=store_count,
    )
    configure(cluster)
    if nodes_per_region == 1:
        remove_redis(cluster)
    cloud = cluster.add("cloud", lambda host: Cloud(host, cluster))
    scaling = {
        "min": 4,
        "max": 4,
        "window": f"{WINDOW_S}s",
        "up": {"requests": 20},
        "down": {"requests": 5},
        "cooldown": {"up": "2s", "down": "2s"},
        "drain": "1s",
        "driver": {"webhook": f"http://{address('cloud')}/", **driver},
    }
    cluster.file("dublin.yaml").add("balancer/pools/web/scaling", scaling)
    return cluster, cloud


def pool_state(cluster, on="dublin"):
    return cluster.api("/scaling", on=on)["pools"]["web"]


def events(cluster, action):
    history = cluster.api("/scaling", on="dublin")["events"]
    return [event for event in history if event["action"] == action]


def wait_until_used(cluster, server, within_s, node="dublin"):
    cluster.until(lambda: server in responding_servers(cluster, node, count=4), within_s, poll_s=2)


def test_a_server_that_starts_after_the_timeout_of_the_driver_is_found(new_cluster):
    cluster, cloud = prepare(new_cluster, timeout="2s")
    cloud.may_start.clear()
    start_without_edge(cluster)
    cluster.until(lambda: events(cluster, "failed"), 15, 1)
    cloud.may_start.set()
    wait_until_used(cluster, "extra-1", within_s=30)
    assert list(cloud.servers) == ["extra-1"]


def test_an_invalid_response_leaves_the_pool_unchanged(new_cluster):
    cluster, cloud = prepare(new_cluster)
    start_without_edge(cluster)
    wait_until_used(cluster, "extra-1", within_s=15)
    for garbage, error in (({"ok": 1}, "no list"), ({"servers": [{"port": 0}]}, "invalid server")):
        cloud.garbage = garbage
        cluster.wait(11)
        assert error in events(cluster, "failed")[0]["text"]
    assert pool_state(cluster)["listed"] == ["extra-1"]
    wait_until_used(cluster, "extra-1", within_s=1)


def test_a_restarted_node_stops_the_server_that_it_was_draining(new_cluster):
    cluster, cloud = prepare(new_cluster)
    start_without_edge(cluster)
    wait_until_used(cluster, "extra-1", within_s=15)
    cluster.file("dublin.yaml").set("balancer/pools/web/scaling/min", 3)
    cluster.deploy()
    cluster.output("reload", on="dublin")
    cluster.until(lambda: "MAINTENANCE" in str(cluster.api("/servers", on="dublin")), within_s=15)
    cluster.kill("dublin-a")
    assert cloud.servers
    cluster.start("dublin-a")
    cluster.until(lambda: not cloud.servers, within_s=15)
    cluster.until(lambda: "extra-1" not in str(cluster.api("/servers", on="dublin")), within_s=5)


def test_a_server_that_boots_slowly_is_not_replaced(new_cluster):
    cluster, cloud = prepare(new_cluster)
    start_without_edge(cluster)
    cluster.until(lambda: cloud.servers, within_s=15)
    cluster.kill("extra-1")
    cluster.wait(10 * WINDOW_S)
    assert list(cloud.servers) == ["extra-1"]
    cluster.start("extra-1")
    wait_until_used(cluster, "extra-1", within_s=15)


def test_a_dead_server_is_replaced_even_at_max_unless_half_of_the_pool_is_down(new_cluster):
    cluster, cloud = prepare(new_cluster)
    alert_at_once(cluster, "scaling_suspended")
    start_without_edge(cluster)
    wait_until_used(cluster, "extra-1", within_s=15)
    cluster.kill("extra-1")
    wait_until_used(cluster, "extra-2", within_s=30)
    assert f"down for more than {WINDOW_S} s" in str(events(cluster, "up"))
    assert list(cloud.servers) == ["extra-2"]

    cluster.kill(*cluster.servers)
    cluster.until(lambda: "3 of 4 servers are down" in str(pool_state(cluster)["problems"]), 15, 1)
    cluster.wait(3 * WINDOW_S)
    assert "scaling_suspended" in cluster.firing("dublin")
    assert len(events(cluster, "called")) == 2
    assert list(cloud.servers) == ["extra-2"]


def test_a_server_that_an_operator_removes_is_terminated(new_cluster):
    cluster, cloud = prepare(new_cluster)
    start_without_edge(cluster)
    wait_until_used(cluster, "extra-1", within_s=15)
    cloud.may_start.clear()  # so that no other server takes its place
    cluster.output("servers", "remove", "web/extra-1", on="dublin")
    cluster.until(lambda: not cloud.servers, within_s=20)


def test_two_nodes_share_one_new_server_and_the_second_takes_over_from_the_first(new_cluster):
    cluster, cloud = prepare(new_cluster, nodes_per_region=2)
    start_without_edge(cluster)
    for node in ("dublin-a", "dublin-b"):
        wait_until_used(cluster, "extra-1", within_s=30, node=node)
    assert list(cloud.servers) == ["extra-1"]
    assert pool_state(cluster, "dublin-b")["leader"] == "dublin/a"
    cloud.callers.clear()
    cluster.wait(CALL_INTERVAL_S + 2)
    assert cloud.callers == {address("dublin-a")}

    # The driver no longer lists it, so only the registry says that it was the driver's.
    cluster.kill("dublin-a", "extra-1")
    del cloud.servers["extra-1"]
    cluster.until(lambda: list(cloud.servers) == ["extra-2"], within_s=60)
    cluster.until(lambda: "extra-1" not in str(cluster.api("/servers", on="dublin-b")), 5, 1)


def test_a_node_that_reaches_no_server_leaves_scaling_to_the_other(new_cluster):
    cluster, cloud = prepare(new_cluster, nodes_per_region=2)
    with cluster.partition("dublin-a", *cluster.servers):
        cluster.start(*(name for name in cluster.programs if name != "edge-1"))
        cluster.until(lambda: list(cloud.servers) == ["extra-1"], within_s=30)
        assert pool_state(cluster, "dublin-a")["leader"] == "dublin/b"


def test_a_server_is_replaced_only_if_all_serving_nodes_see_it_down(new_cluster):
    cluster, cloud = prepare(new_cluster, nodes_per_region=2)
    start_without_edge(cluster)
    wait_until_used(cluster, "extra-1", within_s=30, node="dublin-b")
    with cluster.partition("dublin-a", "extra-1"):
        cluster.wait(20)
        assert list(cloud.servers) == ["extra-1"]
        cluster.kill("extra-1")
        cluster.until(lambda: list(cloud.servers) == ["extra-2"], within_s=30)


def test_a_node_whose_serving_report_is_missing_keeps_deciding(new_cluster, monkeypatch):
    report = ServingMonitor.report
    cluster, _ = prepare(new_cluster, nodes_per_region=2)

    def report_unless_first(monitor):
        return {} if current_process.get().host.name == "dublin-a" else report(monitor)

    monkeypatch.setattr(ServingMonitor, "report", report_unless_first)
    start_without_edge(cluster)
    cluster.wait(10)
    assert pool_state(cluster, "dublin-b")["leader"] == "dublin/a"


def test_each_node_asks_the_driver_for_servers_on_loopback(new_cluster):
    cluster, cloud = prepare(new_cluster, nodes_per_region=2)
    cloud.servers["local"] = {"server_id": "local", "host": "127.0.0.1", "port": 9000}
    start_without_edge(cluster)
    cluster.wait(20)
    cloud.callers.clear()
    cluster.wait(CALL_INTERVAL_S + 2)
    assert cloud.callers == {address("dublin-a"), address("dublin-b")}
    assert "local" in str(cluster.api("/servers", on="dublin-b"))


def test_a_server_that_is_removed_at_the_second_node_is_terminated(new_cluster):
    cluster, cloud = prepare(new_cluster, nodes_per_region=2)
    start_without_edge(cluster)
    wait_until_used(cluster, "extra-1", within_s=30, node="dublin-b")
    cluster.output("servers", "remove", "web/extra-1", on="dublin-b")
    cluster.until(lambda: "extra-1" not in cloud.servers, within_s=20)


def test_the_command_says_why_a_node_without_redis_does_not_scale(new_cluster):
    cluster, _ = prepare(new_cluster, nodes_per_region=2)
    start_without_edge(cluster)
    cluster.until(lambda: pool_state(cluster, "dublin-b")["leader"], 15, 1)
    cluster.kill("redis")
    reason = "the shared store is unreachable"
    cluster.until(lambda: reason in pool_state(cluster, "dublin-b")["suspended_reason"], 15, 1)
    assert reason in cluster.output("servers", "scaling", on="dublin-b")


def test_two_nodes_with_a_redis_each_stop_scaling_and_say_so(new_cluster):
    cluster, cloud = prepare(new_cluster, nodes_per_region=2, store_count=2)
    alert_at_once(cluster, "scaling_suspended")
    start_without_edge(cluster)
    wait_until_used(cluster, "extra-1", within_s=30)
    with cluster.partition("dublin-a", "redis-2"), cluster.partition("dublin-b", "redis"):
        for node in ("dublin-a", "dublin-b"):
            cluster.until(lambda node=node: "scaling_suspended" in cluster.firing(node), 15, 1)
        cluster.kill("extra-1")
        cluster.wait(20)
        assert list(cloud.servers) == ["extra-1"]
    cluster.until(lambda: list(cloud.servers) == ["extra-2"], within_s=20)


def test_a_server_that_is_stopped_in_a_maintenance_is_replaced_only_after_it(new_cluster):
    cluster, cloud = prepare(new_cluster, nodes_per_region=2)
    start(cluster)
    wait_until_used(cluster, "extra-1", within_s=30)
    cluster.output("maintenance", NEAREST, "--for", "1h")
    cluster.kill("extra-1")
    cluster.wait(10 * WINDOW_S)
    assert list(cloud.servers) == ["extra-1"]
    cluster.output("maintenance", NEAREST, "--end")
    wait_until_used(cluster, "extra-2", within_s=30)
