"""A pool that the configuration uses only with the weight 0 has no clients, so it pages nobody."""

import pytest

from tests.simulation.cluster import address
from tests.simulation.helpers import SERVERS_LOST_S, STARTUP_S, alert_at_once, start

SPLIT = {"match": {}, "pools": {"web": 100, "blue": 0}}
PREVIEW = {"match": {"path": "/preview"}, "pool": "blue"}


def levels_after_stop(new_cluster, rule, routes=(SPLIT,), *, listen=(), level=None, **pool):
    """Stop the only server of the pool blue, and return the levels of its notifications."""
    cluster = new_cluster(edge_count=1)
    file = cluster.file("dublin.yaml")
    web = file.get("balancer/pools/web")
    green, blue = web["servers"]
    assert blue["host"] == address("dublin-web-2")
    file.set("balancer/pools/web/servers", [green])
    file.add("balancer/pools/blue", web | {"servers": [blue]} | pool)
    file.update("balancer", routes=list(routes), listen=[*file.get("balancer/listen"), *listen])
    alert_at_once(cluster, rule)
    if level:
        cluster.file("gslb.yaml").update(f"alerts/rules/{rule}", level=level)
    start(cluster)
    cluster.kill("dublin-web-2")
    cluster.wait(STARTUP_S + SERVERS_LOST_S)
    return {(one.rule, one.level) for one in cluster.trace.notifications}


@pytest.mark.parametrize(
    ("rule", "options"),
    [
        ("servers_down", {}),
        ("servers_down", {"level": "page"}),
        ("no_leader", {"role": "primary"}),
    ],
)
def test_a_stopped_pool_with_the_weight_0_causes_only_a_ticket(new_cluster, rule, options):
    assert levels_after_stop(new_cluster, rule, **options) == {(rule, "ticket")}


@pytest.mark.parametrize(
    "options",
    [{"routes": [PREVIEW, SPLIT]}, {"listen": [{"address": "0.0.0.0:81", "tcp": "blue"}]}],
    ids=["route", "tcp"],
)
def test_a_stopped_pool_with_the_weight_0_pages_if_it_has_another_use(new_cluster, options):
    assert ("servers_down", "page") in levels_after_stop(new_cluster, "servers_down", **options)
