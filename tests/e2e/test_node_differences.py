"""A node with another cookie key is named by the others until it has the right one; a full disk before it is full."""

import subprocess

import pytest

from tests.support.redis_server import RedisServer
from tests.support.sandbox import running, until
from tests.support.small_sandbox import SmallSandbox, wait_for_nodes
from tests.support.webhook import Hook

pytestmark = [pytest.mark.e2e, pytest.mark.slow]
NODES = {"edge-1": "9470", "eu-west": "9471", "us-east": "9472"}


@pytest.mark.needs("redis-server")
def test_a_node_with_another_cookie_key_is_named_and_a_rolling_reload_is_not(tmp_path):
    hook, box = Hook(), SmallSandbox(tmp_path)
    box.constants["control.nodes.component.COMPARE_S"] = 0.3
    # no node sends because the one before it is slow
    box.constants["control.alerts.deduplication.STEP_S"] = 60
    key = box.config / "cookie.key"
    key.write_text("a" * 32)
    file = box.file("gslb.yaml")
    receivers = {"ops": {"webhook": f"http://127.0.0.1:{hook.server_port}/"}}
    rules = {"node_differs": {"for": "0s", "keep": "1s"}}
    file.add("alerts", {"receivers": receivers, "rules": rules})
    file.add("reload", {"canary": "1h"})
    file.add("secrets", {"cookie": {"file": "cookie.key"}})

    def reload(node):
        done = box.gslb("reload", "--node", f"http://127.0.0.1:{box.ports[NODES[node]]}")
        assert done.returncode == 0, done.stdout + done.stderr

    def told():
        return [one for said in hook.told for one in said["alerts"] if one["subject"] == "cookie"]

    def problems():
        return [box.status(port)["node_problems"] for port in NODES.values()]

    with RedisServer() as redis, running(box.cluster(redis.url), *NODES):
        wait_for_nodes(
            len(NODES), *(f"http://127.0.0.1:{box.ports[port]}" for port in NODES.values())
        )
        file.set("zones/example.com/ttl", "2h")
        reload("edge-1")
        since_s = box.status()["uptime_s"]
        until(
            lambda: box.status()["uptime_s"] > since_s + 2,
            10,
            "comparisons while the others have the old files",
        )
        assert problems() == [[], [], []]
        file.set("reload/canary", "0s")
        for node in NODES:
            reload(node)
        until(lambda: problems() == [[], [], []], 20, "all use the new files")

        key.write_text("b" * 32)
        reload("eu-west")
        until(told, 30, "one node sends it")
        [text] = [one["text"] for one in told()]
        assert text.startswith("the cookie key of eu-west/demo differs from that of 2 other nodes")
        assert text in " ".join(box.gslb("status", "--node", box.admin).stdout.split())

        key.write_text("a" * 32)
        reload("eu-west")
        until(lambda: [one["status"] for one in told()] == ["firing", "resolved"], 30, "it is over")
        until(lambda: problems() == [[], [], []], 30, "all nodes see that")
    hook.shutdown()
    hook.server_close()


@pytest.mark.needs("namespaces", "mount")
def test_a_disk_that_is_nearly_full_is_an_alert_until_there_is_room(tmp_path):
    """The state directory is a real, small file system."""
    box = SmallSandbox(tmp_path)
    box.constants["control.nodes.component.COMPARE_S"] = 0.3
    box.constants["control.nodes.host_resources.INTERVAL_S"] = 0.3
    box.file("gslb.yaml").add(
        "alerts", {"rules": {"resource_shortage": {"for": "1s", "keep": "1s"}}}
    )
    folder = box.folder / "run/state/edge-1"
    folder.mkdir(parents=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=32m", "none", str(folder)], check=True)

    def texts():
        return [
            one["text"]
            for one in box.status()["alerts"]
            if one["rule"] == "resource_shortage" and "disk" in one["text"]
        ]

    try:
        with running(box.cluster(), "edge-1"):
            until(lambda: box.status()["node"] == "edge-1", 20, "it runs")
            assert texts() == []
            filler = folder / "filler"
            filler.write_bytes(bytes(29 << 20))
            until(lambda: len(texts()) == 1, 30, "it fires")
            assert f"of the disk of {folder} is left; " in texts()[0]
            filler.unlink()
            until(lambda: texts() == [], 30, "there is room")
    finally:
        subprocess.run(["umount", "-l", str(folder)], check=True)
