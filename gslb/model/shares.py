"""The share of its clients that a pool keeps. See docs/concepts/outcomes.md."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import NamedTuple


class ShareCause(StrEnum):
    """Why a pool keeps only a share of its clients."""

    ERRORS = "errors"
    SLOW = "slow"
    CAPACITY = "capacity"
    RETURNING = "returning"

    @property
    def predicate(self) -> str:
        """What follows the name of the region in a sentence."""
        return _PREDICATES[self]


_PREDICATES = {
    ShareCause.ERRORS: "fails requests",
    ShareCause.SLOW: "is slow",
    ShareCause.CAPACITY: "is at its capacity",
    ShareCause.RETURNING: "is taking its clients back",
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
        share: The share of the client networks that it may get from here.
        round_trip_s: A request that is forwarded there is slow only after this much more time.
    """

    share: float = 1.0
    round_trip_s: float = 0.0


@dataclass(frozen=True, slots=True)
class PoolShare:
    """How the clients of one service fare in one pool of this node, and what is done about it.

    Attributes:
        score: The mean share of bad outcomes of their networks, from 0 to 1.
        failed: The same if only failures count.
        share: The share of the networks that the pool keeps.
        dns_share: The share of the service's clients that DNS should send to the region.
        is_outage: Whether clients may leave the regions of their rules; see steering/spillover.py.
        is_trial: It is not known yet whether they fare better elsewhere, so no session moves.
        trial_networks: If there are any, no other network is forwarded.
        destinations: Where the other networks are forwarded, by region. Empty if none are.
    """

    score: float = 0.0
    failed: float = 0.0
    share: float = 1.0
    dns_share: float = 1.0
    cause: ShareCause = ShareCause.ERRORS
    is_outage: bool = False
    is_trial: bool = False
    trial_networks: frozenset[int] = frozenset()
    destinations: Mapping[str, Destination] = field(default_factory=dict)
