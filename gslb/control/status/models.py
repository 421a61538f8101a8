"""The fields of reports that the status of the cluster and the dashboard need."""

from collections.abc import Mapping
from typing import Annotated, NamedTuple

from annotated_types import Gt, Le, MaxLen, Predicate
from pydantic import Strict

from gslb.common.report_fields import (
    Displayed,
    Entries,
    Name,
    Quantity,
    ReportField,
    Row,
    declare_field,
)
from gslb.control.status.client_map import LOCATIONS_MAX
from gslb.control.traffic.server_table import ServerRows
from gslb.health.overrides.override_map import OVERRIDES_MAX
from gslb.health.overrides.targets import TARGET_MAX
from gslb.health.regions.region_reports import ReportedState
from gslb.model import State
from gslb.model.regions import REGIONS_MAX
from gslb.steering.hashing import is_unit

HEALTH_TEXT_MAX = 100
NETWORKS_MAX = 2**32  # at one location


class ReportedLocation(NamedTuple):
    """A location from which an edge has received queries recently.

    Attributes:
        unit: The `client_unit` of one network at this location.
        networks: The number of networks that it stands for.
    """

    unit: Annotated[int, Strict(), Predicate(is_unit)]
    networks: Annotated[int, Strict(), Gt(0), Le(NETWORKS_MAX)]


class TargetHealth(NamedTuple):
    """The state that a target would have without its override, and the reason if it is down."""

    state: ReportedState
    reason: Annotated[str, Displayed(HEALTH_TEXT_MAX)] = ""

    @classmethod
    def of(cls, state: State, reason: str) -> TargetHealth:
        return cls(state, reason[:HEALTH_TEXT_MAX] if state is State.DOWN else "")

    @property
    def text(self) -> str:
        texts = {State.UP: "checks OK", State.DOWN: f"its check fails: {self.reason}"}
        return texts.get(self.state, "not checked yet")[:HEALTH_TEXT_MAX]


# The DNS queries per second of an edge.
QUERY_RATE: ReportField[float | None] = declare_field(
    "queries_per_s", Quantity, default=None, from_any_region=False, is_urgent=False
)

CLIENTS: ReportField[tuple[ReportedLocation, ...] | None] = declare_field(
    "clients",
    Annotated[tuple[Row[ReportedLocation], ...], Entries(LOCATIONS_MAX)],
    default=None,
    from_any_region=False,
    is_urgent=False,
)

# For each server in the sender's region that has an override: the result of its health check.
OVERRIDDEN_HEALTH: ReportField[Mapping[str, TargetHealth]] = declare_field(
    "overridden_health",
    Annotated[
        Mapping[Annotated[str, Strict(), MaxLen(TARGET_MAX)], Row[TargetHealth]],
        Entries(OVERRIDES_MAX),
    ],
    default={},
    from_any_region=True,
    is_urgent=False,
)

# The regions whose server tables the sender wants, because somebody is viewing them.
WANTED_TABLES: ReportField[tuple[str, ...]] = declare_field(
    "wanted_tables",
    Annotated[tuple[Name, ...], Entries(REGIONS_MAX)],
    default=(),
    from_any_region=True,
)

SERVER_TABLE: ReportField[ServerRows | None] = declare_field(
    "server_table",
    Row[ServerRows],
    default=None,
    from_any_region=True,
    readers="on_demand",
    is_urgent=False,
)
