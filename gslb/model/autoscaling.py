"""The settings of autoscaling."""

from dataclasses import dataclass
from typing import Annotated

from annotated_types import Ge, Le

from gslb.model.hooks import Hook
from gslb.model.keys import Hint, NullIs, doc
from gslb.model.types import PositiveShare, ShortTime
from gslb.model.units import Duration, DurationRange

POOL_SERVERS_MAX = 10_000
Pause = Annotated[Duration, DurationRange("0s", "1d")]


@dataclass(frozen=True, slots=True)
class Thresholds:
    """When servers are added or removed.

    Thresholds apply to the load of one server, averaged over `window`. Omitted ones are ignored.
    """

    cpu: Annotated[
        PositiveShare,
        NullIs(0.0),
        doc(
            "used CPU, as servers report it (`endpoint-load-metrics`, see docs/reference/algorithms.md)"
        ),
    ] = 0.0
    connections: Annotated[float, Ge(0.01), Le(1_000_000), NullIs(0.0), doc("running requests")] = (
        0.0
    )
    requests: Annotated[float, Ge(0.01), Le(1_000_000), NullIs(0.0), doc("requests a second")] = 0.0
    latency_s: Annotated[ShortTime, NullIs(0.0), doc("mean response time")] = 0.0


@dataclass(frozen=True, slots=True)
class Cooldown:
    """Pauses after a change."""

    up_s: Annotated[
        Pause, doc("from one scale-up to the next: longer than a server takes to start")
    ] = 60.0
    down_s: Annotated[Pause, doc("from any change to the next scale-down")] = 300.0


@dataclass(frozen=True, slots=True)
class ScalingStep:
    """The size of one change."""

    up: Annotated[int, Ge(1), Le(1000), doc("the maximum number of servers to add at once")] = 4
    down: Annotated[
        int, Ge(1), Le(1000), doc("the maximum number of servers to remove at once")
    ] = 1


@dataclass(frozen=True, slots=True)
class ScalingRule:
    """Autoscaling: when a pool gets more or fewer servers, and what starts them."""

    min: Annotated[
        int,
        Ge(1),
        Le(POOL_SERVERS_MAX),
        Hint(default="`1`"),
        doc("the minimum number of servers, including the configured ones"),
    ]
    max: Annotated[
        int,
        Ge(1),
        Le(POOL_SERVERS_MAX),
        doc("the maximum number of servers, including the configured ones"),
    ]
    up: Annotated[Thresholds, doc("add servers if any of these is exceeded")]
    down: Annotated[
        Thresholds, Hint(default="never"), doc("remove servers if the load is below all of these")
    ]
    driver: Annotated[Hook, doc("what starts and stops servers: `webhook` or `exec`")]
    window_s: Annotated[
        Duration, DurationRange("1s", "1h"), doc("the load is averaged over this time")
    ] = 60.0
    cooldown: Annotated[Cooldown, doc("pauses after a change")] = Cooldown()
    step: Annotated[ScalingStep, doc("the size of one change")] = ScalingStep()
    drain_s: Annotated[Pause, doc("time for a removed server to finish its requests")] = 60.0

    @property
    def by_cpu(self) -> bool:
        """Whether the rule needs the CPU usage that servers report."""
        return bool(self.up.cpu or self.down.cpu)
