"""The value types of autoscaling: servers, start requests, and the reports of peers.

A machine is a server that a driver has started. machine_journal.py keeps requests and machines.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Annotated

from annotated_types import Ge, Le, MaxLen, Predicate
from pydantic import Strict

from gslb.common.report_fields import (
    Entries,
    Name,
    OrDefault,
    Quantity,
    ReportField,
    Row,
    UnixSeconds,
    declare_field,
)
from gslb.control.servers.responses import PartialSettings
from gslb.model import State

REPORTED_POOLS_MAX = 1000  # as many as a region can have
REPORTED_ROWS_MAX = 150  # start requests and machines in one report
COUNT_MAX = 1000  # servers in one start request
ID_MAX = 1024  # characters

ReportedId = Annotated[str, Strict(), MaxLen(ID_MAX)]
ServerCount = Annotated[int, Strict(), Ge(1), Le(COUNT_MAX)]
Address = tuple[str, int]
Refusal = Callable[[Address], str]  # returns why a machine can't have an address; "" if it can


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
    def is_configured(self) -> bool:
        """Whether the server comes from the configuration, rather than from a registration."""
        return not self.created_at


@dataclass(frozen=True, slots=True)
class OfferedServer:
    """A server in a response of the driver.

    Attributes:
        request_id: The id of the request that started it, if the driver knows it.
    """

    server_id: str
    host: str
    port: int
    request_id: str = ""
    settings: PartialSettings = field(default_factory=dict)

    def __str__(self) -> str:
        return f"{self.server_id} at {self.host} port {self.port}"


@dataclass(slots=True)
class StartRequest:
    """A request to start `count` servers: an `up` call, which may be sent several times."""

    id: str
    count: int
    created_at: float  # Unix seconds
    at: float  # the time of the last attempt
    replaces: list[str] = field(default_factory=list)  # the ids of dead servers
    is_open: bool = True  # no response has settled it
    found: int = 0  # servers that it is known to have started
    missing: int = 0  # additional servers that it may have started
    passed: bool = False  # one of them has passed a health check
    tries: int = 0
    retry_at: float = 0.0
    listed: bool = False  # a list has succeeded since the last attempt
    calling: bool = False  # a call is in progress

    def shifted(self, offset_s: float) -> StartRequest:
        """Return a copy for another clock, without the state of the current attempt."""
        return replace(
            self,
            at=self.at + offset_s,
            replaces=list(self.replaces),
            retry_at=0.0,
            listed=False,
            calling=False,
        )


@dataclass(slots=True)
class Machine:
    """A server that the driver has started."""

    server_id: str
    host: str
    port: int
    request_id: str = ""  # the id of the request that started it
    settings: PartialSettings = field(default_factory=dict)
    terminating: bool = False  # it drains until `until`, and is then deregistered and stopped
    dismissed: bool = False  # an operator removed it from the pool
    terminated: bool = False  # the driver stopped it at `until`; the entry is kept for a while
    until: float = 0.0
    tries: int = 0  # consecutive `terminate` calls that failed
    retry_at: float = 0.0
    settled_at: float | None = None  # when all workers have stopped sending requests to it
    calling: bool = False  # a `terminate` call is in progress
    reason: str = ""  # the error of the last `terminate` call

    @property
    def address(self) -> Address:
        return self.host, self.port

    @property
    def termination_id(self) -> str:
        """The id of its `terminate` call, which is the same for all attempts and on all nodes."""
        return f"{self.request_id}/{self.server_id}"

    def shifted(self, offset_s: float) -> Machine:
        """Return a copy for another clock, without the state of the current attempt."""
        return replace(
            self,
            until=self.until + offset_s,
            retry_at=0.0,
            settled_at=None,
            calling=False,
            reason="",
        )


@dataclass(frozen=True, slots=True)
class PeerStartRequest:
    """A start request of another node of the region. Up to `running` of its servers exist."""

    id: ReportedId
    count: ServerCount
    created_at: UnixSeconds
    running: ServerCount


ReportedRequest = Annotated[
    Row[PeerStartRequest], Predicate(lambda request: request.running <= request.count)
]


@dataclass(frozen=True, slots=True)
class PeerPool:
    """What another node of the region reports about a pool.

    Attributes:
        load: Its active requests, and its requests per second.
        start_requests: Its start requests whose servers may be running.
        terminating: The server id and the request id of each machine that is being removed.
    """

    load: OrDefault[tuple[Quantity, Quantity]] = (0.0, 0.0)
    start_requests: OrDefault[
        Annotated[tuple[ReportedRequest, ...], Entries(REPORTED_ROWS_MAX)]
    ] = ()
    terminating: OrDefault[
        Annotated[tuple[tuple[ReportedId, ReportedId], ...], Entries(REPORTED_ROWS_MAX)]
    ] = ()


SCALING: ReportField[Mapping[str, PeerPool] | None] = declare_field(
    "scaling",
    Annotated[Mapping[Name, PeerPool], Entries(REPORTED_POOLS_MAX)],
    default=None,
    from_any_region=False,
)


@dataclass(frozen=True, slots=True)
class ScalingPeers:
    """The other nodes of the region that scale the same pool.

    Attributes:
        leader: The node that calls the driver; "" if it is this node.
        count: The number of other nodes.
        start_requests: Their start requests.
        terminating: The server id and the request id of each machine that is being removed.
    """

    leader: str = ""
    count: int = 0
    start_requests: tuple[PeerStartRequest, ...] = ()
    terminating: frozenset[tuple[str, str]] = frozenset()

    @property
    def is_follower(self) -> bool:
        """Whether another node calls the driver, so that this node must not."""
        return bool(self.leader)


@dataclass(frozen=True, slots=True)
class SavedJournal:
    """The journal of one pool on disk. `at` and `until` are relative to the time of saving."""

    start_requests: tuple[StartRequest, ...]
    machines: tuple[Machine, ...]


@dataclass(frozen=True, slots=True)
class SavedScaling:
    """The file `scaling` in the state directory.

    Attributes:
        peers: The region's other nodes when the store was last reachable.
    """

    pools: Mapping[str, SavedJournal] = field(default_factory=dict)
    peers: tuple[str, ...] = ()
