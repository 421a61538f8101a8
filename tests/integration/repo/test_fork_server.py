"""The fork server starts the nodes of all tests in its process, so no test may be able to end it."""

import os
import subprocess
import sys

import pytest

from tests.support.clusters.sandbox import FORK_SERVER

pytestmark = pytest.mark.slow
VERSION = [sys.executable, "-m", "gslb", "--version"]


def test_the_exit_code_of_a_process_can_be_asked_for_twice(tmp_path):
    """Two threads may poll at once, and a timeout may interrupt a poll before its response."""
    with (tmp_path / "output").open("wb") as output:
        process = FORK_SERVER.popen(
            VERSION,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            env=os.environ,
            start_new_session=False,
        )
    assert process.wait(60) == 0
    assert FORK_SERVER.call({"exit_code_of": process.pid}) == 0
    assert FORK_SERVER.run(VERSION, 60).returncode == 0
