"""`gslb demo` on a small sandbox, on a machine without Redis, and what a test needs to look at it."""

import contextlib
import http.client
import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.support.clusters.constants import constants_environment
from tests.support.clusters.sandbox import FORK_SERVER, until
from tests.support.clusters.small_sandbox import SmallSandbox
from tests.support.repo.features import example

START_S = 120


class LiveDemo:
    """One start of the demo. Its temporary folder is below `box.folder / "tmp"`.

    In addition to the changes of SmallSandbox, its visitors come every 30 s to save CPU time, and wait for 10 s because
    the machine may be busy. Its PATH has no programs, so that it finds no Redis.
    """

    def __init__(self, box: SmallSandbox, name: str = "demo", *, forked: bool = True) -> None:
        """`forked`: by the fork server, which is cheaper; but then the nodes are not the demo's own children."""
        self.box = box
        self._output = box.folder / f"{name}.out"
        self.temporary = box.folder / "tmp"
        self.temporary.mkdir(exist_ok=True)
        env = os.environ | {"TMPDIR": str(self.temporary), "PATH": str(box.folder / "no-programs")}
        env |= constants_environment(
            box.constants
            | {"tools.demo.visitors.INTERVAL_S": 30.0, "tools.demo.clients.TIMEOUT_S": 10.0}
        )
        command = [
            sys.executable,
            "-m",
            *example("Interactive demo").split(),
            "--config",
            str(box.config),
        ]
        launch = FORK_SERVER.popen if forked else subprocess.Popen
        with self._output.open("w") as out:
            self.process = launch(
                command,
                env=env,
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
                start_new_session=True,
            )

    @property
    def output(self) -> str:
        return self._output.read_text()

    @property
    def address(self) -> str:
        """Of the dashboard, with the token."""
        return re.search(r"http://\S+", self.output)[0]

    @property
    def token(self) -> str:
        return self.address.partition("#token=")[2]

    @property
    def folder(self) -> Path:
        return Path(re.search(r"Logs are in (.*)", self.output)[1])

    def wait_until_printed(self) -> None:
        until(
            lambda: "Ctrl-C" in self.output or self.process.poll() is not None,
            START_S,
            "the demo's address",
        )
        assert self.process.poll() is None, self.output

    def processes(self, log: str = "") -> list[int]:
        """Those that write to a log in a demo's folder, as all of its processes do; or only to this log."""
        pids = []
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):  # it has ended meanwhile
                file = str((process / "fd/2").readlink())
                if file.startswith(f"{self.temporary}/") and file.endswith(log):
                    pids.append(int(process.name))
        return pids

    def region(self, name: str) -> dict[str, Any]:
        """What the dashboard shows beside the region's button."""
        _, state = self.request("GET", "/v1/demo")
        return next(region for region in state["regions"] if region["name"] == name)

    def click(self, region: str, action: str) -> tuple[int, dict[str, Any]]:
        return self.request("POST", f"/v1/demo/{region}/{action}")

    def request(self, method: str, path: str) -> tuple[int, Any]:
        """Sends a request to the first edge, with the token."""
        headers = {"Authorization": f"Bearer {self.token}"}
        return request(self.box.admin_port("edge-1"), method, path, headers)


@contextlib.contextmanager
def live_demo(box: SmallSandbox, name: str = "demo", *, forked: bool = True) -> Iterator[LiveDemo]:
    """Starts the demo, and ends whatever is left of it after the block."""
    demo = LiveDemo(box, name, forked=forked)
    try:
        yield demo
    finally:
        demo.process.terminate()
        try:
            demo.process.wait(START_S)
        except subprocess.TimeoutExpired:
            demo.process.kill()
            for pid in demo.processes():
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            raise


def request(
    port: int, method: str, path: str, headers: dict[str, str] | None = None
) -> tuple[int, Any]:
    """The status and the body of a node's response; JSON is decoded."""
    with contextlib.closing(
        http.client.HTTPConnection("127.0.0.1", port, timeout=60)
    ) as connection:
        connection.request(method, path, headers=headers or {})
        response = connection.getresponse()
        is_json = "json" in response.getheader("Content-Type", "")
        return response.status, json.load(response) if is_json else response.read().decode()
