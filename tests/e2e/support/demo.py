"""`gslb demo`, for the tests of the dashboard."""

import contextlib
import os
import re
import signal
import subprocess
import sys

from tests.support.clusters.constants import constants_environment
from tests.support.clusters.sample_edits import one_worker
from tests.support.clusters.sandbox import FORK_SERVER, until


@contextlib.contextmanager
def running_demo(sandbox, visitor_interval_s):
    """Runs the demo, and yields the address that it prints."""
    one_worker(sandbox)
    for region in ("eu-west", "us-east", "ap-south"):
        # fewer health checks
        sandbox.file(f"{region}.yaml").set("balancer/pools/web/health/interval", "3s")
    env = os.environ | constants_environment(
        sandbox.constants | {"tools.demo.visitors.INTERVAL_S": visitor_interval_s}
    )
    out = sandbox.folder / "out"
    with out.open("w") as log:
        process = FORK_SERVER.popen(
            [sys.executable, "-m", "gslb", "demo", "--config", str(sandbox.config)],
            env=env,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
    try:
        until(lambda: "Logs are in" in out.read_text(), 60, "the demo runs")
        sandbox.wait_ready(60)
        yield re.search(r"http://\S+#token=\S+", out.read_text())[0]
    finally:
        os.killpg(process.pid, signal.SIGINT)
        process.wait(30)
