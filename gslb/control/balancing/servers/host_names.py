"""Warns of a server whose host name has several addresses, such as a scaled Docker service.

It has one state for all of them, so its checks can't take a bad one out.
"""

import asyncio
import logging
import socket
from collections import Counter

from gslb.common.tasks import keep_running
from gslb.model import Plan, Server
from gslb.model.units import is_address
from gslb.runtime.component import Component

INTERVAL_S = 60.0  # a service may be scaled at any time
NAMES_MAX = 100  # with more names than this, each is probably one machine

log = logging.getLogger("gslb.discovery")


class ServerHostNames(Component):
    """Resolves the host names of servers as the workers do, and warns once for each name."""

    def __init__(self) -> None:
        self._servers: dict[str, Server] = {}  # by host
        self._reported: set[str] = set()
        self._task: asyncio.Task[None] | None = None

    def configure(self, plan: Plan) -> None:
        pools = plan.balancer.pools.values() if plan.balancer is not None else ()
        self._servers = {
            server.host: server
            for pool in pools
            # The addresses of a hosting platform are those of its own load balancer.
            if not pool.auto_host_rewrite
            for server in pool.servers
            if not is_address(server.host)  # `unix:` sockets count as addresses
        }
        self._reported &= self._servers.keys()
        if self._servers and self._task is None:
            self._task = keep_running("the host names of servers", self._check_forever)

    async def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()

    async def _check_forever(self) -> None:
        while True:
            for host, server in list(self._servers.items())[:NAMES_MAX]:
                if host not in self._reported and (count := await _count_addresses(host)) > 1:
                    self._reported.add(host)
                    log.warning(
                        "the host %s has %d addresses, but is checked and balanced as one server: "
                        "replace it with discover: {name: %s, port: %d}",
                        host,
                        count,
                        host,
                        server.port,
                    )
            await asyncio.sleep(INTERVAL_S)


async def _count_addresses(host: str) -> int:
    """Count the addresses of the larger family, because one machine often has one of each."""
    try:
        found = await asyncio.get_running_loop().getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except OSError:
        return 0  # the server's health check reports this
    return max(Counter(family for family, *_ in set(found)).values())
