"""The Unix signals that operators send to a node. None of them may kill it by its default action.

TERM, INT and QUIT drain and stop the node, HUP reloads it, and USR2 restarts it in place. USR1
asks nginx to reopen its logs, and a node needs only to survive it: each `LogWriter` follows a
rotation by itself, also in an old worker that is draining.
"""

import logging
import signal
from collections.abc import Callable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import asyncio

STOP = frozenset({signal.SIGTERM, signal.SIGINT, signal.SIGQUIT})
# TERM and INT aren't deferred, so that they can end a start that hangs.
DEFERRED = frozenset({signal.SIGHUP, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2})

log = logging.getLogger("gslb.supervisor")


def defer() -> None:
    """Keep signals pending until the starting node can handle them."""
    signal.pthread_sigmask(signal.SIG_BLOCK, DEFERRED)


def ignore_in_child() -> None:
    """Leave signals to the supervisor. Ctrl-C, `pkill` and `systemctl kill` reach all processes."""
    for number in (signal.SIGINT, *DEFERRED):
        signal.signal(number, signal.SIG_IGN)


def acknowledge_usr1() -> None:
    """Tell the operator that SIGUSR1 has arrived."""
    log.info("SIGUSR1: log files that were moved away are reopened")


def handle_deferred(
    loop: asyncio.AbstractEventLoop, stop: Callable[[], None], reload: Callable[[], None]
) -> None:
    """Begin to handle the deferred signals, in a process that has no supervisor."""
    loop.add_signal_handler(signal.SIGQUIT, stop)
    loop.add_signal_handler(signal.SIGHUP, reload)
    loop.add_signal_handler(signal.SIGUSR1, acknowledge_usr1)
    loop.add_signal_handler(
        signal.SIGUSR2,
        log.warning,
        "SIGUSR2 is ignored: only a node with workers restarts in place",
    )
    signal.pthread_sigmask(signal.SIG_UNBLOCK, DEFERRED)
