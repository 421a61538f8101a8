"""The Unix sockets of the admin API.

As with HAProxy's stats socket, anyone who can connect to it may change the node.

Clients learn its path from `/version`. While a node is down, another account could respond at the
node's address. A client therefore sends commands only to a process of root or of its own user, or
to a socket in a directory that only root can create.

Other accounts use the reader socket, on which they may do what a local client may do over TCP in a
cluster without operators. Its name is abstract (unix(7)), so it has the reach of the loopback
interface, and needs no directory that everybody can enter. A node names it when it refuses a read
over TCP. It is trusted no more than the response that has named it, and is never sent a token.
"""

import grp
import os
import pwd
import re
import socket
import stat
import struct
from pathlib import Path
from typing import Any

from gslb.admin.responses import AdminSocket
from gslb.common.json_documents import from_json
from gslb.errors import GslbError
from gslb.model.listeners import ADMIN_SOCKET_PREFIX, UNIX

MODE = 0o660
RUN_DIRECTORY = Path("/run")  # has the RuntimeDirectory of each systemd unit
READER_FIELD = "Gslb-Reader-Socket"  # in a 401, the name of the reader socket
_READER_PREFIX = "gslb-reader-"
_is_reader_name = re.compile(rf"{_READER_PREFIX}[0-9]{{1,20}}").fullmatch


class NotTheNode(GslbError):
    """The socket may belong to another account that is impersonating the node."""


# Used by the node


def describe(path: str) -> AdminSocket:
    """Describe the socket for `/version`."""
    return AdminSocket(path, _file_mark(path))


def open_reader() -> tuple[socket.socket, str]:
    """Bind a reader socket, and return it with its name. Raises `OSError`."""
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    name = f"{_READER_PREFIX}{os.fstat(sock.fileno()).st_ino}"  # no other open socket has it
    try:
        sock.bind(f"\0{name}")
    except OSError:
        sock.close()
        raise
    return sock, name


def permission(path: str) -> str:
    """Return a message that says who may use the socket, and how to get access."""
    status = Path(path).stat()
    users = dict.fromkeys(("root", user_name(status.st_uid)))
    if not Path(path).parent.stat().st_mode & stat.S_IXGRP:  # as the state directory
        return f"only {' and '.join(users)} may use the node's socket {path}: use sudo"
    try:
        group = grp.getgrgid(status.st_gid).gr_name
    except KeyError:
        group = str(status.st_gid)
    allowed = f"{', '.join(users)} and the group {group}"
    return f"only {allowed} may use the node's socket {path}: use sudo, or join the group"


def user_name(uid: int) -> str:
    """Return the name of a user, or its uid if it has no name."""
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return f"uid {uid}"


def peer_uid(sock: Any) -> int:
    """Return the uid of the process at the other end of a Unix socket."""
    _, uid, _ = struct.unpack("3i", sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
    return int(uid)


def _file_mark(path: str) -> str:
    """Return a text that tells this socket file from one with the same path on another host."""
    status = Path(path).stat()
    return f"{status.st_ino}-{status.st_mtime_ns}"


# Used by the client


def local_path(socket_info: object) -> Path | None:
    """Return the path of a node's socket; None unless it exists on this host.

    Args:
        socket_info: The JSON of an AdminSocket, as received from `/version`. It is untrusted.
    """
    try:
        described = from_json(AdminSocket, socket_info)
        path = Path(described.path).resolve()
        if path.name.startswith(ADMIN_SOCKET_PREFIX) and _file_mark(str(path)) == described.mark:
            return path
    except OSError, RuntimeError, ValueError:  # this includes a node that has no socket
        pass
    return None


def connect(socket_info: object, timeout_s: float) -> socket.socket | None:
    """Connect to a node's socket.

    Args:
        socket_info: The JSON of an AdminSocket, as received from `/version`. It is untrusted.
        timeout_s: The timeout of the socket.

    Returns:
        The socket; None if it is on another host, or this user has no access.

    Raises:
        NotTheNode: If the process that listens belongs to an untrusted user.
    """
    path = local_path(socket_info)
    if path is None:
        return None
    try:
        return connect_to(path, timeout_s)
    except OSError:
        return None


def connect_reader(name: str, timeout_s: float) -> socket.socket | None:
    """Connect to the reader socket with this untrusted name; None if it isn't on this host."""
    if not _is_reader_name(name):
        return None
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    sock.settimeout(timeout_s)
    try:
        sock.connect(f"\0{name}")
    except OSError:
        sock.close()
        return None
    return sock


def installed_sockets(role: str) -> dict[str, str]:
    """Return the socket of each systemd unit with this role as `unix:PATH`, by the node's name."""
    prefix = f"gslb-{role}-"
    paths = sorted(RUN_DIRECTORY.glob(f"{prefix}*/{ADMIN_SOCKET_PREFIX}*.sock"))
    return {path.parent.name.removeprefix(prefix): f"{UNIX}{path}" for path in paths}


def connect_to(path: Path, timeout_s: float) -> socket.socket:
    """Connect to the socket at `path`. Raises `OSError` or `NotTheNode`."""
    folder = os.open(path.parent, os.O_PATH)
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    sock.settimeout(timeout_s)
    try:
        # The real path may be too long for a socket address.
        sock.connect(f"/proc/self/fd/{folder}/{path.name}")
        uid = peer_uid(sock)
    except OSError:
        sock.close()
        raise
    finally:
        os.close(folder)
    trusted_uids = {"0", str(os.geteuid()), os.environ.get("SUDO_UID")}
    if str(uid) in trusted_uids or _is_in_root_directory(path):
        return sock
    sock.close()
    owner = user_name(uid)
    raise NotTheNode(
        f"the socket belongs to a process of the user {owner}, which may not be the node: "
        f"no command was sent. If {owner} runs the node, use: sudo -u {owner} gslb …"
    )


def _is_in_root_directory(path: Path) -> bool:
    """Return whether `path` is in a directory `gslb…` that only root can have created.

    An example is /run/gslb-edge-edge-1.
    """
    for folder in reversed(path.parents):
        status = folder.stat()
        if folder.name.startswith("gslb"):
            return not status.st_mode & stat.S_IWOTH
        if status.st_uid or status.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
            return False
    return False
