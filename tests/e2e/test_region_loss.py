"""Clients leave a region that dies, freezes or loses its servers, with real nodes and a real Redis.

This confirms what tests/simulated/regions/test_region_loss.py finds on a virtual clock.
"""

import signal

import pytest

from gslb.health.regions.probe_options import ACCEPTED_TIMEOUT_S
from tests.support.clusters.sample_edits import one_worker
from tests.support.clusters.sandbox import Sandbox, running, seconds_until, until
from tests.support.services.redis_server import RedisServer

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.needs("redis-server")]

LOST_S = 8.0
BACK_S = 30.0


def destinations(box):
    """Return the regions that DNS and the front door send clients to."""
    return {box.region_of(), box.front_region()}


@pytest.fixture(scope="module")
def started(tmp_path_factory):
    box = Sandbox(tmp_path_factory.mktemp("failover"))
    one_worker(box)
    # The largest region is left as soon as any other.
    box.file("eu-west.yaml").set("capacity", 160_000)
    with RedisServer() as redis, running(box.cluster(redis.url)) as cluster:
        box.wait_ready()
        yield box, cluster


@pytest.mark.parametrize("loss", ["killed", "frozen", "parent frozen", "servers gone"])
def test_a_lost_region_leaves_the_answers_in_time(started, loss):
    box, cluster = started
    until(lambda: destinations(box) == {"eu-west"}, BACK_S, "eu-west in service")
    if loss == "killed":
        cluster.kill("eu-west")
    elif loss == "frozen":
        cluster.signal("eu-west", signal.SIGSTOP)
    elif loss == "parent frozen":  # its workers still serve, but nobody watches them: it drains
        cluster.members["eu-west"].process.send_signal(signal.SIGSTOP)
    else:
        cluster.kill("eu-west-backends")
    limit_s = LOST_S + (ACCEPTED_TIMEOUT_S if loss == "frozen" else 0.0)
    try:
        took_s = seconds_until(
            lambda: "eu-west" not in destinations(box), limit_s, "clients leave eu-west"
        )
        print(f"{loss}: clients have left after {took_s:.1f} s")
        # from Berlin Virginia is nearer than Mumbai; a client nobody can place gets the next in declared order
        assert (box.region_of(), box.front_region()) == ("us-east", "us-east")
    finally:
        cluster.signal("eu-west", signal.SIGCONT)
        cluster.start("eu-west", "eu-west-backends")
    until(lambda: destinations(box) == {"eu-west"}, BACK_S, "eu-west back")
