"""The value types of autoscaling: servers, start requests, and the reports of peers. Core.

A machine is a server that a driver has started. machine_journal.py keeps requests and machines.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, fields
from typing import Annotated, Any, TypeVar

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


@dataclass(frozen=True, slots=True)
class OfferedServer:
    """A server in a response of the driver.

    Attributes:
        order: The id of the request that started it, if the driver knows it.
    """

    server_id: str
    host: str
    port: int
    order: str = ""
    settings: Mapping[str, Any] = field(default_factory=dict)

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


@dataclass(slots=True)
class Machine:
    """A server that the driver has started."""

    server_id: str
    host: str
    port: int
    order: str = ""  # the id of the request that started it
    settings: dict[str, Any] = field(default_factory=dict)
    leaving: bool = False  # it drains until `until`, and is then deregistered and terminated
    dismissed: bool = False  # an operator removed it from the pool
    ended: bool = False  # the driver terminated it at `until`; the entry is kept for a while
    until: float = 0.0
    tries: int = 0  # consecutive `end` calls that failed
    retry_at: float = 0.0
    settled_at: float | None = None  # when all workers have stopped sending requests to it
    calling: bool = False  # an `end` call is in progress
    reason: str = ""  # the error of the last `end` call

    @property
    def address(self) -> Address:
        return self.host, self.port

    @property
    def end_id(self) -> str:
        """The id of its `end` call, which is the same for all attempts and on all nodes."""
        return f"{self.order}/{self.server_id}"


@dataclass(frozen=True, slots=True)
class PeerStartRequest:
    """A start request of another node of the region. Up to `running` of its servers exist."""

    id: ReportedId
    count: ServerCount
    created_at: UnixSeconds
    running: ServerCount


ReportedOrder = Annotated[
    Row[PeerStartRequest], Predicate(lambda order: order.running <= order.count)
]


@dataclass(frozen=True, slots=True)
class PeerPool:
    """What another node of the region reports about a pool.

    Attributes:
        load: Its active requests, and its requests per second.
        orders: Its start requests whose servers may be running.
        leaving: The server id and the request id of each machine that is being removed.
    """

    load: OrDefault[tuple[Quantity, Quantity]] = (0.0, 0.0)
    orders: OrDefault[Annotated[tuple[ReportedOrder, ...], Entries(REPORTED_ROWS_MAX)]] = ()
    leaving: OrDefault[
        Annotated[tuple[tuple[ReportedId, ReportedId], ...], Entries(REPORTED_ROWS_MAX)]
    ] = ()


SCALING: ReportField[Mapping[str, PeerPool] | None] = declare_field(
    "scaling", Annotated[Mapping[Name, PeerPool], Entries(REPORTED_POOLS_MAX)], default=None
)


@dataclass(frozen=True, slots=True)
class ScalingPeers:
    """The other nodes of the region that scale the same pool.

    Attributes:
        leader: The node that calls the driver; "" if it is this node.
        count: The number of other nodes.
        orders: Their start requests.
        leaving: The server id and the request id of each machine that is being removed.
    """

    leader: str = ""
    count: int = 0
    orders: tuple[PeerStartRequest, ...] = ()
    leaving: frozenset[tuple[str, str]] = frozenset()


T = TypeVar("T", StartRequest, Machine)
_EXAMPLES: Mapping[type, Any] = {
    StartRequest: StartRequest("", 0, 0.0, 0.0),
    Machine: Machine("", "", 0),
}
_UNSAVED = {"retry_at", "listed", "calling", "settled_at", "reason"}


def to_row(entry: StartRequest | Machine) -> dict[str, Any]:
    """Returns the persistent fields of a start request or a machine as JSON."""
    return {
        field.name: getattr(entry, field.name)
        for field in fields(entry)
        if field.name not in _UNSAVED
    }


def from_row(kind: type[T], row: Mapping[str, Any]) -> T:
    """Restores the result of `to_row`.

    Raises:
        LookupError, TypeError: If a field is missing or has the wrong type.
    """
    example = _EXAMPLES[kind]
    values = {name: row[name] for name in to_row(example)}
    for name, value in values.items():
        expected = type(getattr(example, name))
        if type(value) is not expected and not (expected is float and type(value) is int):
            raise TypeError(f"{name} is {value!r}")
    return kind(**values)
