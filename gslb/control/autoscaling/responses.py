"""The body of a call to a scaling driver, and the response of `GET /scaling`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated, Literal

from gslb.model.keys import doc

EventResult = Literal["done", "failed"]


@dataclass(frozen=True, slots=True)
class DriverServer:
    """A server that the driver has started."""

    server_id: str
    host: str
    port: int


@dataclass(frozen=True, slots=True, kw_only=True)
class DriverCall:
    """The JSON object that a driver receives. See docs/scaling.md."""

    id: Annotated[str, doc("identifies the operation; it stays the same when a call is retried")]
    at: Annotated[str, doc("the time, in ISO 8601")]
    region: str
    node: str
    pool: str
    action: Annotated[str, doc("up, terminate or list; in an event, also down")]
    count: Annotated[int, doc("the number of servers to start or to remove")]
    servers: Annotated[int | None, doc("with up and down: the current number of servers")]
    desired: Annotated[int | None, doc("with up and down: the desired number of servers")]
    reason: Annotated[str | None, doc("with up and down: the reason for the decision")]
    trace: Annotated[Sequence[str], doc("with up and down: one line for each metric")]
    server: Annotated[DriverServer | None, doc("with terminate: the server to stop")]


@dataclass(frozen=True, slots=True, kw_only=True)
class ScalingEvent(DriverCall):
    """A completed call to the driver, or a decision to scale down."""

    result: EventResult
    outcome: Annotated[str, doc("what happened to the servers, or the error")]


@dataclass(frozen=True, slots=True)
class RunningMachine(DriverServer):
    """A server that the driver has started for gslb."""

    request_id: Annotated[str, doc("the id of the `up` call that started it")]
    terminating: bool


@dataclass(frozen=True, slots=True)
class UnknownMachine(DriverServer):
    """A server that the driver lists, but that gslb didn't start."""

    request_id: Annotated[str, doc("the id with which the driver lists it, if any")]


@dataclass(frozen=True, slots=True, kw_only=True)
class PoolLoad:
    """The size of a pool, its load, and the remaining cooldowns."""

    servers: Annotated[int | None, doc("excluding those that are being removed")]
    active: Annotated[int | None, doc("the servers that receive requests")]
    min: int
    max: int
    means: Annotated[Mapping[str, float | None], doc("each metric's mean per server")]
    window_s: Annotated[float, doc("the time that the means cover so far")]
    up_after_s: Annotated[float, doc("the remaining cooldown before scaling up")]
    down_after_s: Annotated[float, doc("the remaining cooldown before scaling down")]


@dataclass(frozen=True, slots=True, kw_only=True)
class PoolScaling(PoolLoad):
    """The autoscaling state of one pool."""

    machines: Sequence[RunningMachine]
    missing: Annotated[int, doc("servers that were requested and may exist, but were never seen")]
    unknown: Sequence[UnknownMachine]
    terminating: Annotated[Sequence[str], doc("the ids of the servers that are being removed")]
    retry_after_s: Annotated[float, doc("the time until a failed `up` call may be retried")]
    suspended_reason: Annotated[str, doc("why scaling is suspended; empty if it isn't")]
    leader: Annotated[str, doc("the node that calls the driver; empty if it is this node")]
    problems: Sequence[str]


@dataclass(frozen=True, slots=True)
class ScalingOverview:
    """The autoscaled pools of a region node, and the recent events, newest first."""

    pools: Mapping[str, PoolScaling]
    events: Sequence[ScalingEvent]
