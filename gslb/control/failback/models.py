"""What nodes save and report of a manual failback."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Annotated, NamedTuple

from pydantic import Strict

from gslb.common.lww_map import Stamp
from gslb.common.report_fields import (
    Count,
    Entries,
    Name,
    ReportField,
    Row,
    UnixMilliseconds,
    declare_field,
)
from gslb.control.failback.missed_holds import Knowledge
from gslb.health.overrides.targets import Target

FAILING_MAX = 1000  # the failing services with a manual failback in one report


@dataclass(frozen=True, slots=True)
class SavedServing:
    """The state file `serving`. The holds are saved with the overrides.

    Attributes:
        regions: The regions that had the clients, by service.
        epochs: `ServiceRecord.epoch`, by service.
        taken_out: The epoch of each `service@region` that is TAKEN_OUT.
        vacated: Each `service@region` that is VACATED.
        seen_lost: Each `service@region` that the edge has seen fail.
        edges: The edges that it has heard, if the configuration doesn't list them.
        unproven: The targets of the provisional holds of 0.4.0 that had moved no client.
    """

    regions: Mapping[str, Sequence[str]] = field(default_factory=dict)
    epochs: Mapping[str, Stamp] = field(default_factory=dict)
    taken_out: Mapping[str, Stamp] = field(default_factory=dict)
    vacated: tuple[str, ...] = ()
    seen_lost: tuple[str, ...] = ()
    edges: tuple[str, ...] = ()
    unproven: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class SavedContact:
    """The state file `contact`, without its time. See catch_up.py.

    Attributes:
        edges: The other edges that the node has heard.
        is_in_doubt: Whether it may have missed a hold.
        released: See `possibly_held` in missed_holds.py.
    """

    edges: tuple[str, ...] = ()
    is_in_doubt: bool = False
    released: tuple[str, ...] = ()


class LostPool(NamedTuple):
    """The pool that a service has lost most recently, and whether it has no other left."""

    service: Name
    pool: Name
    since_ms: UnixMilliseconds
    is_last: Annotated[bool, Strict()]


# `Status.failovers_in_s` of an edge.
FAILOVERS: ReportField[Mapping[str, int]] = declare_field(
    "failovers_in_s",
    Annotated[Mapping[Target, Count], Entries(FAILING_MAX)],
    default={},
    from_any_region=False,
)
# `CatchUp.reported`. It is sent only while it differs from the default.
KNOWLEDGE: ReportField[Knowledge] = declare_field(
    "knowledge_of_holds", Knowledge, default=Knowledge.SURE, from_any_region=True
)
# The services with a manual failback that lack servers at a region node: see lost_pools.py.
LOST_POOLS: ReportField[tuple[LostPool, ...]] = declare_field(
    "lost_pools",
    Annotated[tuple[Row[LostPool], ...], Entries(FAILING_MAX)],
    default=(),
    from_any_region=True,
)
