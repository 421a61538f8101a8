"""With `--simulated-results`, one run of pytest reports the simulated tests that another has run."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]


def test_a_new_cluster_is_not_started(new_cluster):
    """The simulated test for the one below."""
    assert not new_cluster().is_running("edge-1")


@pytest.mark.slow
def test_a_result_is_kept_and_a_kept_failure_is_reported(tmp_path):
    def run():
        options = ["-m", "simulated", f"--simulated-results={tmp_path}", __file__]
        command = [sys.executable, "-m", "pytest", *options]
        return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False).stdout

    assert "1 passed, 1 deselected" in run()
    [result] = tmp_path.iterdir()
    result.write_text(json.dumps({"passed": False, "output": "the edge was running"}))
    output = run()
    assert "1 failed, 1 deselected" in output
    assert "the edge was running" in output
