"""The body of a call to a scaling driver, and the response of `GET /scaling`."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated

from gslb.model.keys import doc


@dataclass(frozen=True, slots=True, kw_only=True)
class DriverCall:
    """The JSON object that a driver receives. See docs/howto/servers.md."""

    region: str
    pool: str
    drained: Annotated[Sequence[str], doc("the ids of the servers to stop")]
    desired: Annotated[int | None, doc("then start servers until so many exist; null: start none")]


@dataclass(frozen=True, slots=True, kw_only=True)
class ScalingEvent:
    """A decision to scale, or a call of the driver that has failed or asked for a change."""

    at: Annotated[str, doc("the time, in ISO 8601")]
    pool: str
    action: Annotated[str, doc("up, down, called or failed")]
    text: str
    trace: Annotated[Sequence[str], doc("with up and down: one line for each metric")]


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

    listed: Annotated[Sequence[str], doc("the ids of the driver's servers")]
    draining: Annotated[Sequence[str], doc("the ids of the servers that are being removed")]
    suspended_reason: Annotated[str, doc("why scaling is suspended; empty if it isn't")]
    leader: Annotated[str, doc("the node that decides; empty if it is this node")]
    problems: Sequence[str]


@dataclass(frozen=True, slots=True)
class ScalingOverview:
    """The autoscaled pools of a region node, and the recent events, newest first."""

    pools: Mapping[str, PoolScaling]
    events: Sequence[ScalingEvent]
