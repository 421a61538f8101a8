"""Decides which servers of a pool may get requests.

It considers health, circuit breakers and the panic threshold. A worker's `PoolState`,
control's status and the region's self-report all use this module, so they agree.

A server that has not passed a check yet (UNKNOWN) waits as long as another server of its pool is
usable. Only new servers are UNKNOWN: those that the node started with count as up until a check
fails (see control/health/server_monitor.py).

In panic mode (docs/reference/health.md#panic), all servers get requests. That is better than overloading the
few that are left, and if most servers look unhealthy, the checks themselves may be wrong.

For the same reason, a pool in which no server passes its check fails open, to the servers in
`Status.fail_open`. Unlike in panic mode, they are held back for the requests that no other region
can serve (see `RegionFailover.is_last_resort`). They don't count as available, so the region is
still reported as down.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import TypeVar

from gslb.model import BreakerPhase, BreakerState, Pool, Server, State

T = TypeVar("T")
_IN_USE = (State.UP, State.UNKNOWN)
OPEN_PHASES = (BreakerPhase.OPEN, BreakerPhase.HALF_OPEN)


@dataclass(frozen=True, slots=True)
class EligibleServers:
    """The servers of a pool that get requests.

    Attributes:
        servers: The servers among which the algorithm picks.
        available: How many servers are healthy and not kept out by a breaker.
        total: How many servers count towards the panic threshold.
        panic: Whether too few are available, so that the pool is in panic mode.
        fails_open: Whether `servers` fail their checks, and are only the last resort.
    """

    servers: tuple[Server, ...]
    available: int
    total: int
    panic: bool
    fails_open: bool = False


def is_in_use(
    server: Server, states: Mapping[str, State], breakers: Mapping[str, BreakerState]
) -> bool:
    """Whether a server has a weight, is up or not yet checked, and its breaker is closed.

    Args:
        server: The server.
        states: The states of the servers that are not up, by id.
        breakers: The states of the circuit breakers, by server id.
    """
    if server.weight <= 0 or states.get(server.id, State.UP) not in _IN_USE:
        return False
    breaker = breakers.get(server.id)
    return breaker is None or breaker.phase is BreakerPhase.CLOSED


def in_use(
    servers: Iterable[Server],
    states: Mapping[str, State],
    breakers: Mapping[str, BreakerState],
    tripped: Collection[str] = (),
) -> tuple[Server, ...]:
    """Return the available servers. Unchecked ones are included only if there is no other."""
    available = tuple(
        server
        for server in servers
        if server.id not in tripped and is_in_use(server, states, breakers)
    )
    checked = tuple(server for server in available if states.get(server.id) is not State.UNKNOWN)
    return checked or available


def breaker_room(
    pool: Pool,
    states: Mapping[str, State],
    breakers: Mapping[str, BreakerState],
    tripped: Collection[str] = (),
) -> int:
    """Return how many more breakers `max_open` allows to open; negative if too many are. O(n)."""
    if pool.breaker is None or pool.breaker.max_open >= 1:
        return len(pool.servers)
    healthy = 0
    opened = 0
    for server in in_use(pool.servers, states, {}):
        phase = breakers[server.id].phase if server.id in breakers else BreakerPhase.CLOSED
        healthy += 1
        opened += phase in OPEN_PHASES or server.id in tripped
    return int(pool.breaker.max_open * healthy) - opened


def eligible(
    pool: Pool,
    states: Mapping[str, State],
    breakers: Mapping[str, BreakerState],
    tripped: Collection[str] = (),
    fail_open: Collection[str] = (),
) -> EligibleServers:
    """Return the servers that get requests. O(n).

    Args:
        pool: The pool.
        states: The states of the servers that are not up, by id.
        breakers: The states of the circuit breakers, by server id.
        tripped: The ids of the servers that this worker has taken out by itself.
        fail_open: The ids of the servers in `Status.fail_open`.
    """
    weighted = [server for server in pool.servers if server.weight > 0]
    available = in_use(weighted, states, breakers, tripped)
    # Clients can cause breakers to open, so these never leave a pool without servers: not when
    # its other servers go down later, and not through `panic: fail`.
    healthy = available
    if (breakers or tripped) and (pool.breaker is None or pool.breaker.max_open < 1):
        healthy = in_use(weighted, states, {})
    # While any server is up, new servers wait, and don't count towards the panic threshold.
    if any(states.get(server.id, State.UP) is State.UP for server in available):
        weighted = [server for server in weighted if states.get(server.id) is not State.UNKNOWN]
    counted = healthy if pool.panic == "fail" else available
    panic = bool(weighted) and len(counted) < pool.panic_threshold * len(weighted)
    if fail_open and not panic and not in_use(weighted, states, {}):
        failing = tuple(server for server in weighted if server.id in fail_open)
        servers = _preferred(failing)
        return EligibleServers(servers, 0, len(weighted), panic=False, fails_open=bool(servers))
    if not panic:
        servers = _preferred(available or healthy)
    elif pool.panic == "fail":
        servers = ()
    else:
        servers = tuple(
            server for server in weighted if states.get(server.id) is not State.DRAINING
        )
    return EligibleServers(servers, len(available), len(weighted), panic)


def _preferred(available: tuple[Server, ...]) -> tuple[Server, ...]:
    """Keep the servers with the lowest priority number."""
    priority = min((server.priority for server in available), default=0)
    return tuple(server for server in available if server.priority == priority)


def of_pool(pool: str, keyed: Mapping[str, T]) -> dict[str, T]:
    """Return the entries of a Status that belong to one pool, by server id. O(all entries)."""
    prefix = pool + "/"
    size = len(prefix)
    return {key[size:]: value for key, value in keyed.items() if key.startswith(prefix)}
