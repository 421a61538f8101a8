"""Faults that need a real kernel: a link that drops large packets, and a full file system.

tests/simulated/regions/test_network_faults.py has partitions, packet loss, delays and wrong clocks.
"""

import contextlib
import subprocess

import pytest

from gslb.tools.demo.clients import get
from tests.lab.chaos.hosts import BOTH_US
from tests.support.clusters.sandbox import until

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.needs("namespaces", "ip", "redis-server"),
]

LOST_S = 20.0  # the test machine is busy, and probes wait for 2 s


def test_a_region_whose_network_loses_large_packets_is_left_and_the_reason_named(hosts):
    """Its clients get redirects and errors, but no page."""
    for other in ("edge-1", "edge-2", "us-east"):
        hosts.lose_large_packets("eu-west", other)
    until(lambda: hosts.answers() == BOTH_US, LOST_S, "both edges answer with the other region")
    until(
        lambda: "large packets are dropped" in hosts.status("edge-2"),
        5,
        "the reason is in the status",
    )


def fill(folder):
    """Takes all room. Call it again: a file that was being replaced frees some afterwards."""
    with contextlib.suppress(OSError), (folder / "filler").open("ab", buffering=0) as file:
        while True:
            file.write(b"x" * 512)
    return True


@pytest.mark.needs("mount")
def test_a_full_disk_stops_nothing_and_leaves_the_last_good_state_whole(hosts):
    """The state directory of an edge is a full, tiny file system. The edge restarts with it while it is cut off."""
    folder = hosts.folder / "state/edge-1"
    hosts.kill("edge-1")
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2m", "none", str(folder)], check=True)
    try:
        hosts.node("edge-1")
        until(
            lambda: '"eu-west":"up"' in (folder / "last-good").read_text(),
            40,
            "it has saved what is good",
        )
        fill(folder)
        for other in ("edge-1", "edge-2", "us-east"):
            hosts.cut("eu-west", other)
        until(lambda: fill(folder) and hosts.answers() == BOTH_US, LOST_S, "health goes on")
        with hosts.on("edge-1"):
            url = f"{hosts.admin('edge-1')}/v1/cluster"
            until(
                lambda: any("last-good" in one["text"] for one in get(url).json()["problems"]),
                40,
                "the status names the file",
            )
        hosts.kill("edge-1")
        for other in ("edge-2", "us-east"):
            hosts.cut("edge-1", other)
        hosts.node("edge-1")
        until(lambda: '"stale": true' in hosts.status("edge-1"), 10, "what was last kept is there")
        assert until(lambda: hosts.answer("edge-1"), 10, "its workers run") == "eu-west"
    finally:
        hosts.kill("edge-1")
        subprocess.run(["umount", "-l", str(folder)], check=True)
