"""The traffic weight of a region, and the spillover of a pool."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Annotated, NamedTuple

from gslb.model.keys import doc


@dataclass(frozen=True, slots=True)
class Factor:
    """One factor of a TrafficWeight."""

    value: Annotated[float, doc("from 0 to 1")] = 1.0
    reason: Annotated[str, doc("why it is below 1, or why it is ignored")] = ""

    def __str__(self) -> str:
        percent = f"{100 * self.value:.0f} %"
        return f"{percent} ({self.reason})" if self.reason else percent


@dataclass(frozen=True, slots=True)
class TrafficWeight:
    """The fraction of its usual clients that a region serves: the product of four factors."""

    weight: Annotated[Factor, doc("by overrides")] = Factor()
    health: Annotated[Factor, doc("by the healthy servers or targets")] = Factor()
    slow_start: Annotated[Factor, doc("after an outage")] = Factor()
    passive_health: Annotated[Factor, doc("by errors, slowness and load")] = Factor()
    dns_passive_health: Annotated[
        float, doc("passive health as DNS applies it, with a delay; the region forwards the rest")
    ] = 1.0
    is_outage: Annotated[
        bool, doc("whether errors are so severe that clients may leave the regions of their rules")
    ] = False

    @property
    def total(self) -> float:
        return (
            self.weight.value
            * self.health.value
            * self.slow_start.value
            * self.passive_health.value
        )

    @property
    def in_dns(self) -> float:
        """The fraction of its clients that DNS and the front door send to the region."""
        return (
            self.weight.value * self.health.value * self.slow_start.value * self.dns_passive_health
        )

    @property
    def factors(self) -> dict[str, Factor]:
        """The factors by their names for people."""
        return {
            "weight": self.weight,
            "health": self.health,
            "slow start": self.slow_start,
            "passive health": self.passive_health,
        }

    def for_steering(self) -> TrafficWeight:
        """Return only what the answers of DNS and the front door depend on."""
        if self is FULL_WEIGHT:
            return self
        return TrafficWeight(
            Factor(self.weight.value),
            Factor(self.health.value),
            Factor(self.slow_start.value),
            dns_passive_health=self.dns_passive_health,
            is_outage=self.is_outage and self.dns_passive_health < 1.0,
        )

    def __str__(self) -> str:
        lowered = (f"{name} {one}" for name, one in self.factors.items() if one.value < 1.0)
        return str(Factor(self.total, ", ".join(lowered)))


FULL_WEIGHT = TrafficWeight()


class SpilloverCause(StrEnum):
    """Why a pool sends clients to other regions."""

    ERRORS = "errors"
    SLOW = "slow"
    CAPACITY = "capacity"
    RETURNING = "returning"

    @property
    def predicate(self) -> str:
        """What follows the name of the region in a sentence."""
        return _PREDICATES[self]


_PREDICATES = {
    SpilloverCause.ERRORS: "fails requests",
    SpilloverCause.SLOW: "is slow",
    SpilloverCause.CAPACITY: "is at its capacity",
    SpilloverCause.RETURNING: "is taking its clients back",
}


class ServicePool(NamedTuple):
    """The requests of one service to one pool. `service` is "" if it is unknown."""

    service: str
    pool: str

    @property
    def label(self) -> str:
        """The service, or else the pool, for people."""
        return self.service or f"pool {self.pool}"


class Destination(NamedTuple):
    """A region that gets clients of this one.

    Attributes:
        weight: The fraction of the client networks that it may get from here.
        round_trip_s: A request that is forwarded there is slow only after this much more time.
    """

    weight: float = 1.0
    round_trip_s: float = 0.0


@dataclass(frozen=True, slots=True)
class PoolSpillover:
    """The passive health of one service in one pool of this node, and the resulting spillover.

    Attributes:
        score: The rate of failed or slow requests, averaged over client networks, from 0 to 1.
        failed: The same if only failures count.
        weight: The fraction of the networks that the pool keeps.
        dns_weight: The fraction of the service's clients that DNS should send to the region.
        is_outage: Whether clients may leave the regions of their rules; see steering/spillover.py.
        is_trial: The destinations are still being tested, so no sticky session moves.
        only_networks: If there are any, no other network is forwarded.
        destinations: Where the other networks are forwarded, by region. Empty if none are.
        is_full: The pool has no room for the clients of other regions; see health/passive/full_pool.py.
        is_failing: It has an outage that no single client can cause. It keeps further clients away.
        is_brief: It is failing, but that hasn't lasted for `outage.for`.
    """

    score: float = 0.0
    failed: float = 0.0
    weight: float = 1.0
    dns_weight: float = 1.0
    cause: SpilloverCause = SpilloverCause.ERRORS
    is_outage: bool = False
    is_trial: bool = False
    only_networks: frozenset[int] = frozenset()
    destinations: Mapping[str, Destination] = field(default_factory=dict)
    is_full: bool = False
    is_failing: bool = False
    is_brief: bool = False
