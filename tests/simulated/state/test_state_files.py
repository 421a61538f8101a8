"""Corrupt files in the state directory never stop a node, and a failure to save one is reported."""

import hashlib
import json
from collections import Counter

import pytest

from tests.simulation.config_edits import remove_redis

# As from another version, or written by hand: the checksum is right, but the content isn't.
INVALID_CONTENTS = {
    "last-good": {"regions": ["dublin"]},
    "server-states": {"checks": 7},
    "overrides": {"overrides": 7},
    "alerts": {"alerts": {"rule": 1}, "silences": 7},
    "scaling": {"pools": {"web": 7}},
    "discovered": {"web": {"id": 1}},
    "incarnation": {"incarnation": "x"},
    "session-secret": {"secret": None},
    "known-resolvers": {"7f": [1]},
}
REPORTED_AS_CORRUPT = {
    "last-good",
    "server-states",
    "overrides",
    "alerts",
    "scaling",
    "discovered",
    "known-resolvers",
}


def state_folder(cluster, node):
    [folder] = [path.parent for path in cluster.nodes[node].state_directory.glob("*/lock")]
    return folder


def corrupt_all_files(folder):
    for file in folder.iterdir():
        if file.is_file() and file.name != "lock":
            file.write_bytes(b"\x80\x05garbage" * 100)
    for name, content in INVALID_CONTENTS.items():
        body = json.dumps(content)
        checksum = hashlib.sha256(body.encode()).hexdigest()
        (folder / name).write_text(f"gslb-state 1 {checksum}\n{body}")


def test_nodes_start_and_serve_although_all_their_state_files_are_corrupt(new_cluster):
    cluster = new_cluster(servers_per_region=1)
    remove_redis(cluster)
    nodes = "edge-1", "dublin-a"
    cluster.start("dublin-web-1", *nodes)
    cluster.wait(2)
    cluster.stop(*nodes)
    for node in nodes:
        corrupt_all_files(state_folder(cluster, node))

    cluster.start(*nodes)
    cluster.wait(2)
    assert cluster.resolve() == ["dublin"]
    assert cluster.get("dublin").status == 200
    log = "\n".join(cluster.trace.log)
    assert {
        name for name in INVALID_CONTENTS if f"/{name} is corrupt" in log
    } == REPORTED_AS_CORRUPT


def test_a_state_file_that_cannot_be_written_is_an_alert_and_is_saved_later(new_cluster):
    cluster = new_cluster()
    cluster.start("edge-1")
    cluster.wait(1)
    folder = state_folder(cluster, "edge-1")
    obstacle = folder / ".alerts.new"  # the file is written under this name, and then renamed
    obstacle.mkdir()
    cluster.output("alerts", "silence", "flapping", "--for", "1h")
    cluster.until(lambda: "resource_shortage" in [rule for rule, _ in cluster.alerts()], within_s=3)
    assert any("can't save alerts in" in one["text"] for one in cluster.api("/alerts")["alerts"])

    obstacle.rmdir()
    cluster.until(
        lambda: "resource_shortage" not in dict(cluster.problems()), within_s=11, poll_s=1
    )
    assert b"flapping" in (folder / "alerts").read_bytes()


def test_request_totals_begin_at_zero_after_a_stop_and_a_start(new_cluster):
    """They also do after a restart in place: see tests/e2e/test_restart.py."""
    cluster = new_cluster()

    def totals():
        servers = cluster.api("/servers", on="dublin")["servers"]
        summary = cluster.api("/summary", on="dublin")
        return sum(server["total_requests"] for server in servers), summary["total_requests"]

    cluster.start("dublin-web-1", "dublin-web-2")
    for _ in range(2):
        cluster.start("dublin")
        cluster.wait(1)
        assert totals() == (0, 0)
        for _ in range(5):
            assert cluster.get("dublin").status == 200
        assert totals() == (5, 5)
        cluster.stop("dublin")


@pytest.mark.long
def test_idle_nodes_write_only_their_uptimes_and_traffic_and_those_once_a_minute(new_cluster):
    cluster = new_cluster(servers_per_region=1)
    cluster.start()
    cluster.wait(65)  # the first regular saves create files
    folders = [state_folder(cluster, node) for node in ("edge-1", "dublin-a")]

    def stamps():
        files = (file for folder in folders for file in folder.rglob("*"))
        return {(file, file.stat().st_mtime_ns) for file in files}

    writes = Counter()
    for _ in range(13):
        before = stamps()
        cluster.wait(5)
        writes.update(file for file, _ in stamps() - before)
    names = {file.name for file in writes if not file.name.endswith("-shm")}
    assert names == {"last-good", "timeline.db-wal", "availability.db-wal"}
    assert max(writes.values()) <= 2


def test_the_last_good_state_is_saved_at_once_for_a_new_state_but_not_for_a_share(new_cluster):
    cluster = new_cluster(servers_per_region=1)
    cluster.start()
    cluster.wait_ready()
    file = state_folder(cluster, "edge-1") / "last-good"
    saved = file.read_text()
    cluster.output("override", "weight", "dublin", "50%")
    cluster.wait(1)
    assert file.read_text() == saved

    cluster.kill("dublin")
    cluster.until(lambda: '"dublin":"down"' in file.read_text(), within_s=3)
