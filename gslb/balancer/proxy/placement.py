"""Where a request is served: its states, and the transitions between them.

Nearly every request begins and ends HERE. The diagram shows the usual transitions of other requests:

      this region                         another region

    ┌────► HERE ──────────┬─────────────► AT_LEADER
    │      │ ▲            ├─────────────► EVACUATED
    │      │ │            ├─────────────► AT_SESSION ──┐
    │      │ │            ├─────────────► OFFERED ─────┤
    │      │ │            ├─────────────► MOVED ───────┤
    │      │ └────────────│──── not served there ──────┘
    │      ▼              ├─────────────► FAILED_OVER ─┐
    │  FAILING_OPEN ◄─────│──── not served there ──────┘
    │                     └─────────────► COPY_WON
    │
    PARKED ◄──── from each state but COPY_WON, while no server has received the request

TRANSITIONS lists all transitions with their conditions. A request can end in any state: with a server's
response, or with an error if it fails and no transition applies. The table uses these terms:

- A service may have a *leader*: the one region that may serve it. Independently, a pool of this region
  may have a *primary*: its one usable server. A lost leader or primary is *awaited* for
  `timeouts.primary`. After that time, a service uses its last leader, and a pool has no server.
- A pool's *restart* is awaited for `restart_timeout` after its last server began to refuse connections.
- A request is *unsent* while no server has received it. Only then may it wait for a primary (rule 28
  of RULES.md), whatever its method. A POST that a server has received goes nowhere else.
- A request is *free* if its service has no leader (rule 27), and another region that can take it would
  give it the same route (rule 25). With a manual failback, this region must also be held (rule 34).
  regions/destinations.py decides whether a request is free.
- The other region *hands back* a request that it can't send to a server, instead of passing it on.
  If this region has been held for manual failback meanwhile, its own servers don't get the request either.

This is independent of phases.py, which follows the tries at the servers of one region. As there, the
tests check each change against the table (tests/support/proxy/request_phases.py).
"""

from collections.abc import Mapping, Sequence
from enum import Enum, auto
from typing import Literal, NamedTuple

from gslb.balancer.primary_wait import RequestWait


class PlacementState(Enum):
    """Where a request is, and why. The reason decides what happens if the request fails there."""

    HERE = auto()  # in the steps of its route, in the queue, or at a server
    PARKED = auto()  # waits here for a leader, a pool's primary, a restart, or the end of a pause
    FAILING_OPEN = auto()  # at a server here whose check fails
    AT_LEADER = auto()  # in the region that leads its service
    EVACUATED = auto()  # in another region, because this one drains or awaits a manual failback
    OFFERED = auto()  # like EVACUATED, but the other region may route the Host differently
    MOVED = auto()  # in another region, although this one could serve it
    AT_SESSION = auto()  # in the region of its sticky session
    FAILED_OVER = auto()  # in another region, because no server here could take it
    COPY_WON = auto()  # gets the response to a copy that went to another region


(
    HERE,
    PARKED,
    FAILING_OPEN,
    AT_LEADER,
    EVACUATED,
    OFFERED,
    MOVED,
    AT_SESSION,
    FAILED_OVER,
    COPY_WON,
) = PlacementState

_WAITS = (
    PARKED,
    "forwarding has failed, the request is unsent, and a pause or a wait for a leader or primary applies",
)
_LEAVES_ANEW = (
    FAILED_OVER,
    "forwarding has failed, the request is unsent, and a reload has changed the service's regions",
)
_TURNS_BACK = (
    HERE,
    "the other region is unreachable or hands the request back; no drain or move forwards it again",
)
_LEAVES_IN_DRAIN = "the request is free, this region drains, and no session or login keeps it here"
_COPY_WINS = COPY_WON, "a copy of a failed or slow GET has a good response"

# For each state, the next states and their conditions. The first match is taken. With
# `region_failover: redirect`, a client may get a redirect instead of EVACUATED or FAILED_OVER.
TRANSITIONS: Mapping[PlacementState, Sequence[tuple[PlacementState, str]]] = {
    HERE: (
        # In the steps of the request's route (rules.py):
        (EVACUATED, "its service doesn't list this region; then it takes no other step"),
        (AT_LEADER, "another region leads the service, which isn't paused or awaiting a leader"),
        (EVACUATED, "the request is free, and this region awaits a manual failback"),
        (MOVED, "the request is free, and a drill takes its client"),
        (OFFERED, f"{_LEAVES_IN_DRAIN}, but its Host names neither a service nor this region"),
        (EVACUATED, _LEAVES_IN_DRAIN),
        (MOVED, "the request is free, and spillover takes its client"),
        (MOVED, "the request is free, its pool is lost, and the rest of its split is too small"),
        (
            PARKED,
            "the request was parked before, here or elsewhere, and a concurrency limit is full",
        ),
        # This one also applies after the route's steps:
        (PARKED, "the request is unsent, and its service is paused or awaits a leader"),
        (FAILED_OVER, "the request is free, and its login can't be checked in this region"),
        # If the request gets no server, or its tries fail (handler.py):
        (AT_SESSION, "the request's sticky session lives in another region"),
        (PARKED, "the request is unsent, and the pool's primary is awaited or unreachable"),
        (PARKED, "the request is unsent, and the service's leader changes or this region is held"),
        (
            PARKED,
            "a restart is awaited, the queue has room, and the request is unsent or would fail over",
        ),
        (
            PARKED,
            "the request is unsent, its pool has no server, and `failover_delay` hasn't passed yet",
        ),
        (FAILING_OPEN, "all servers fail their checks, and no other region can serve the request"),
        (
            FAILED_OVER,
            "the request is free, and the servers are down, unreachable, or full without a queue",
        ),
        (
            FAILED_OVER,
            "the request is free, the pool is overloaded, and `RegionRetries.divert` allows it",
        ),
        _COPY_WINS,
    ),
    # A drain or spillover doesn't end a wait. Both apply afterwards, when the route's steps run again.
    PARKED: (
        (HERE, "nothing is paused or awaited any more"),
        (HERE, "the request awaits a primary or a restart, but another region leads by now"),
        (HERE, "a reload has removed the request's pool"),
        _COPY_WINS,
    ),
    FAILING_OPEN: ((PARKED, "on the same conditions as from HERE"), _COPY_WINS),
    AT_LEADER: (
        (
            PARKED,
            "the request is unsent, and the leader is unreachable, hands it back or no longer leads",
        ),
    ),
    EVACUATED: (_WAITS, _LEAVES_ANEW),
    OFFERED: (_WAITS, _TURNS_BACK),
    MOVED: (_WAITS, _TURNS_BACK),
    AT_SESSION: (
        _WAITS,
        _LEAVES_ANEW,
        (HERE, "forwarding has failed, and the request is unsent"),
        (HERE, "the connection to the other region is lost, and the request is idempotent"),
    ),
    FAILED_OVER: (
        _WAITS,
        (
            FAILING_OPEN,
            "forwarding has failed, the request is unsent, needs no login any more, and may fail open",
        ),
    ),
    COPY_WON: (),
}


class RegionCopy(NamedTuple):
    """The one copy that a request may have in another region: see regions/region_retry.py."""

    kind: Literal["retry", "hedge"]
    is_pending: bool = True  # the copy has yet to win or lose


class RequestHistory(NamedTuple):
    """Records what must not happen to a request twice. The history is kept when the state changes.

    Attributes:
        wait: The timeout that all waits of the request share; None before the first wait.
        has_passed_limits: The rate limits have counted the request before it was parked.
        is_rate_counted: They have counted it before it was parked, before its login, or before it left
            a lost pool.
        was_received: A server had received the request before it was forwarded or parked.
        was_turned_back: The request has come back from OFFERED or MOVED.
        copy: The request's copy in another region. A request gets at most one copy.
    """

    wait: RequestWait | None = None
    has_passed_limits: bool = False
    is_rate_counted: bool = False
    was_received: bool = False
    was_turned_back: bool = False
    copy: RegionCopy | None = None


class RequestPlacement(NamedTuple):
    """The state of one request. It is immutable: each event returns the next value.

    Attributes:
        region: The region to which the request was first forwarded; None while it is in this region.
        local_message: The bytes for a local server, in case the request comes back; empty in this region.
        local_error: Why the request has FAILED_OVER, as a key of `own_responses.ERRORS`. The client
            gets this error if the other region has no server either. FAILING_OPEN keeps the value.
    """

    state: PlacementState = HERE
    history: RequestHistory = RequestHistory()
    region: str | None = None
    local_message: bytes = b""
    local_error: str | None = None

    @property
    def is_parked(self) -> bool:
        return self.state is PARKED

    @property
    def awaits_copy(self) -> bool:
        return self.history.copy is not None and self.history.copy.is_pending

    @property
    def retried_as(self) -> str:
        """For the access log, the kind of the copy that has won; empty if no copy has won."""
        copy = self.history.copy
        return copy.kind if copy is not None and self.state is COPY_WON else ""

    # Transitions

    def forwarded(
        self,
        state: PlacementState,
        region: str,
        local_message: bytes,
        local_error: str | None,
        *,
        was_received: bool,
    ) -> RequestPlacement:
        history = self.history._replace(was_received=True) if was_received else self.history
        return RequestPlacement(state, history, region, local_message, local_error)

    def came_back(self) -> RequestPlacement:
        """Return from another region that couldn't serve the request."""
        if self.state is FAILED_OVER:
            return self.failed_open()
        if self.state in MAY_TURN_BACK:
            return RequestPlacement(HERE, self.history._replace(was_turned_back=True))
        return RequestPlacement(HERE, self.history)

    def failed_open(self) -> RequestPlacement:
        return RequestPlacement(FAILING_OPEN, self.history, local_error=self.local_error)

    def parked(self, now: float, *, was_received: bool = False) -> RequestPlacement:
        history = self.will_wait(now).history
        if was_received:
            history = history._replace(was_received=True)
        # A request is usually forwarded before the rate limits count it, so it must pass them after
        # the wait. Counting a request twice is safer than not counting it.
        if self.region is None:
            history = history._replace(has_passed_limits=True, is_rate_counted=True)
        return RequestPlacement(PARKED, history)

    def limits_resumed(self) -> RequestPlacement:
        """Undo the `has_passed_limits` of `parked`: the later limits haven't counted the request."""
        history = self.history._replace(has_passed_limits=False, is_rate_counted=False)
        return self._replace(history=history)

    def resumed(self) -> RequestPlacement:
        return RequestPlacement(HERE, self.history)

    def copy_won(self, region: str) -> RequestPlacement:
        return RequestPlacement(COPY_WON, self.history, region)

    # Events that only add to the history

    def will_wait(self, now: float) -> RequestPlacement:
        wait = self.history.wait or RequestWait(now)
        return self._replace(history=self.history._replace(wait=wait))

    def rates_counted(self, is_counted: bool) -> RequestPlacement:
        # Each single sign-on comes here twice, and `_replace` is slow.
        if self is INITIAL_PLACEMENT or self is _RATES_COUNTED:
            return _RATES_COUNTED if is_counted else INITIAL_PLACEMENT
        return self._replace(history=self.history._replace(is_rate_counted=is_counted))

    def copy_changed(self, copy: RegionCopy) -> RequestPlacement:
        return self._replace(history=self.history._replace(copy=copy))


MAY_TURN_BACK = OFFERED, MOVED

# All requests begin with this one value, so those that are simply served here allocate nothing.
INITIAL_PLACEMENT = RequestPlacement()
_RATES_COUNTED = RequestPlacement(history=RequestHistory(is_rate_counted=True))
