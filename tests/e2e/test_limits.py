"""Rate limits over real nodes: two workers that share one, Redis that shares it further, and Redis gone."""

import time
from collections import Counter

import pytest

from gslb.tools.demo.clients import get
from tests.support.redis_server import RedisServer
from tests.support.sandbox import patience, running, until

pytestmark = [pytest.mark.e2e, pytest.mark.slow]
HOST = "www.example.com"
RATE, BURST, QUOTA, WORKERS = 10, 4, 2, 2  # far below what the slowest machine sends
ADMITTED = 25  # more than all buckets hold


def region(sandbox, scope: str) -> None:
    limit = {"rate": f"{RATE}/s", "burst": BURST, "quota": QUOTA, "scope": scope, "apply": "all"}
    sandbox.file("eu-west.yaml").update("balancer", workers=WORKERS, limits={"all": limit})


def ready(sandbox) -> int:
    port = sandbox.ports["8101"]
    until(lambda: get(f"http://127.0.0.1:{port}/", host=HOST).status == 200, 20, "eu-west")
    until(
        lambda: all(process["ready"] for process in sandbox.status("9471")["processes"]),
        20,
        "two workers",
    )
    return port


def hammer(port: int) -> tuple[Counter[int], float]:
    """Sends ten times the limit until ADMITTED are. Each request has its own connection, so both workers get some."""
    statuses, began = Counter[int](), time.monotonic()
    while statuses[200] < ADMITTED or not statuses[429]:
        assert time.monotonic() < began + 2 * patience() * ADMITTED / RATE, (
            f"too few are admitted: {statuses}"
        )
        statuses[get(f"http://127.0.0.1:{port}/", host=HOST).status] += 1
        time.sleep(max(0.0, began + statuses.total() / (10 * RATE) - time.monotonic()))
    assert set(statuses) == {200, 429}
    return statuses, time.monotonic() - began


def metric(sandbox, line: str) -> float:
    text = str(get(f"http://127.0.0.1:{sandbox.ports['9471']}/metrics").body, "utf-8")
    return next(
        (float(row.rpartition(" ")[2]) for row in text.splitlines() if row.startswith(line + " ")),
        0.0,
    )


def check_limit(sandbox, scope: str, source: str) -> int:
    """Two workers admit no more than one would. Returns their port."""
    port = ready(sandbox)
    until(
        lambda: (
            sandbox.status("9471")["limits"]["all"] == {"scope": scope, "shared": source == "redis"}
        ),
        20,
        scope,
    )
    statuses, seconds = hammer(port)
    assert statuses[200] <= BURST + RATE * seconds + WORKERS * QUOTA
    assert metric(sandbox, f'gslb_limit_quotas_total{{limit="all",source="{source}"}}') > 0
    assert (
        metric(sandbox, 'gslb_http_limited_total{limit="all",reason="rate_limited"}')
        >= statuses[429]
    )
    return port


def test_two_workers_share_a_limit(sandbox):
    region(sandbox, "local")
    with running(sandbox.cluster(), "eu-west-backends", "eu-west"):
        check_limit(sandbox, "local", "node")


@pytest.mark.needs("redis-server")
def test_a_shared_limit_holds_by_redis_and_without_it_for_the_node(sandbox):
    region(sandbox, "shared")
    by_redis = 'gslb_limit_quotas_total{limit="all",source="redis"}'
    with RedisServer() as redis:
        sandbox.constants["control.quotas.redis.TIMEOUT_S"] = 10.0
        sandbox.constants["control.quotas.component.GRANT_MAX_S"] = 10.0
        with running(sandbox.cluster(redis.url), "eu-west-backends", "eu-west"):
            port = check_limit(sandbox, "shared", "redis")
            assert metric(sandbox, 'gslb_limit_shared_ok{limit="all"}') == 1
            redis.stop()
            statuses, seconds = hammer(port)
            # its own bucket begins full, and each worker may open a quota anew
            assert statuses[200] <= 2 * BURST + RATE * seconds + 2 * WORKERS * QUOTA
            until(
                lambda: metric(sandbox, 'gslb_limit_shared_ok{limit="all"}') == 0,
                20,
                "the limit is the node's",
            )
            assert metric(sandbox, 'gslb_limit_quotas_total{limit="all",source="node"}') > 0
            redis.start()
            before, url = metric(sandbox, by_redis), f"http://127.0.0.1:{port}/"
            until(
                lambda: get(url, host=HOST) and metric(sandbox, by_redis) > before,
                15,
                "Redis shares it again",
            )
