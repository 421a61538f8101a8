"""Overrides as the admin API and the commands show them."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated

from gslb.health.overrides.kinds import (
    Hold,
    Override,
    StateOverride,
    action_of,
    requested_state,
    sessions_end_in_s,
)
from gslb.health.overrides.targets import matches
from gslb.model import State
from gslb.model.keys import doc


@dataclass(frozen=True, slots=True, kw_only=True)
class ActiveOverride:
    """An override that is in effect."""

    target: str
    action: Annotated[
        str,
        doc(
            "`drain`, `up`, `down`, `pause`, `maintenance`, or with a percentage `weight:50` or "
            "`forward:10`"
        ),
    ]
    reason: str = ""
    author: str = ""
    origin_node: Annotated[str, doc("the node at which it was set")] = ""
    age_s: float = 0.0
    ends_in_s: Annotated[float | None, doc("the time until it expires; null for never")] = None
    sessions_end_in_s: Annotated[
        float | None, doc("how long a draining region keeps its sessions; null for no limit")
    ] = None
    dns_ends_in_s: Annotated[
        float | None,
        doc("how long resolvers may cache older answers; null unless it takes out a region"),
    ] = None
    busy_nodes: Annotated[
        tuple[str, ...] | None,
        doc("the other nodes of a drained region that have clients; null if none of them reports"),
    ] = None
    internal_connections: Annotated[
        int, doc("the application's TCP connections at the other nodes of a drained region")
    ] = 0
    broke_glass: Annotated[bool, doc("whether it violated a safety rule when it was set")] = False


def describe_override(override: Override, now_ms: int, ttls: Mapping[str, float]) -> ActiveOverride:
    """Return an override for the admin API.

    Args:
        override: An active one.
        now_ms: The current time.
        ttls: The longest DNS TTL of each region, in seconds. It determines how long resolvers
            may still cache an answer from before the region was drained.
    """
    age_s = max(0, now_ms - override.since_ms) / 1000
    dns_ends_in_s = sessions_s = None
    if isinstance(override, StateOverride) and requested_state(override) is not State.UP:
        if matching := [ttl_s for name, ttl_s in ttls.items() if matches(override.target, name)]:
            dns_ends_in_s = round(max(0.0, max(matching) - age_s), 1)
        if requested_state(override) is State.DRAINING:
            sessions_s = sessions_end_in_s(override, now_ms)

    _, _, origin_node = override.stamp
    left_s = max(0, override.expires_ms - now_ms) / 1000
    return ActiveOverride(
        target=override.target,
        action=action_of(override),
        reason=override.reason,
        author=override.author,
        origin_node=origin_node,
        age_s=round(age_s, 1),
        ends_in_s=round(left_s, 1) if override.expires_ms else None,
        sessions_end_in_s=sessions_s,
        dns_ends_in_s=dns_ends_in_s,
        broke_glass=override.broke_glass,
    )


def without_covered_holds(overrides: Sequence[Override]) -> list[Override]:
    """Leave out the holds of services in a region that is held as a whole, for display.

    One edge may hear that a service has lost its pool just before another sees the region down. It
    is one hold to the operator, who ends both entries with `gslb undrain` of the region.
    """
    held = {one.target for one in overrides if isinstance(one, Hold)}
    return [
        one
        for one in overrides
        if not (
            isinstance(one, Hold) and one.parsed_target.service and one.parsed_target.region in held
        )
    ]
