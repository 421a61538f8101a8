"""Decides whether a server is healthy, and so whether it gets requests.

Its Tracker turns the results that count (results.py) into up or down. From that, `checked_state`
derives its state *by checks*. The first row that applies decides:

    the server                                           by checks
    is a primary that was replaced, or has a rival       down
    has an undecided Tracker, and isn't new              up
    any other                                            as its Tracker says

A server is *new* if it was added after the node's start (watch.py). One without a check is up.
`server_state` then adds what operators have ordered:

    override   by checks   role   maintenance            state
    drain      down        yes    any                    down
    set        any         any    any                    as the override says
    none       down        any    any                    down
    none       any         any    yes                    draining
    none       any         any    no                     by checks

Workers get this state. Operators also see standbys (`displayed_state`), and rows.py shows them a
drained standby as draining, although it is down for the workers.

Three things can still keep requests from a server that is up, or send them to one that is down. They
change with single requests, or concern the whole pool, and so aren't states: its circuit breaker,
load shedding or a temporary limit, and panic mode or failing open. balancer/availability.py and
balancer/pool.py apply them.
"""

from gslb.control.health.responses import STANDBY, DisplayedState
from gslb.control.health.servers.evidence import WatchedServer
from gslb.model import State

OVERLOAD_REASON = "its checks time out, and its clients give up"
REPLACED_REASON = "it passes its check, but another server was the primary while it was down"
CONTESTED_REASON = "it passes its check, but so does another primary"


def checked_state(server: WatchedServer) -> State:
    """Return the state of a server by its checks; UNKNOWN only for a new one."""
    if _is_withheld(server):
        return State.DOWN
    if server.tracker.state is State.UNKNOWN and not server.new:
        return State.UP
    return server.tracker.state


def server_state(
    checks: State = State.UP,
    *,
    forced: State | None = None,
    has_role: bool = False,
    maintenance: bool = False,
) -> State:
    """Return the state of a server from its `checked_state`, and the one that an override sets."""
    # A draining server keeps its connections and sessions, but a former primary must not.
    if forced is State.DRAINING and checks is State.DOWN and has_role:
        return State.DOWN
    if forced is not None:
        return forced
    if checks is State.DOWN:
        return State.DOWN
    return State.DRAINING if maintenance else checks


def may_fail_open(server: WatchedServer) -> bool:
    """Whether a server that is down is still better than none: it may be only its check that fails."""
    has_hope = server.has_passed and server.accepts
    return server.tracker.state is State.DOWN and has_hope and not server.is_strict


def displayed_state(server: WatchedServer) -> DisplayedState:
    """Return the state for operators, which distinguishes a standby from a server that is down."""
    if _is_withheld(server):
        return State.DOWN
    if server.liveness is None or server.tracker.state is not State.DOWN:
        return server.tracker.state
    return STANDBY if server.liveness.state is State.UP else server.liveness.state


def displayed_reason(server: WatchedServer) -> str:
    """Return why a server has its `displayed_state`."""
    if not is_withheld_primary(server):
        return server.reason
    return REPLACED_REASON if server.is_replaced else CONTESTED_REASON


def is_withheld_primary(server: WatchedServer) -> bool:
    """Whether it responds as a primary, but gets no clients."""
    return _is_withheld(server) and server.tracker.state is State.UP


def _is_withheld(server: WatchedServer) -> bool:
    """Whether it gets no clients even if it responds as a primary: see health/primaries.py."""
    return server.role is not None and (server.role.is_replaced or server.role.is_contested)
