"""Serves DNS on addresses that the machine gets later, if the node listens on a wildcard.

Such an address may be a virtual one that moves here from another machine. Like the others, it gets
sockets for each worker, which the supervisor keeps open. If the address leaves, they stay open,
since it may return.
"""

import logging
import socket
from collections.abc import Mapping

from gslb.errors import NodeError
from gslb.runtime.context import NodeContext
from gslb.runtime.dns_sockets import open_udp_pairs
from gslb.runtime.handover import Inherited
from gslb.runtime.sockets import expand_wildcards, open_group

CHECK_INTERVAL_S = 1.0
ADDRESSES_MAX = 1024

log = logging.getLogger("gslb.supervisor")


class AddressWatcher:
    """Opens DNS sockets for new addresses of the machine, and passes them to the workers.

    The supervisor calls `check` in each iteration of its loop.
    """

    def __init__(self, context: NodeContext) -> None:
        self._context = context
        self._addresses = {
            sock.getsockname()[:2] for sock in context.sockets.of_worker("dns_udp", 0)
        }
        self._last_error = ""
        self._next_check_at = 0.0

    def check(self, now: float, workers: Mapping[int, socket.socket]) -> None:
        """Look for new addresses. `workers` has the channels to the running workers, by index."""
        if now < self._next_check_at or not self._context.dns_listen:
            return
        self._next_check_at = now + CHECK_INTERVAL_S
        problem = ""
        try:
            for host, port in expand_wildcards(self._context.dns_listen):
                if (host, port) not in self._addresses:
                    self._open(host, port, workers)
        except NodeError as error:  # the next check tries again
            problem = str(error)
        if problem and problem != self._last_error:
            log.error("a new address is not served: %s", problem)
        self._last_error = problem

    def _open(self, host: str, port: int, workers: Mapping[int, socket.socket]) -> None:
        """Open the sockets of one address, for current and later workers. Raises NodeError."""
        if len(self._addresses) >= ADDRESSES_MAX:
            raise NodeError(
                f"{host} is over the limit of {ADDRESSES_MAX} addresses: name those to listen on"
            )
        sockets = self._context.sockets
        worker_count = len(self._context.sockets.dns_udp)
        udp = open_udp_pairs([(host, port)], worker_count, Inherited())
        tcp = open_group([(host, port)], socket.SOCK_STREAM, worker_count, Inherited())
        self._addresses.add((host, port))
        for index in range(worker_count):
            sockets.dns_udp[index] += udp[index]
            sockets.dns_tcp[index] += tcp[index]
            if index in workers:
                try:
                    socket.send_fds(
                        workers[index],
                        [b"dns"],
                        [sock.fileno() for sock in udp[index] + tcp[index]],
                    )
                except OSError as error:
                    log.warning(
                        "worker %d doesn't serve %s until it is replaced: %s",
                        index + 1,
                        host,
                        error,
                    )
        log.info("DNS is answered on %s, a new address of this machine", host)
