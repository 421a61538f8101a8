"""The demo's scaling driver, which starts and stops servers as local processes.

Usage: `python -m gslb.tools.demo.scaler`, with a call on standard input.

It works only within `gslb demo`, which sets two environment variables: the folder for its files,
and the process whose exit stops all servers. docs/howto/servers.md explains how to write your own driver.
"""

import contextlib
import json
import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple, TypedDict

from gslb.tools.demo.ports import free_port, wait_until_listening

FOLDER = "GSLB_DEMO_FOLDER"  # the environment variable with the folder for the driver's files
LIFE = "GSLB_DEMO_PID"  # the one with the ID of the process whose exit stops all servers
START_MAX_S = 10.0


class DemoServer(TypedDict):
    """A server in the driver's response."""

    server_id: str
    host: str
    port: int


class DemoCall(TypedDict):
    """The fields of a call that this driver reads."""

    region: str
    pool: str
    drained: list[str]
    desired: int | None


class _PidFile(NamedTuple):
    """The content of a server's file."""

    pid: str
    region: str
    pool: str


def pid_files(folder: Path) -> Path:
    """Return the folder that has a file for each started server, named after its port."""
    return folder / "scaled"


def _read_pid_file(file: Path) -> _PidFile:
    pid, _, owner = file.read_text().partition(" ")
    region, _, pool = owner.partition(" ")
    return _PidFile(pid, region, pool)


def servers(folder: Path, region: str, pool: str) -> list[DemoServer]:
    """List the started servers of a pool."""
    started: list[DemoServer] = []
    for file in sorted(pid_files(folder).glob("*")):
        owner = _read_pid_file(file)
        if (owner.region, owner.pool) == (region, pool):
            port = int(file.name)
            started.append({"server_id": f"extra-{port}", "host": "127.0.0.1", "port": port})
    return started


def scale(call: DemoCall, folder: Path) -> list[DemoServer]:
    """Stop the drained servers, start the missing ones, and return all that exist."""
    region, pool = call["region"], call["pool"]
    for server in servers(folder, region, pool):
        if server["server_id"] in call["drained"]:
            terminate(server["port"], folder)
    if call["desired"] is not None:
        for _ in range(call["desired"] - len(servers(folder, region, pool))):
            _start_server(folder, region, pool)
    return servers(folder, region, pool)


def _start_server(folder: Path, region: str, pool: str) -> None:
    """Start a server, and wait until it accepts connections."""
    pid_files(folder).mkdir(exist_ok=True)
    port = free_port()
    command = [sys.executable, "-m", "gslb.tools.demo.backends", region, f"127.0.0.1:{port}"]
    with (folder / "scaled.log").open("ab") as log:
        process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
        )
    (pid_files(folder) / str(port)).write_text(f"{process.pid} {region} {pool}")
    if wait_until_listening(("127.0.0.1", port), process, START_MAX_S):
        return
    terminate(port, folder)
    raise SystemExit(
        f"the server on port {port} did not start within {START_MAX_S:g} s: "
        f"see {folder / 'scaled.log'}"
    )


def terminate(port: int, folder: Path, number: signal.Signals = signal.SIGTERM) -> None:
    """Stop one server. It isn't an error if the server has already exited."""
    file = pid_files(folder) / str(port)
    with contextlib.suppress(FileNotFoundError, ProcessLookupError, ValueError):
        os.kill(int(_read_pid_file(file).pid), number)
    file.unlink(missing_ok=True)


def kill_all(folder: Path, region: str = "") -> None:
    """Kill all servers, or those of one region."""
    for file in pid_files(folder).glob("*"):
        with contextlib.suppress(FileNotFoundError):  # the driver has just stopped it
            if region in ("", _read_pid_file(file).region):
                terminate(int(file.name), folder, signal.SIGKILL)


def main() -> None:
    """Handle the call on standard input."""
    folder_name = os.environ.get(FOLDER)
    if not folder_name:
        raise SystemExit(
            "this driver starts servers for `gslb demo` only; see docs/howto/servers.md for your own"
        )
    print(json.dumps({"servers": scale(json.load(sys.stdin), Path(folder_name))}))


if __name__ == "__main__":
    main()
