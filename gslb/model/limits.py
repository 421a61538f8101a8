"""The settings of rate limits and concurrency limits."""

from dataclasses import dataclass, field
from typing import Literal

from gslb.model.access import NetworkSet

CONCURRENCY_MAX = 1_000_000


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
class ConcurrencyLimit:
    """A limit on a node's concurrent requests."""

    name: str
    limit_max: int


@dataclass(frozen=True, slots=True)
class Limits:
    """All limits of a balancer.

    Attributes:
        rates: The rate limits, by name.
        concurrency: The concurrency limits, by name.
        for_all: The names of the limits that apply to every request.
        exempt: The clients to which a limit doesn't apply, by its name.
    """

    rates: dict[str, RateLimit] = field(default_factory=dict)
    concurrency: dict[str, ConcurrencyLimit] = field(default_factory=dict)
    for_all: tuple[str, ...] = ()
    exempt: dict[str, NetworkSet] = field(default_factory=dict)

    @property
    def names(self) -> tuple[str, ...]:
        return (*self.rates, *self.concurrency)
