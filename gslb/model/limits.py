"""The settings of rate limits, concurrency limits and load shedding."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Annotated, Literal

from annotated_types import Ge, Le

from gslb.model.access import NetworkSet
from gslb.model.keys import NullIs, doc
from gslb.model.types import FieldName
from gslb.model.units import Share

CONCURRENCY_MAX = 1_000_000
Priority = Literal["critical", "normal", "batch"]


@dataclass(frozen=True, slots=True)
class RateLimit:
    """A limit of ``count`` requests in ``period_s`` seconds, for each key.

    Attributes:
        key: "all", "route", or a key that balancer/request_key.py supports.
        burst: The size of the token bucket: how many requests may arrive at once.
        scope: "local" if each node counts by itself, "shared" if nodes count together in Redis.
        prefix: The length of the IPv6 prefix that counts as one client.
        status: The HTTP status with which a request over the limit is refused.
    """

    name: str
    key: str
    count: int
    period_s: float
    burst: int
    algorithm: Literal["token_bucket", "sliding_window"] = "token_bucket"
    scope: Literal["local", "shared"] = "local"
    prefix: int = 64
    status: int = 429

    @property
    def rate(self) -> float:
        """The requests per second."""
        return self.count / self.period_s


@dataclass(frozen=True, slots=True)
class Adaptive:
    """A concurrency limit that adapts to the latency."""

    limit_min: Annotated[int, Ge(1), Le(CONCURRENCY_MAX), doc("the lowest limit", name="min")] = 10
    limit_max: Annotated[int, Ge(1), Le(CONCURRENCY_MAX), doc("the highest limit", name="max")] = (
        1000
    )

    def __post_init__(self) -> None:
        if self.limit_min > self.limit_max:
            raise ValueError("min is greater than max: write the smaller one as min")


@dataclass(frozen=True, slots=True)
class ConcurrencyLimit:
    """A limit on a node's concurrent requests: fixed at ``limit_max``, or ``adaptive``."""

    name: str
    limit_max: int = 0
    adaptive: Adaptive | None = None


@dataclass(frozen=True, slots=True)
class Shedding:
    """Which requests are refused first under overload."""

    normal: Annotated[
        Share, doc("the share of a concurrency limit that `normal` and `batch` requests may use")
    ] = 0.9
    batch: Annotated[
        Share, doc("the share of a concurrency limit that `batch` requests may use")
    ] = 0.7
    header: Annotated[
        FieldName,
        NullIs(""),
        doc(
            "a header field that lowers a request's priority; from a trusted proxy it may also "
            "raise it"
        ),
    ] = ""

    def __post_init__(self) -> None:
        if not 0 < self.batch <= self.normal <= 1:
            raise ValueError(
                "the shares are not in ascending order: write 0% < batch <= normal <= 100%"
            )


@dataclass(frozen=True, slots=True)
class Limits:
    """All limits of a balancer.

    Attributes:
        rates: The rate limits, by name.
        concurrency: The concurrency limits, by name.
        for_all: The names of the limits that apply to every request.
        shedding: The settings of load shedding, or None if it is off.
        exempt: The clients to which a limit doesn't apply, by its name.
    """

    rates: dict[str, RateLimit] = field(default_factory=dict)
    concurrency: dict[str, ConcurrencyLimit] = field(default_factory=dict)
    for_all: tuple[str, ...] = ()
    shedding: Shedding | None = None
    exempt: dict[str, NetworkSet] = field(default_factory=dict)

    @property
    def names(self) -> tuple[str, ...]:
        return (*self.rates, *self.concurrency)
