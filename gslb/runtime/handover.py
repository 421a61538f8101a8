"""Hands sockets, the lock and the old workers over to the next program in the same process.

An environment variable names the descriptors, which stay open across `exec`. The successor gets the
same sockets, not new ones on the same addresses, so no connection in their queues is lost.
node/supervisor/restart.py packs the variable, and node/start.py unpacks it.
"""

import json
import os
import socket
from collections import defaultdict, deque
from collections.abc import MutableMapping
from dataclasses import dataclass, field
from pathlib import Path

from gslb.errors import NodeError
from gslb.model import UNIX
from gslb.model.units import host_port
from gslb.runtime.context import NodeContext
from gslb.runtime.old_worker_table import OldWorkerTable
from gslb.runtime.sealed_memory import SealedMemory
from gslb.runtime.shared_memory import RateLimitMemory

VARIABLE = "GSLB_HANDOVER"
TLS_FILES = "tls_files"  # in `NodeContext.published`: the certificates and CAs that are in use

Key = tuple[int, str]  # the type of a socket, and the address to which it is bound


def _socket_key(sock: socket.socket) -> Key:
    name = sock.getsockname()
    return sock.type, UNIX + name if sock.family == socket.AF_UNIX else host_port(name[0], name[1])


@dataclass(slots=True)
class Inherited:
    """The resources that a program has inherited from its predecessor in a restart in place.

    After a normal start, it is empty. While the node opens its listeners, it takes the sockets that
    it needs from here instead of creating them. `drop` then closes the remaining ones.

    Attributes:
        sockets: The listening sockets by type and address, in the order of the workers.
        lock: The path of the state directory, and the descriptor that locks it.
        old_workers: The process ids of the predecessor's workers, which are still serving.
        old_worker_table: The shared memory in which these workers report their connections.
        rate_limits: The counters of the rate limits, which old and new workers share.
        dry_run: Whether this program should only check that it can start.
        admin_listen: The predecessor's admin address, even if it couldn't listen there.
        published: What the predecessor's control process has left for the next one.
    """

    sockets: dict[Key, deque[socket.socket]] = field(default_factory=lambda: defaultdict(deque))
    lock: tuple[str, int] | None = None
    old_workers: tuple[int, ...] = ()
    old_worker_table: OldWorkerTable | None = None
    rate_limits: RateLimitMemory | None = None
    dry_run: bool = False
    admin_listen: str = ""
    published: dict[str, SealedMemory] = field(default_factory=dict)

    def has(self, kind: int, host: str, port: int) -> bool:
        """Whether there is a socket of this address that is not taken yet."""
        return bool(self.sockets.get((kind, host_port(host, port))))

    def has_port(self, kind: int, port: int) -> bool:
        """Whether there is a socket of any address with this port that is not taken yet."""
        return any(
            socket_kind == kind and address.endswith(f":{port}")
            for (socket_kind, address), remaining in self.sockets.items()
            if remaining
        )

    def take(self, kind: int, host: str, port: int) -> socket.socket | None:
        """Take the next socket of this address, in the order of the workers, if there is one."""
        if not self.has(kind, host, port):
            return None
        return self.sockets[kind, host_port(host, port)].popleft()

    def take_unix(self, path: str) -> socket.socket | None:
        """Take the Unix socket that listens at `path`; None if there is none."""
        waiting = self.sockets.get((socket.SOCK_STREAM, UNIX + path))
        return waiting.popleft() if waiting else None

    def take_named(self, name: str) -> socket.socket | None:
        """Take the Unix socket with this file name, in any directory, if there is one."""
        paths = [path.removeprefix(UNIX) for _, path in self.sockets if path.endswith(f"/{name}")]
        return self.take_unix(paths[0]) if paths else None

    def lock_of(self, directory: Path) -> int | None:
        """Take the descriptor that locks `directory`, if it was handed over."""
        if self.lock is None or self.lock[0] != str(directory):
            return None
        descriptor = self.lock[1]
        self.lock = None
        return descriptor

    def drop(self) -> None:
        """Close what was not taken: the sockets of removed addresses or workers."""
        for waiting in self.sockets.values():
            for sock in waiting:
                sock.close()
        self.sockets.clear()
        if self.lock is not None:
            os.close(self.lock[1])
            self.lock = None


def ask_for_tls_files() -> None:
    """Ask the predecessor, from a dry run, for the certificates and keys that it has in use.

    Version 0.4.0 hands them over only if it finds exactly this line. Later versions always do.
    """
    os.write(2, b"this version takes over tls_files\n")


def descriptors(context: NodeContext) -> list[int]:
    """Return the descriptors to hand over: sockets, the lock, shared tables and certificates."""
    files = context.published.get(TLS_FILES)
    return [*_own_descriptors(context), *([files.descriptor] if files else [])]


def _own_descriptors(context: NodeContext) -> list[int]:
    sockets = dict.fromkeys(sock.fileno() for sock in context.sockets.every())
    tables = (context.scoreboard.old_workers, context.scoreboard.rate_limits)
    return [*sockets, context.directory.lock, *(table.descriptor for table in tables)]


def pack(context: NodeContext, old_workers: tuple[int, ...], *, dry_run: bool) -> str:
    """Return the value of the environment variable, for the successor or for a dry run."""
    *sockets, lock, table, rate_limits = _own_descriptors(context)
    files = context.published.get(TLS_FILES)
    # Other versions of gslb read these keys, too, so they must not be renamed.
    return json.dumps(
        {
            "from": os.getpid(),
            "sockets": sockets,
            "lock": [str(context.directory.path), lock],
            "old_workers": list(old_workers),
            "old_worker_table": table,
            "rate_limits": rate_limits,
            "dry_run": dry_run,
            "admin": context.admin_listen,
            TLS_FILES: files.descriptor if files else None,
        }
    )


def unpack(environment: MutableMapping[str, str]) -> Inherited:
    """Open what the variable names, and remove it, so that no child process reads it.

    Raises:
        NodeError: The variable is invalid.
    """
    text = environment.pop(VARIABLE, "")
    if not text:
        return Inherited()
    try:
        values = json.loads(text)
        if values["from"] not in {os.getpid(), os.getppid()}:
            return Inherited()  # it was for another process
        inherited = Inherited(old_workers=tuple(values["old_workers"]), dry_run=values["dry_run"])
        inherited.admin_listen = values["admin"]
        for descriptor in values["sockets"]:
            sock = socket.socket(fileno=descriptor)
            sock.set_inheritable(False)
            # so that 0.0.0.0 can follow 127.0.0.1 on the same port
            if sock.family != socket.AF_UNIX:
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
            inherited.sockets[_socket_key(sock)].append(sock)
        path, lock = values["lock"]
        os.set_inheritable(lock, False)
        inherited.lock = path, lock
        table = values["old_worker_table"]
        os.set_inheritable(table, False)
        inherited.old_worker_table = OldWorkerTable(table)
        inherited.rate_limits = RateLimitMemory(values["rate_limits"])
        if (files := values.get(TLS_FILES)) is not None:
            os.set_inheritable(files, False)
            inherited.published[TLS_FILES] = SealedMemory(files)
    except (ValueError, KeyError, TypeError, OSError) as error:
        raise NodeError(f"{VARIABLE} can't be used: {error}: start the node without it") from error
    return inherited
