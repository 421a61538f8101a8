"""A real file system is reported before it is full."""

import subprocess

import pytest

from tests.support.clusters.sandbox import running, until
from tests.support.clusters.small_sandbox import SmallSandbox

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


@pytest.mark.needs("namespaces", "mount")
def test_a_disk_that_is_nearly_full_is_an_alert_until_there_is_room(tmp_path):
    """The state directory is a real, small file system."""
    box = SmallSandbox(tmp_path)
    box.constants["control.cluster.nodes.component.COMPARE_S"] = 0.3
    box.constants["control.cluster.nodes.host_resources.INTERVAL_S"] = 0.3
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
            [text] = until(texts, 30, "it fires")
            assert f"of the disk of {folder} left: " in text
            filler.unlink()
            until(lambda: texts() == [], 30, "there is room")
    finally:
        subprocess.run(["umount", "-l", str(folder)], check=True)
