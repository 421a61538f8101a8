"""The circuit breaker of a route in one worker.

Control treats a route with a breaker as a pool with the route's name and one server, ALL (see
`pools_of`). So `pool_breakers.py` keeps this breaker, its state reaches the workers with those of
the servers, and a worker whose own count is enough opens it at once (see `outcomes.py`).

While the breaker is open, requests get a 503. When it closes, all requests are admitted at once,
because there is no other server that a `ramp` could leave them to.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from gslb.balancer.availability import of_pool
from gslb.balancer.breakers.outcomes import OutcomeTally
from gslb.balancer.selection.algorithm import ALGORITHMS
from gslb.model import BreakerPhase, BreakerRule, BreakerState, Pool, Route, Server

ALL = "all"
NAME_MAX = 100
PROBE_START_S = 1.0  # a lease that no request has used by then is returned, for another worker
PROBES_HELD_MAX = 1000
_CLOSED = BreakerState(BreakerPhase.CLOSED, 0)

# Called at the end of an admitted request, with its result and the time. The result is one of
# outcomes.KINDS for a failure, "" for a success, and None if it says nothing about the route.
Permit = Callable[[str | None, float], None]


class _HeldLease(NamedTuple):
    """The permission to let one probe through a half-open breaker, until a request uses it."""

    epoch: int
    lease: int
    start_by: float


def names_of(routes: Sequence[Route]) -> list[str]:
    """Return a unique name for each route.

    It doesn't change when other routes do, or when the route's host gets other names.
    """
    names = []
    counts = Counter[str]()
    for route in routes:
        parts = (
            ",".join(sorted(route.methods)),
            "".join(route.hosts[:1]),
            route.path or route.pattern,
        )
        label = "|".join(part for part in parts if part).replace("/", "|") or "any"
        name = f"route:{label[:NAME_MAX]}"
        counts[name] += 1
        names.append(name if counts[name] == 1 else f"{name}~{counts[name]}")
    return names


def _for_route(rule: BreakerRule) -> BreakerRule:
    """Let failures open the breaker, although ALL is the only server."""
    return replace(rule, max_open=1.0)


def pools_of(routes: Sequence[Route]) -> dict[str, Pool]:
    """Return a pool with the single server ALL for each route that has a breaker, by name."""
    return {
        name: Pool(
            name,
            (Server(ALL, "", 0),),
            ALGORITHMS.get("round_robin")(),
            breaker=_for_route(route.breaker),
        )
        for name, route in zip(names_of(routes), routes, strict=True)
        if route.breaker is not None
    }


class RouteBreaker:
    """Admits or refuses the requests of a route, and counts their results.

    Args:
        name: The route's name from `names_of`.
        rule: The settings of the breaker.
        wake: Called when control should get the results at once.
    """

    def __init__(self, name: str, rule: BreakerRule, wake: Callable[[], None]) -> None:
        self.name = name
        self.rule = rule
        self._wake = wake
        self.tally = OutcomeTally(name, _for_route(rule))
        self._server = Server(ALL, "", 0)
        self._state = _CLOSED
        self._tripped_until = 0.0  # because of this worker's own count
        self._leases: deque[_HeldLease] = deque()

    # Requests

    def admit(self, now: float) -> Permit | None:
        """Decide whether a request may pass.

        Returns:
            The function to call when the request ends, or None if it must be refused with a 503.
        """
        phase = self._state.phase
        if phase is BreakerPhase.HALF_OPEN:
            self.sweep(now)
            if not self._leases:
                return None
            epoch, lease, _ = self._leases.popleft()
            return partial(self._record_result, replace(self._server, epoch=epoch, lease=lease))
        if phase is not BreakerPhase.CLOSED or now < self._tripped_until:
            return None
        return partial(self._record_result, self._server)

    def _record_result(self, server: Server, failed: str | None, now: float) -> None:
        """Count the result of an admitted request. See `Permit` for the values of `failed`."""
        if failed is None:
            if server.lease:
                self.tally.probed(server, ok=None)
        elif not failed:
            self.tally.succeeded(server)
        elif self.tally.failed(server, failed, now):
            self._tripped_until = now + self.rule.open_for_s
        if failed or server.lease:
            self._wake()

    # Messages from control

    def update(self, breakers: Mapping[str, BreakerState], now: float) -> None:
        """Apply the state that control has decided for this breaker."""
        new = of_pool(self.name, breakers).get(ALL, _CLOSED)
        self.tally.update({ALL: new})
        old = self._state
        self._state = new
        if new.epoch == old.epoch:
            return
        self._tripped_until = 0.0  # control has decided
        self._server = replace(self._server, epoch=new.epoch)

    def lease(self, server_id: str, epoch: int, lease: int, now: float) -> None:
        """Accept a lease: one of the next requests becomes a probe."""
        if len(self._leases) < PROBES_HELD_MAX:
            self._leases.append(_HeldLease(epoch, lease, now + PROBE_START_S))

    def sweep(self, now: float) -> None:
        """Give back the leases that no request has used in time."""
        while self._leases and self._leases[0].start_by <= now:
            epoch, lease, _ = self._leases.popleft()
            self.tally.answer(ALL, epoch, lease, None)
            self._wake()
