"""Keeps a starting node unready until it has the results of its first lookups and health checks.

The workers serve meanwhile, from the saved state. Only `/readyz` waits, so that a load balancer in
front of several nodes keeps using the others.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Sequence

from gslb.common.text import some_names
from gslb.control.health.probes import Probes
from gslb.control.health.target_names import TargetNames
from gslb.runtime.component import Component
lazy from gslb.control.balancing.servers.discovery import ServerDiscovery

# Enough to repeat a failed lookup, and then to find a dead server among 10,000.
FIRST_CHECKS_MAX_S = 30.0
POLL_S = 0.25

log = logging.getLogger("gslb.control")


class FirstChecks(Component):
    """Waits once, so servers and names that are added later don't make the node unready again.

    Args:
        names: Resolves the host names of regions and ALIAS records.
        discovery: Finds the servers of pools; None at an edge.
        awaits_servers: Returns `Status.awaits_servers` at a given time.
        probes: The health checks that decide where clients go.
        evaluate: Gives the results to the workers.
    """

    def __init__(
        self,
        names: TargetNames,
        discovery: ServerDiscovery | None,
        awaits_servers: Callable[[float], bool],
        probes: Sequence[Probes],
        evaluate: Callable[[], None],
    ) -> None:
        self._names = names
        self._discovery = discovery
        self._awaits_servers = awaits_servers
        self._probes = probes
        self._evaluate = evaluate
        self._is_waiting = True

    async def run(self) -> None:
        deadline = time.monotonic() + FIRST_CHECKS_MAX_S
        while (missing := self._missing()) and time.monotonic() < deadline:
            await asyncio.sleep(POLL_S)
        if missing:
            log.warning("readiness no longer waits for %s after %g s", missing, FIRST_CHECKS_MAX_S)
        self._is_waiting = False
        self._evaluate()

    def waiting_for(self) -> str | None:
        if not self._is_waiting:
            return None
        return self._missing() or "the evaluation of its first health checks"

    def _missing(self) -> str | None:
        if self._awaits_servers(time.monotonic()):
            return "the list of servers from the other nodes of its region"
        pools = self._discovery.pools if self._discovery else {}
        if unresolved := [name for name, pool in pools.items() if not pool.was_resolved]:
            return f"the discovery of the servers of {some_names(unresolved)}"
        if unresolved := [name for name, result in self._names.known.items() if not result.at]:
            return f"the addresses of {some_names(unresolved)}"
        if undecided := [name for probes in self._probes for name in probes.undecided()]:
            return f"the health checks of {some_names(undecided)}"
        return None
