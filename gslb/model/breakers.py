"""The settings and states of circuit breakers and slow start.

The settings are part of the Plan. The control process holds the states, and sends them to the
workers in the Status.
"""

from dataclasses import dataclass
from enum import StrEnum
from typing import Annotated

from annotated_types import Ge, Le

from gslb.model.keys import NullIs, doc
from gslb.model.types import LongTime, Percentage, PositiveShare
from gslb.model.units import Duration, DurationRange


@dataclass(frozen=True, slots=True)
class BreakerRule:
    """A circuit breaker: when a failing server stops getting requests, and how it recovers."""

    failures: Annotated[
        int,
        Ge(0),
        Le(10_000),
        doc(
            "failures that open the breaker, in a row or within `window`; 0: only `error_rate` "
            "opens it"
        ),
    ] = 5
    window_s: Annotated[
        LongTime,
        NullIs(0.0),
        doc(
            "count failures within this time; default: failures in a row, and `error_rate` within "
            "10s"
        ),
    ] = 0.0
    error_rate: Annotated[
        PositiveShare,
        NullIs(0.0),
        doc("the share of failed requests, of at least 20 within the window, that also opens it"),
    ] = 0.0
    open_for_s: Annotated[
        LongTime, doc("how long it stays open; doubled, up to 8 times, while probes fail")
    ] = 30.0
    half_open_probes: Annotated[
        int,
        Ge(1),
        Le(1000),
        doc("the maximum number of concurrent requests, per node, that probe a half-open server"),
    ] = 1
    half_open_successes: Annotated[int, Ge(1), Le(1000), doc("successful probes that close it")] = 1
    ramp_s: Annotated[
        Duration,
        DurationRange("0s", "1h"),
        doc("how long a server's share then takes to grow back; 0s: no time"),
    ] = 10.0
    max_open: Annotated[
        Percentage,
        doc(
            "the share of a pool's healthy servers whose breakers may be open, rounded down. With "
            "100%, one broken URL can take out the pool"
        ),
    ] = 0.5

    def __post_init__(self) -> None:
        """Raise `ValueError` if nothing can open the breaker."""
        if not self.failures and not self.error_rate:
            raise ValueError(
                "this breaker can never open: write failures: 1 or more, or an error_rate"
            )


@dataclass(frozen=True, slots=True)
class SlowStart:
    """How the share of a new or recovered server grows; not at the balancer's own start."""

    window_s: Annotated[LongTime, doc("the time until the server has its full share")] = 30.0


class BreakerPhase(StrEnum):
    """Whether a server gets requests: all, none, or a few probes."""

    CLOSED = "closed"
    OPEN = "open"
    HALF_OPEN = "half_open"


@dataclass(frozen=True, slots=True)
class BreakerState:
    """The state of one server's breaker.

    Attributes:
        phase: Whether it is closed, open or half-open.
        epoch: Increases with every change of phase, so that results of older requests are ignored.
        reason: The reason for the phase.
        since_s: When the phase changed, on this host's monotonic clock.
    """

    phase: BreakerPhase
    epoch: int
    reason: str = ""
    since_s: float = 0.0
