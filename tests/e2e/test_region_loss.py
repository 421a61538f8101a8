"""A region that dies, freezes or loses its servers gets no new answer or redirect after 8 s; over a real Redis."""

import signal

import pytest

from tests.support.redis_server import RedisServer
from tests.support.region_loss import BACK_S, LOST_S, away, back
from tests.support.sample_edits import one_worker
from tests.support.sandbox import Sandbox, running, until

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.needs("redis-server")]


@pytest.fixture(scope="module")
def whole(tmp_path_factory):
    box = Sandbox(tmp_path_factory.mktemp("failover"))
    one_worker(box)
    # most of all: it is left as soon as any other
    box.file("eu-west.yaml").set("capacity", 160_000)
    with RedisServer() as redis, running(box.cluster(redis.url)) as cluster:
        box.wait_ready()
        yield box, cluster, redis


@pytest.mark.parametrize("loss", ["killed", "frozen", "parent frozen", "servers gone"])
def test_a_lost_region_gets_no_answer_after_8_s(whole, loss):
    box, cluster, _ = whole
    until(lambda: back(box), BACK_S, "eu-west in service")
    if loss == "killed":
        cluster.kill("eu-west")
    elif loss == "frozen":
        cluster.signal("eu-west", signal.SIGSTOP)
    elif loss == "parent frozen":  # its workers still serve, but nobody watches them: it drains
        cluster.members["eu-west"].process.send_signal(signal.SIGSTOP)
    else:
        cluster.kill("eu-west-backends")
    try:
        until(lambda: away(box), LOST_S, f"away from eu-west ({loss})")
        # from Berlin Mumbai is nearer than Virginia; a client nobody can place gets the next in declared order
        assert (box.region_of(), box.front_region()) == ("ap-south", "us-east")
    finally:
        cluster.signal("eu-west", signal.SIGCONT)
        cluster.start("eu-west", "eu-west-backends")
    until(lambda: back(box), BACK_S, "eu-west back")


def test_answers_go_on_without_redis_and_pick_it_up_again(whole):
    box, cluster, redis = whole
    until(lambda: back(box), BACK_S, "eu-west in service")
    redis.stop()
    until(lambda: not any(one["up"] for one in box.status()["store"]), 10, "the edge to notice")
    for _ in range(10):
        assert back(box)
    cluster.kill("eu-west")  # and it still fails over without Redis
    until(lambda: away(box), LOST_S, "away from eu-west without Redis")
    cluster.start("eu-west")
    until(lambda: back(box), BACK_S, "eu-west back")
    redis.start()
    until(
        lambda: all(one["up"] for one in box.status()["store"]), 15, "the edge to see Redis again"
    )
    until(
        lambda: any(
            "self-report (eu-west" in key for key in box.status()["regions"]["eu-west"]["evidence"]
        ),
        15,
        "heartbeats of eu-west again",
    )


def test_heartbeats_of_regions_reach_the_edge(whole):
    box, _, _ = whole
    until(
        lambda: all(
            any(key.startswith(f"self-report ({name}/") for key in one["evidence"])
            for name, one in box.status()["regions"].items()
        ),
        15,
        "every region's self-report through Redis",
    )
