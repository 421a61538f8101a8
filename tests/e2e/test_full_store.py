"""A store that is full of the largest reports: control reads them, and stays small."""

import json
import re
from pathlib import Path

import pytest
from redis import Redis

from gslb.store.store import NODES_MAX, REPORT_MAX_BYTES
from tests.support.redis_server import RedisServer
from tests.support.sandbox import running, until

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.needs("redis-server")]
CONTROL_MAX_BYTES = 200 << 20
# the test writes a quarter of the reports that control would read, and counts its growth four times
SHARE = 4
START_S, READ_S = 40.0, 120.0  # on a busy machine


def largest(node):
    """A valid report of the greatest size; what control may keep of it is different from all others'."""
    override = {
        "target": "no-region",
        "action": "drain",
        "reason": "x" * 250,
        "author": "",
        "expires_ms": 0,
        "broke_glass": False,
        "sessions_until_ms": 0,
        "since_ms": 1,
    }
    payload = {
        "regions": {f"{node}-{number}": "down" for number in range(300)},
        "notifications": [f"{node} {number} {'x' * 100}" for number in range(100)],
        "overrides": [override | {"stamp": [number, 0, "n1"]} for number in range(60)],
        "rest": "",
    }
    whole = {
        "schema": 1,
        "kind": "view",
        "node": node,
        "incarnation": 1,
        "sequence": 1,
        "payload": payload,
    }
    payload["rest"] = "x" * (REPORT_MAX_BYTES - len(json.dumps(whole)))
    return json.dumps(whole)


def peak_bytes(pid):
    return int(re.search(r"VmHWM:\s+(\d+) kB", Path(f"/proc/{pid}/status").read_text())[1]) << 10


def test_control_stays_small_whatever_is_in_the_store(small):
    def control():
        return next(one["pid"] for one in small.status()["processes"] if one["role"] == "control")

    nodes, report = [f"n{number:04}" for number in range(NODES_MAX // SHARE)], largest("NODE_")
    # on a busy machine, it takes minutes to read them all
    small.constants["control.cluster.sync.store_sync.UNSIGNED_S"] = 3600
    cluster = small.cluster()
    cluster.key = ""  # without signatures, the reports of everybody count
    with RedisServer() as redis, Redis.from_url(redis.url) as client:
        small.file("gslb.yaml").set("state/redis", [redis.url])
        small.file("gslb.yaml").remove("edges")  # nor is any name unknown
        with running(cluster, "edge-1"):
            until(lambda: small.status()["store"][0]["up"], START_S, "the edge")
            first = control()
            before = peak_bytes(first)
            client.mset(
                {f"gslb:example:view:{node}": report.replace("NODE_", node) for node in nodes}
            )
            client.zadd("gslb:example:view", dict.fromkeys(nodes, 9e15))
            until(
                lambda: {*small.status()["store"][0]["unsigned"]} >= {*nodes},
                READ_S,
                "all reports are read",
            )
            assert control() == first
            assert before + SHARE * (peak_bytes(first) - before) < CONTROL_MAX_BYTES
