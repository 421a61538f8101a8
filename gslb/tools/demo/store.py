"""The store that the demo's nodes share: Redis or Valkey if installed, otherwise fakeredis."""

import contextlib
import importlib.util
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote

from gslb.errors import NodeError
from gslb.tools.demo import child_process
from gslb.tools.demo.ports import wait_until_listening
from gslb.tools.demo.private_folder import socket_path

PROGRAMS = ("redis-server", "valkey-server")
START_MAX_S = 120.0


@dataclass(frozen=True, slots=True)
class DemoStore:
    """A running store. `name` is a human-readable name of its program."""

    name: str
    url: str


@contextlib.contextmanager
def shared_store(folder: Path, give_up: Callable[[], bool] = lambda: False) -> Iterator[DemoStore]:
    """Run a store without persistence, on a Unix socket in `folder`.

    The context is entered once the store accepts connections, or `give_up` returns true.

    Raises:
        NodeError: If no store is installed, or it doesn't start.
    """
    log = folder / "store.log"
    with socket_path(folder / "store.sock") as path:
        name, command = _command(path, folder)
        with log.open("ab") as output:
            process = child_process.start(
                command,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
        try:
            if not wait_until_listening(path, process, START_MAX_S, give_up) and not give_up():
                last_line = log.read_text(errors="replace").strip().rpartition("\n")[2]
                raise NodeError(f"the demo's store doesn't start: {last_line or 'no output'}")
            yield DemoStore(name, f"unix://{quote(path)}")
        finally:
            process.kill()
            process.wait()


def is_store_installed() -> bool:
    """Return whether `shared_store` has a program to run."""
    has_fakeredis = all(map(importlib.util.find_spec, ("fakeredis", "lupa")))
    return has_fakeredis or any(map(shutil.which, PROGRAMS))


def _command(path: str, folder: Path) -> tuple[str, list[str]]:
    """Return the name of the store and its command. Raise NodeError if none is installed."""
    for name in PROGRAMS:
        if program := shutil.which(name):
            listen = ["--port", "0", "--unixsocket", path, "--unixsocketperm", "700"]
            storage = ["--save", "", "--appendonly", "no", "--dir", str(folder)]
            return name, [program, *listen, *storage]
    if not is_store_installed():
        raise NodeError(
            "this needs a store: install redis-server, valkey-server, or gslb with its extra [demo]"
        )
    name = "fakeredis (neither redis-server nor valkey-server is installed)"
    return name, [sys.executable, "-P", "-m", "gslb.tools.demo.embedded_store", path]
