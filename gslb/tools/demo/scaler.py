"""The demo's scaling driver, which starts and stops servers as local processes.

Usage: `python -m gslb.tools.demo.scaler`, with an event on standard input.

It works only within `gslb demo`, which sets two environment variables: the folder for its files,
and the process whose exit stops all servers. docs/scaling.md explains how to write your own driver.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Literal, NamedTuple, TypedDict

from gslb.tools.demo.ports import accepts, free_port

FOLDER = "GSLB_DEMO_FOLDER"  # the environment variable with the folder for the driver's files
LIFE = "GSLB_DEMO_PID"  # the one with the ID of the process whose exit stops all servers
START_MAX_S = 10.0


class DemoServer(TypedDict):
    """A server in the driver's response. `id` is that of the event that started it."""

    server_id: str
    host: str
    port: int
    id: str


class DriverEvent(TypedDict):
    """The fields of an event that this driver reads."""

    action: Literal["up", "terminate", "list"]
    id: str
    region: str
    count: int
    server: DemoServer | None


class _PidFile(NamedTuple):
    """The content of a server's file: its process, its region, and the event that started it."""

    pid: str
    region: str
    event_id: str


def pid_files(folder: Path) -> Path:
    """Return the folder that has a file for each started server.

    A file is named after the server's port. It contains the process ID, the region, and the ID of
    the `up` event that started the server.
    """
    return folder / "scaled"


def _read_pid_file(file: Path) -> _PidFile:
    first_line, _, event_id = file.read_text().partition("\n")
    pid, _, region = first_line.partition(" ")
    return _PidFile(pid, region, event_id)


def servers(folder: Path, event_id: str = "") -> list[DemoServer]:
    """List the started servers: all of them, or those that one event started."""
    started = []
    for file in sorted(pid_files(folder).glob("*")):
        started_by = _read_pid_file(file).event_id
        if event_id in ("", started_by):
            started.append(_server(int(file.name), started_by))
    return started


def _server(port: int, event_id: str) -> DemoServer:
    return {"server_id": f"extra-{port}", "host": "127.0.0.1", "port": port, "id": event_id}


def start_servers(region: str, count: int, event_id: str, folder: Path) -> list[DemoServer]:
    """Start `count` servers, and return them once they accept connections.

    This is idempotent: repeating an event returns the same servers.
    """
    pid_files(folder).mkdir(exist_ok=True)
    existing = servers(folder, event_id)
    return existing + [
        _start_server(region, event_id, folder) for _ in range(count - len(existing))
    ]


def _start_server(region: str, event_id: str, folder: Path) -> DemoServer:
    port = free_port()
    command = [sys.executable, "-m", "gslb.tools.demo.backends", region, f"127.0.0.1:{port}"]
    with (folder / "scaled.log").open("ab") as log:
        process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
        )
    (pid_files(folder) / str(port)).write_text(f"{process.pid} {region}\n{event_id}")
    if accepts(port, process, START_MAX_S):
        return _server(port, event_id)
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
    """Handle the event on standard input."""
    folder_name = os.environ.get(FOLDER)
    if not folder_name:
        raise SystemExit(
            "this driver starts servers for `gslb demo` only; see docs/scaling.md for your own"
        )
    event: DriverEvent = json.load(sys.stdin)
    folder = Path(folder_name)
    if event["action"] == "up":
        started = start_servers(event["region"], event["count"], event["id"], folder)
        print(json.dumps({"servers": started}))
    elif event["action"] == "terminate" and event["server"] is not None:
        terminate(event["server"]["port"], folder)
    elif event["action"] == "list":
        print(json.dumps({"servers": servers(folder)}))


if __name__ == "__main__":
    main()
