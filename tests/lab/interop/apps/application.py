"""What `make -C tests/lab apps` needs to know about an application."""

import hashlib
import os
import subprocess
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tests.support.clusters.default_cluster import Site

COMMAND_MAX_S = 120.0
DEBIAN_PYTHON = "/usr/bin/python3"  # it has Debian's Django and boto3


@dataclass(frozen=True)
class Entry:
    """Where a client connects to: a region or the front door."""

    url: str
    authority: Path
    folder: Path  # an empty one for the client

    def run(self, *command: str | Path, **environment: str) -> str:
        """Runs a client in `folder`, and returns its output."""
        done = subprocess.run(
            command,
            cwd=self.folder,
            env=os.environ | environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=COMMAND_MAX_S,
            check=False,
        )
        assert done.returncode == 0, (
            f"{command[0]} ended with {done.returncode}: {done.stderr[-1000:]}"
        )
        return done.stdout

    def random_file(self, name: str, size_bytes: int) -> str:
        """Writes a file into `folder`, and returns its digest."""
        data = os.urandom(size_bytes)
        (self.folder / name).write_bytes(data)
        return hashlib.sha256(data).hexdigest()


@dataclass(frozen=True)
class Application:
    # runs it in a folder, and yields its port
    server: Callable[[Site, Path], AbstractContextManager[int]]
    checks: Mapping[str, Callable[[Entry], None]]
    pool: Mapping[str, Any] = field(default_factory=dict)
