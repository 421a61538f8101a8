"""A node without a usable state directory starts, restarts in place, and reports the problem."""

import os
import subprocess
import sys

import pytest

from tests.support.clusters.sandbox import FORK_SERVER, until

pytestmark = [pytest.mark.e2e]


@pytest.mark.slow
def test_a_node_without_a_usable_disk_starts_and_says_so(small):
    """Nobody can make a folder in /proc, not even root."""
    small.file("gslb.yaml").set("state/directory", "/proc/gslb")
    small.file("gslb.yaml").add("alerts", {"rules": {"resource_shortage": {"for": "0s"}}})
    words = [
        sys.executable,
        "-m",
        "gslb",
        "edge",
        "--name",
        "edge-1",
        "--config",
        str(small.config),
    ]
    with (small.folder / "log").open("w+") as log:
        edge = FORK_SERVER.popen(
            words,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            env=os.environ,
            start_new_session=False,
        )
        try:
            until(lambda: small.region_of() == "eu-west", 20, "answers")
            # A busy machine may cause another alert of this rule first.
            until(
                lambda: any(
                    one["rule"] == "resource_shortage" and "the state is in memory" in one["text"]
                    for one in small.status()["alerts"]
                ),
                10,
                "an alert",
            )
            assert (
                small.gslb(
                    "alerts", "silence", "flapping", "--for", "1h", "--node", small.admin
                ).returncode
                == 0
            )
            done = small.gslb_here("restart", "--node", small.admin)
            assert done.exit_code == 0, done.stderr
            until(lambda: small.region_of() != "", 10, "answers after a restart in place")
        finally:
            edge.terminate()
            edge.wait(30)
            print((small.folder / "log").read_text())
    # once for each program
    assert (small.folder / "log").read_text().count("ERROR state can't save /proc/gslb") <= 3
