"""Combines health, an override and patience into the status of a region, or of a service in it.

These three facts have different owners, and none of them overwrites another:

- *Health* is what the monitors see. No override sets it. But the region monitor is told which regions
  are drained, to tell a drain from a failure: see `RegionHealth.evaluate` in regions/region_view.py.
- The *override* is the newest one for the service in this region, or else for the region.
- *Patience* keeps the clients of a failing service with a manual failback, until it is held.

`combine` looks them up in PRECEDENCE. Steering then prefers the regions that are up, then those that
drain, and then the last resort (regions/last_resort.py). The table doesn't decide for servers, or for
a single claimed name (`with_claim` in steering/claims.py). These use only the `requested_state`.
"""

from collections.abc import Collection
from dataclasses import replace
from itertools import product
from types import NoneType
from typing import NamedTuple, get_args

from gslb.health.overrides.kinds import (
    DelayedFailback,
    Drain,
    ForceDown,
    ForceUp,
    Hold,
    StateOverride,
    session_share,
)
from gslb.model import RegionStatus, State

UP, DOWN, DRAINING = State.UP, State.DOWN, State.DRAINING
ANY = frozenset(State)
_FORCED = "an override forces it: {override}"
_HELD = "held for manual failback until `gslb undrain {target}`"


class _Row(NamedTuple):
    """One row of PRECEDENCE. It applies to these kinds of `overrides`, at these states of `health`.

    Attributes:
        state: The resulting state; None to keep that of health.
        forced: The resulting `RegionStatus.forced`. If it is None, a failure pages and begins a hold.
        reason: Its text, which may quote the override, its target and the reason of health.
        needs_patience: The row applies only with patience.
    """

    overrides: Collection[type]
    health: Collection[State]
    state: State | None
    forced: State | None
    reason: str = "{health}"
    needs_patience: bool = False


# The first row that applies decides.
PRECEDENCE = (
    _Row({ForceUp}, ANY, UP, UP, _FORCED),
    _Row({ForceDown}, ANY, DOWN, DOWN, _FORCED),
    # A region that is switched off for maintenance must not get the clients of another that fails.
    _Row(
        {Drain, DelayedFailback}, {DOWN}, DOWN, DRAINING, "drained ({override}), and down: {health}"
    ),
    _Row({Drain, DelayedFailback}, ANY, DRAINING, DRAINING, _FORCED),
    # Nobody has asked for a hold, so it excuses no failure.
    _Row({Hold}, {DOWN, DRAINING}, None, None),
    _Row({Hold}, ANY, DRAINING, DRAINING, _HELD),
    _Row({NoneType}, ANY - {UP}, UP, None, "kept {patience}, but {state}: {health}", True),
    _Row({NoneType}, ANY, None, None),
)
# A kind of override without a row stops the import here.
_ROWS = {
    (kind, health, is_patient): next(
        row
        for row in PRECEDENCE
        if kind in row.overrides and health in row.health and row.needs_patience <= is_patient
    )
    for kind, health, is_patient in product(get_args(StateOverride | None), State, (False, True))
}


def combine(
    health: RegionStatus,
    override: StateOverride | None,
    now_ms: int,
    *,
    is_patient: bool = False,
    is_proven: bool = True,
) -> RegionStatus:
    """Return the status by which clients are steered.

    `now_ms` is the time on the node's clock. `is_proven` changes only the reason for patience.
    """
    row = _ROWS[type(override), health.state, is_patient]
    share = session_share(override, now_ms)
    if row.state is None:
        return health if override is None else replace(health, session_share=share)

    reason = row.reason.format(
        override=override and override.text,
        target=override and override.target,
        patience="for `failover_delay`" if is_proven else "until its loss is proven",
        state=health.state.value,
        health=health.reason,
    )
    if row.forced is None:
        return replace(health, state=row.state, reason=reason, changes_in_s=0.0)
    # Votes and doubts are left out, because they would shorten TTLs although nothing can change.
    return RegionStatus(row.state, reason, row.forced, session_share=share)
