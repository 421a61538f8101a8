"""Opens the listening sockets of a node. The supervisor keeps them open while the node runs.

Each worker has its own sockets for each address, in a SO_REUSEPORT group. The supervisor never
closes them, so a socket's queue survives its worker, and the next worker serves what waits there. A
wildcard address is replaced by all addresses of the machine, because a UDP reply from a wildcard
socket could have another source address than the one that was queried. The supervisor adds
addresses that the machine gets later (node/supervisor/address_watcher.py).
"""

import array
import errno
import ipaddress
import logging
import os
import socket
import stat
from collections.abc import Mapping, Sequence
from pathlib import Path

from gslb.admin import unix_socket
from gslb.common.host_errors import describe_os_error
from gslb.errors import NodeError
from gslb.model import UNIX, Listener
from gslb.model.listeners import ADMIN_SOCKET_PREFIX
from gslb.model.units import host_port, split_host_port
from gslb.runtime.handover import Inherited
from gslb.runtime.local_addresses import local_addresses

BACKLOG = 4096
UDP_BUFFER_BYTES = 4 << 20
_IP_FREEBIND = 15
# This much of a node's name fits into the address of its admin socket, which has 107 bytes.
_SOCKET_NAME_MAX = 75

log = logging.getLogger("gslb.supervisor")


def receive(
    channel: socket.socket, size: int, descriptors_max: int, flags: int = 0
) -> tuple[bytes, list[int]]:
    """Receive a packet and its descriptors, which are closed on `exec`. Raises OSError.

    `socket.recv_fds` ignores its flags, so after a restart in place the new program would keep all
    descriptors that its predecessor received.
    """
    descriptors = array.array("i")
    room = socket.CMSG_LEN(descriptors_max * descriptors.itemsize)
    data, ancillary, _, _ = channel.recvmsg(size, room, flags | socket.MSG_CMSG_CLOEXEC)

    for level, kind, content in ancillary:
        if (level, kind) == (socket.SOL_SOCKET, socket.SCM_RIGHTS):
            # Ignore a partial descriptor at the end of truncated data.
            descriptors.frombytes(content[: len(content) - len(content) % descriptors.itemsize])
    return data, list(descriptors)


def split(listen: str) -> tuple[str, int]:
    """Split an address such as `127.0.0.1:53` or `[::1]:53` into its host and its port.

    Raises:
        NodeError: The text is not an IP address with a port.
    """
    try:
        host, port = split_host_port(listen)
        return str(ipaddress.ip_address(host)), port
    except ValueError:
        raise NodeError(
            f"{listen!r} is not an address to listen on: write 127.0.0.1:53 or [::1]:53"
        ) from None


def expand_wildcards(listen: Sequence[str]) -> list[tuple[str, int]]:
    """Return `listen` with `0.0.0.0` and `::` replaced by this machine's current addresses.

    Raises:
        NodeError: An address is invalid, or those of the machine can't be listed.
    """
    addresses: list[tuple[str, int]] = []
    for item in listen:
        host, port = split(item)
        address = ipaddress.ip_address(host)
        try:
            hosts = local_addresses(address.version) if address.is_unspecified else [host]
        except OSError as error:
            raise NodeError(
                f"can't list the addresses of this machine for {item}: {error.strerror}; "
                "allow AF_NETLINK sockets, or list each address in the listen line"
            ) from error
        addresses += [(local, port) for local in hosts if (local, port) not in addresses]
    return addresses


def open_socket(
    host: str,
    port: int,
    kind: socket.SocketKind,
    *,
    share: bool = True,
    early: bool = False,
    listen: bool = True,
) -> socket.socket:
    """Open and bind one non-blocking socket.

    Args:
        host: An IP address.
        port: The port.
        kind: SOCK_DGRAM or SOCK_STREAM.
        share: Sets SO_REUSEPORT.
        early: Binds even if the machine doesn't have the address yet, such as a virtual address
            that another machine holds.
        listen: Whether a TCP socket begins to listen.

    Raises:
        NodeError: With the address and a remedy.
    """
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    sock = None
    try:
        sock = socket.socket(family, kind)
        if family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        if kind == socket.SOCK_STREAM:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if share:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        if kind == socket.SOCK_DGRAM:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, UDP_BUFFER_BYTES)
        if early:
            sock.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)

        sock.bind((host, port))
        if kind == socket.SOCK_STREAM and listen:
            sock.listen(BACKLOG)
    except OSError as error:
        if sock is not None:
            sock.close()
        remedy = {
            errno.EAFNOSUPPORT: "this machine has no IPv6: enable it, or change the listen line",
            errno.EADDRINUSE: "the address is in use: free it, or change the listen line",
            errno.EACCES: "ports below 1024 need CAP_NET_BIND_SERVICE",
            errno.EADDRNOTAVAIL: "this machine has no such address",
        }.get(error.errno or 0, describe_os_error(error))
        raise NodeError(f"can't listen on {host_port(host, port)}: {remedy}") from error

    sock.setblocking(False)
    return sock


def is_local(host: str) -> bool:
    """Whether this machine has the address."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.bind((host, 0))
    except OSError as error:
        return error.errno not in {errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT}
    return True


def _check_address_free(
    host: str, port: int, kind: socket.SocketKind, inherited: Inherited, *, early: bool
) -> None:
    """Raise NodeError if a program other than our predecessor uses this address.

    If the predecessor has a wildcard, no other program can use this port. If it has single
    addresses, the other addresses of our wildcard are tried one by one. The test doesn't listen,
    since that would take clients from the predecessor.
    """
    wildcard = "::" if ":" in host else "0.0.0.0"
    if inherited.has(kind, host, port):
        return

    hosts = [host]
    if host == wildcard and inherited.has_port(kind, port):
        hosts = [
            candidate
            for candidate, _ in expand_wildcards([host_port(host, port)])
            if not inherited.has(kind, candidate, port)
        ]

    # A bind succeeds next to the predecessor's wildcard socket only with SO_REUSEPORT.
    share = inherited.has(kind, wildcard, port)
    for candidate in hosts:
        open_socket(candidate, port, kind, share=share, early=early, listen=False).close()


def open_group(
    addresses: Sequence[tuple[str, int]],
    kind: socket.SocketKind,
    workers: int,
    inherited: Inherited,
    *,
    early: bool = True,
) -> list[list[socket.socket]]:
    """Return the sockets of each worker, one for each address.

    `early` is passed to `open_socket`. A dry run opens no sockets, since they would take clients
    from the running node.

    Raises:
        NodeError: Another program listens on one of the addresses.
    """
    for host, port in addresses:
        _check_address_free(host, port, kind, inherited, early=early)
        if (
            kind == socket.SOCK_STREAM
            and not inherited.dry_run
            and not inherited.has(kind, host, port)
            and not is_local(host)
        ):
            log.warning(
                "this machine doesn't have the address %s: "
                "it is served as soon as the machine has it",
                host,
            )

    if inherited.dry_run:
        return [[] for _ in range(workers)]

    # Old workers serve until the new ones are ready. Only then do the new sockets listen.
    listen = not inherited.old_workers
    return [
        [
            inherited.take(kind, host, port)
            or open_socket(host, port, kind, early=early, listen=listen)
            for host, port in addresses
        ]
        for _ in range(workers)
    ]


# HTTP: TCP and Unix sockets


def open_listeners(
    listeners: Sequence[Listener], workers: int, inherited: Inherited
) -> list[list[socket.socket]]:
    """Return the sockets of each worker, in the order of `listeners`. Unix sockets are shared."""
    unix_listeners = [listener for listener in listeners if listener.address.startswith(UNIX)]
    tcp_addresses = [split(each.address) for each in listeners if each not in unix_listeners]
    tcp_sockets = open_group(tcp_addresses, socket.SOCK_STREAM, workers, inherited)

    if inherited.dry_run:
        for listener in unix_listeners:
            if not inherited.sockets.get((socket.SOCK_STREAM, listener.address)):
                open_unix(listener.address.removeprefix(UNIX), listener.mode).close()
        return tcp_sockets

    unix_sockets = {
        listener.address: _inherit_or_open_unix(
            listener.address.removeprefix(UNIX), listener.mode, inherited
        )
        for listener in unix_listeners
    }

    # Interleave the two kinds of sockets, to restore the order of `listeners`.
    return [
        [unix_sockets.get(listener.address) or sockets.pop(0) for listener in listeners]
        for sockets in tcp_sockets
    ]


def _inherit_or_open_unix(path: str, mode: int, inherited: Inherited) -> socket.socket:
    sock = inherited.take_unix(path)
    if sock is None:
        return open_unix(path, mode)
    Path(path).chmod(mode)
    return sock


def open_unix(path: str, mode: int) -> socket.socket:
    """Open a Unix socket with this mode, in place of one from a dead process. Raises NodeError."""
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        if _is_stale_socket(path):
            Path(path).unlink()

        # Use the umask instead of chmod, so that the file never has more permissions than `mode`.
        before = os.umask(0o777 & ~mode)
        try:
            sock.bind(path)
        finally:
            os.umask(before)

        sock.listen(BACKLOG)
    except OSError as error:
        sock.close()
        remedy = {
            errno.EADDRINUSE: (
                "the path is in use, or is not a socket: remove it, or change the listen line"
            ),
            errno.ENOENT: "its directory doesn't exist: create it",
        }.get(error.errno or 0, describe_os_error(error))
        raise NodeError(f"can't listen on {path}: {remedy}") from error

    sock.setblocking(False)
    return sock


def _is_stale_socket(path: str) -> bool:
    """Whether `path` is a socket that nobody listens on."""
    try:
        if not stat.S_ISSOCK(Path(path).stat().st_mode):
            return False
    except FileNotFoundError:
        return False
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        return probe.connect_ex(path) == errno.ECONNREFUSED


def open_admin_socket(
    state_directory: Path, environment: Mapping[str, str], inherited: Inherited
) -> tuple[list[socket.socket], str]:
    """Return the Unix socket of the admin API and its path; [] and "" if there can't be one.

    It is in `$RUNTIME_DIRECTORY`, which systemd sets, or else in the state directory, which is
    closed to other users.
    """
    # A dry run must not leave a file in the place of the running node's socket.
    if inherited.dry_run:
        return [], ""

    directory = Path(
        environment.get("RUNTIME_DIRECTORY", "").partition(":")[0] or state_directory
    ).absolute()
    name = f"{ADMIN_SOCKET_PREFIX}{state_directory.name[:_SOCKET_NAME_MAX]}.sock"
    path = directory / name

    # Reuse the socket from before a restart in place, unless its file has been deleted.
    sock = inherited.take_named(name)
    if sock is not None and path.is_socket():
        return [sock], str(path)

    try:
        opened = os.open(directory, os.O_PATH)
        try:
            # Bind through the directory's descriptor, because the full path may be longer than
            # the address of a socket can be.
            return [open_unix(f"/proc/self/fd/{opened}/{name}", unix_socket.MODE)], str(path)
        finally:
            os.close(opened)
    except (OSError, NodeError) as error:
        log.warning(
            "can't create the socket %s: commands that change something need a token",
            path,
            extra={"reason": str(error)},
        )
        return [], ""
