"""Chooses when servers are checked sooner, or for longer, than their settings say.

Each of these checks is limited, so that a lasting failure doesn't increase the traffic (rule 7).
"""

from typing import NamedTuple

from gslb.control.health.servers.evidence import WatchedPool, WatchedServer
from gslb.control.health.servers.states import checked_state
from gslb.health.check import ProbeResult
from gslb.health.server_verdict import CheckTimes, is_unanswered
from gslb.model import State
from gslb.model.identifiers import ServerKey


class ExtraChecks(NamedTuple):
    """The checks that a failed one leads to.

    Attributes:
        neighbour: Another server of the pool, whose regular check is sent now.
        is_long_due: The server gets its pool's long check, unless that is running. This shows
            whether it is only slower than its `timeout`: see LONG_CHECK_S.
        is_patient_due: It gets a patient check, which shows how the check of a server that seems to
            work would end: see health/passive/busy_pool.py.
        is_queue_check_due: It gets a long check of its own, unless that is running. This shows
            whether its requests wait in a queue: see health/passive/temporary_limit.py.
    """

    neighbour: ServerKey | None = None
    is_long_due: bool = False
    is_patient_due: bool = False
    is_queue_check_due: bool = False


def take_extra_checks(
    server: WatchedServer,
    pool: WatchedPool,
    probe: ProbeResult,
    history: CheckTimes,
    now: float,
    *,
    has_patient_check: bool,
) -> ExtraChecks:
    """Return the checks that follow a failure which is in the server's `history`, and note them."""
    name = server.key.server
    began = now - probe.took_s
    is_last = pool.history.is_last(name)
    neighbour = None
    # Otherwise a single dead server would stay up until the next regular check of another one.
    if is_last and history.failing_since < began and (other := pool.history.take_recheck()):
        neighbour = ServerKey(server.key.pool, other)
    if not is_unanswered(probe) or checked_state(server) is not State.UP or server.is_strict:
        return ExtraChecks(neighbour)

    is_long_due = is_last and max(history.passed_at, pool.busy.worked_at(name)) < began
    is_patient_due = not has_patient_check and pool.busy.take_patient_check(
        name, now, is_last=is_last, long_check_passed_at=pool.long_check_passed_at
    )
    is_queue_check_due = server.limiter is not None and server.limiter.is_half_used
    return ExtraChecks(neighbour, is_long_due, is_patient_due, is_queue_check_due)


def take_down_servers(pool: WatchedPool) -> set[str]:
    """Return the servers to check now, because requests can't reach the pool's last one in use.

    In a rolling restart, one of those that are down has just come back. All workers report the same
    failure, so this returns them only once until a server in use passes a check again.
    """
    if not pool.may_check_down_servers:
        return set()
    pool.may_check_down_servers = False
    return {
        str(watched.key)
        for server, watched in pool.members
        if watched and server.id in pool.weighted and checked_state(watched) is State.DOWN
    }


def needs_fast_checks(server: WatchedServer) -> bool:
    """Whether a server's state may be about to change, so that it is checked at its fast interval."""
    if server.liveness is not None and server.liveness.changing:
        return True
    if server.at is None or server.shedder.is_recovering(server.at):
        return True
    return server.was_refused or server.tracker.changing
