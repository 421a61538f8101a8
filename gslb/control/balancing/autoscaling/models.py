"""The value types of autoscaling: servers, the reports of peers, and the saved state."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Annotated

from pydantic import Strict

from gslb.common.report_fields import Entries, Name, OrDefault, Quantity, ReportField, declare_field
from gslb.control.balancing.servers.responses import PartialSettings
from gslb.model import State
from gslb.model.autoscaling import POOL_SERVERS_MAX

REPORTED_POOLS_MAX = 1000  # as many as a region can have

Address = tuple[str, int]


@dataclass(frozen=True, slots=True)
class PoolServer:
    """A server of a pool, as control sees it.

    Attributes:
        active: The number of its active requests.
        created_at: When it was registered, in Unix seconds; 0 if it is in the configuration.
    """

    server_id: str
    host: str
    port: int
    state: State = State.UP
    draining: bool = False
    active: int = 0
    created_at: float = 0.0

    @property
    def address(self) -> Address:
        return self.host, self.port

    @property
    def is_configured(self) -> bool:
        """Whether the server comes from the configuration, rather than from a registration."""
        return not self.created_at


@dataclass(frozen=True, slots=True)
class ListedServer:
    """A server in a response of the driver."""

    server_id: str
    address: Address
    settings: PartialSettings = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class PeerPool:
    """What a node reports about a pool to the other nodes of its region.

    Attributes:
        load: Its active requests, and its requests per second.
        draining: The servers that are being removed, and whether this node has drained each.
        down: The servers that fail its checks.
        has_local_servers: Whether its driver lists servers on loopback, which the registry doesn't share.
    """

    load: OrDefault[tuple[Quantity, Quantity]] = (0.0, 0.0)
    draining: Annotated[Mapping[Name, bool], Entries(POOL_SERVERS_MAX)] = field(
        default_factory=dict
    )
    down: Annotated[tuple[Name, ...], Entries(POOL_SERVERS_MAX)] = ()
    has_local_servers: Annotated[bool, Strict()] = False


SCALING: ReportField[Mapping[str, PeerPool]] = declare_field(
    "scaling",
    Annotated[Mapping[Name, PeerPool], Entries(REPORTED_POOLS_MAX)],
    default={},
    from_any_region=False,
    readers="region",
    is_urgent=False,
)


@dataclass(frozen=True, slots=True)
class SavedPool:
    """The ids of a pool's servers that come from the driver, and of those in a special state."""

    servers: frozenset[str] = frozenset()
    draining: frozenset[str] = frozenset()
    booting: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class SavedScaling:
    """The file `scaling` in the state directory.

    Attributes:
        peers: The region's other nodes that may be running.
    """

    pools: Mapping[str, SavedPool] = field(default_factory=dict)
    peers: tuple[str, ...] = ()
