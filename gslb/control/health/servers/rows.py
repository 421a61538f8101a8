"""The states of servers with their reasons, for the status and the metrics."""

from dataclasses import replace

from gslb.control.health.responses import STANDBY, MonitoredServer
from gslb.control.health.servers.states import (
    OVERLOAD_REASON,
    checked_state,
    displayed_reason,
    displayed_state,
)
from gslb.control.health.servers.view import ServerHealth
from gslb.model import State


def server_rows(health: ServerHealth, now: float) -> dict[str, MonitoredServer]:
    """Return the state of every server for display, by `pool/server id`."""
    rows = _rows_without_overrides(health, now)
    for key, (state, text) in health.overrides.items():
        reason = f"an override forces it: {text}"
        if key in rows:
            rows[key] = replace(rows[key], state=state, reason=reason)
        else:
            rows[key] = MonitoredServer(state, reason)
    return rows


def passing_servers(health: ServerHealth, now: float) -> dict[str, bool]:
    """Return `gslb_server_up`. A standby is no fault, and overrides don't change it."""
    rows = _rows_without_overrides(health, now)
    return {key: row.state in {State.UP, State.UNKNOWN, STANDBY} for key, row in rows.items()}


def _rows_without_overrides(health: ServerHealth, now: float) -> dict[str, MonitoredServer]:
    """Return the state of every server, without the overrides."""
    rows = dict.fromkeys(health.unchecked, MonitoredServer(State.UP, "not checked"))
    overloaded, limits = health.overloaded(), health.temporary_limits()
    for key, watched in health.checked.items():
        age_s = round(now - watched.at, 3) if watched.at is not None else None
        since = max(watched.tracker.since, watched.liveness.since if watched.liveness else 0.0)
        since_s = round(now - since, 1) if since else None
        reason = displayed_reason(watched)
        is_up = checked_state(watched) is State.UP
        is_overloaded = key in overloaded and is_up
        limit = limits[key].requests if key in limits else None
        if is_overloaded:
            reason = f"overloaded, so it gets no new requests: {OVERLOAD_REASON}"
        elif limit is not None and is_up:
            reason = f"{reason}; limited to {limit} requests, because checks have timed out"
        state = displayed_state(watched)
        rows[key] = MonitoredServer(state, reason, age_s, since_s, is_overloaded, limit)
    for key in health.in_maintenance:
        if rows[key].state is not State.DOWN:
            reason = "in maintenance: no new requests"
            rows[key] = replace(rows[key], state=State.DRAINING, reason=reason)
    return rows
