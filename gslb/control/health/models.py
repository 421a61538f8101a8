"""The monitors' state files, and their report on the name servers.

health/ has the reports on regions and services, and responses.py the sections of `GET /status`.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Annotated, NamedTuple

from gslb.common.report_fields import (
    Count,
    Displayed,
    Entries,
    Name,
    ReportField,
    Row,
    declare_field,
)
from gslb.control.health.problems.name_servers import TRANSPORTS
from gslb.health.regions.address_view import OwnedAddress
from gslb.health.regions.uptimes import SavedUptimes
from gslb.health.services.probes import Pair
from gslb.model import State

ADDRESSES_MAX = 32  # of name servers that a node checks
REASON_MAX = 100


class NameServerRow(NamedTuple):
    """The fields of a NameServerAddress, followed by those of its NameServerView."""

    host: Name
    address: Name
    transport: Name
    reason: Annotated[str, Displayed(REASON_MAX)]
    node: Annotated[str, Displayed(REASON_MAX)]


NAME_SERVERS: ReportField[tuple[NameServerRow, ...]] = declare_field(
    "name_servers",
    Annotated[tuple[Row[NameServerRow], ...], Entries(ADDRESSES_MAX * len(TRANSPORTS))],
    default=(),
    from_any_region=True,
    is_urgent=False,
)


@dataclass(frozen=True, slots=True)
class SavedRegions:
    """The regions' part of the state file `last-good`: their last known states and uptimes."""

    regions: Mapping[str, State] = field(default_factory=dict)
    uptimes: SavedUptimes | None = None
    region_addresses: Sequence[Row[OwnedAddress]] = ()  # those that are down
    never_up: Sequence[str] = ()  # the regions that are down, but not lost: see LostRegions


@dataclass(frozen=True, slots=True)
class SavedServers:
    """The state file `server-states`: what the checks last said."""

    checks: Mapping[str, State] = field(default_factory=dict)  # by `pool/id host:port`
    passed: Sequence[str] = ()  # the keys in `checks` that have ever passed a check
    replaced: Sequence[str] = ()  # those that were dead while another server was the primary


@dataclass(frozen=True, slots=True)
class SavedServices:
    """The services' part of the state file `last-good`: the checks that are down."""

    services: Sequence[Pair] = ()
    service_addresses: Sequence[Row[OwnedAddress]] = ()


@dataclass(frozen=True, slots=True)
class SavedLeaders:
    """The state file `leaders`: the last single leader of each service."""

    leaders: Mapping[str, str] = field(default_factory=dict)


# The open tunnels of a region node, while a server is down in a pool without `close_on_down`.
TUNNELS_LEFT: ReportField[int] = declare_field(
    "tunnels_left", Count, default=0, from_any_region=True, readers="edges", is_urgent=False
)
