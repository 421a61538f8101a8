"""The demo's private folder, and the lock that prevents a second demo from starting."""

import contextlib
import fcntl
import os
import shutil
import socket
import struct
import tempfile
from collections.abc import Iterator
from pathlib import Path

from gslb.errors import NodeError

PREFIX = "gslb-demo-"
PID_FILE = "demo.pid"  # locked while its demo runs
SOCKET_PATH_MAX_BYTES = 107


@contextlib.contextmanager
def demo_lock(address: str) -> Iterator[None]:
    """Hold the lock for a demo whose dashboard is at `address`.

    The lock is an abstract Unix socket. Like a port, it is shared by all users and is released when
    its process exits.

    Raises:
        NodeError: If another demo holds the lock, even one that hasn't opened its ports yet.
    """
    name = f"\0{PREFIX}{address}"
    with socket.socket(socket.AF_UNIX) as lock:
        try:
            lock.bind(name)
        except OSError:
            pid = _listener_pid(name)
            remedy = f"stop it with Ctrl-C or `kill {pid}`" if pid else "stop it first"
            raise NodeError(f"a demo is already running at http://{address}: {remedy}") from None
        lock.listen()
        yield


def _listener_pid(name: str) -> int:
    """Return the ID of the process that listens on a Unix socket; 0 if it is unknown."""
    with socket.socket(socket.AF_UNIX) as probe:
        probe.setblocking(False)
        probe.connect_ex(name)
        pid, _, _ = struct.unpack("3i", probe.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
    return int(pid)


@contextlib.contextmanager
def private_folder() -> Iterator[Path]:
    """Create a temporary folder that is closed to other users, and remove it on exit.

    Folders that killed demos have left behind are removed first.
    """
    for old in Path(tempfile.gettempdir()).glob(f"{PREFIX}*"):
        _remove_if_abandoned(old)
    with (
        tempfile.TemporaryDirectory(prefix=PREFIX, ignore_cleanup_errors=True) as name,
        Path(name, PID_FILE).open("w") as pid_file,
    ):
        fcntl.flock(pid_file, fcntl.LOCK_EX)
        print(os.getpid(), file=pid_file, flush=True)
        yield Path(name)


def _remove_if_abandoned(folder: Path) -> None:
    with contextlib.suppress(OSError):  # it is locked, or not a demo's folder
        if folder.lstat().st_uid != os.geteuid():
            return
        with (folder / PID_FILE).open("rb") as pid_file:
            fcntl.flock(pid_file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if pid_file.read(1):  # if it is empty, its demo is about to lock it
                shutil.rmtree(folder)


@contextlib.contextmanager
def socket_path(file: Path) -> Iterator[str]:
    """Provide a path to `file` that is short enough for the address of a Unix socket.

    The path is valid in all processes of this user until the context exits.
    """
    if len(bytes(file)) <= SOCKET_PATH_MAX_BYTES:
        yield str(file)
        return
    folder = os.open(file.parent, os.O_PATH)
    try:
        yield f"/proc/{os.getpid()}/fd/{folder}/{file.name}"
    finally:
        os.close(folder)
