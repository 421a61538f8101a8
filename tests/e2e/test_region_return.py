"""Lost regions as two edges see them, the last good regions when all are lost, and how a region gets its clients back.

Each test has a cluster of its own; those of test_region_loss.py share one.
"""

import re
import time

import pytest

from gslb.store.directory import StateDirectory
from gslb.tools.demo.clients import query_dns
from tests.support.redis_server import RedisServer
from tests.support.region_loss import BACK_S, LOST_S, away, back
from tests.support.sample_edits import alert_rule, sees_all_up
from tests.support.sandbox import running, until
from tests.support.small_sandbox import SmallSandbox

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


@pytest.mark.needs("redis-server")
def test_all_edges_answer_with_the_same_last_good_regions_if_all_are_lost(tmp_path):
    """Before the edges start again, eu-west and us-east were up for an hour; ap-south is up for some seconds only."""
    small = SmallSandbox(tmp_path, ap_south=True)
    ports = small.add_edge("edge-2")
    small.file("gslb.yaml").set("services/www.example.com/when_all_down", "last_good")
    small.file("gslb.yaml").add("probe/hold", "3s")
    uptimes = {
        "clock_s": time.time(),
        "up_for_s": {},
        "good_ago_s": {"eu-west": 1.0, "us-east": 1.0},
    }
    for edge in ("edge-1", "edge-2"):
        directory = StateDirectory(small.folder / "run/state", edge)
        directory.save("last-good", {"regions": {}, "uptimes": uptimes})
        directory.close()

    def answers(subnet):
        edges = small.dns, ("127.0.0.1", ports["dns"])
        return [query_dns(edge, "www.example.com", "A", subnet)[0] for edge in edges]

    eu, us, ap = "192.0.2.10", "198.51.100.10", "203.0.113.10"
    clients = {"141.20.0.0/24": eu, "8.8.8.0/24": us, "103.21.124.0/24": ap}
    with (
        RedisServer() as redis,
        running(small.cluster(redis.url, edges=("edge-1", "edge-2"))) as cluster,
    ):
        small.wait_ready()
        for subnet, address in clients.items():
            until(
                lambda subnet=subnet, address=address: answers(subnet) == [[address]] * 2,
                20,
                f"{address}",
            )
        # they travel through Redis
        views = {"view of eu-west/demo", "view of us-east/demo", "view of edge-2"}
        until(
            lambda: views <= small.status()["regions"]["ap-south"]["evidence"].keys(),
            15,
            "the views of all",
        )
        cluster.kill("ap-south")
        until(lambda: answers("103.21.124.0/24") == [[eu]] * 2, LOST_S, "away from ap-south")
        # Two edges and two regions, and while it is fresh its own last word.
        quorum = r"[234] of [45] see it down; from here: no connection: Connection refused"
        until(
            lambda: re.fullmatch(quorum, small.status()["regions"]["ap-south"]["reason"]),
            5,
            "it is lost by quorum",
        )
        cluster.kill("us-east")
        until(lambda: answers("8.8.8.0/24") == [[eu]] * 2, LOST_S, "away from us-east")
        cluster.kill("eu-west")
        until(
            lambda: answers("8.8.8.0/24") == [[us]] * 2,
            15,
            "us-east, which was lost before eu-west",
        )
        assert answers("141.20.0.0/24") == answers("103.21.124.0/24") == [[eu]] * 2


def waiting(box):
    return [one["subject"] for one in box.status()["alerts"] if one["rule"] == "failback_pending"]


def test_failback_decides_when_a_region_gets_its_clients_back(small):
    alert_rule(small, "failback_pending", {"keep": "0s"})
    small.file("eu-west.yaml").add("failback", "manual")
    with running(small.cluster()) as cluster:
        until(lambda: sees_all_up(small, "9470"), 20, "both regions are up")
        cluster.kill("eu-west")
        until(lambda: away(small), LOST_S, "away from eu-west")
        cluster.start("eu-west")
        until(lambda: waiting(small) == ["eu-west"], BACK_S, "the alert")
        assert small.status()["regions"]["eu-west"]["state"] == "draining"
        assert away(small)

        assert small.gslb("undrain", "eu-west", "--node", small.admin).returncode == 0
        until(lambda: back(small), 5, "eu-west has its clients again")
        until(lambda: not waiting(small), 10, "no alert")
