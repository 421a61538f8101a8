"""Tells systemd that a node has started, as a unit with `Type=notify` expects: see sd_notify(3).

A restart in place keeps the process ID, and the new program sends the same message. It is not
announced with RELOADING=1: after a rollback, the new program may be one that would never end that
state.
"""

import logging
import os
import socket

VARIABLE = "NOTIFY_SOCKET"
TIMEOUT_S = 5.0  # sending blocks only while systemd's queue is full

log = logging.getLogger("gslb.supervisor")


def notify_ready() -> None:
    """Send READY=1, if the service manager has named a socket.

    The variable is removed, so that hooks and checks don't speak for the node. A restart in place
    still gets it, from `NodeOptions.environment`.
    """
    name = os.environ.pop(VARIABLE, "")
    if not name:
        return
    address = f"\0{name[1:]}" if name.startswith("@") else name  # in the abstract namespace
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
            sock.settimeout(TIMEOUT_S)
            sock.connect(address)
            sock.send(b"READY=1")
    except OSError as error:
        log.warning("can't tell systemd at %s that the node has started: %s", name, error)
