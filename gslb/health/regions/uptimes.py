"""Tracks which regions were up last, for `when_all_down: last_good`.

docs/reference/steering.md has the rule. A region is **good** from the moment it has been up for GOOD_S
without interruption until it is no longer up. The **fall** of a service is the last moment at which
one of its regions was good.

For example, ap-south fails at 12:10, eu-west at 12:25, and us-east at 12:30, which is the fall.
Clients then get the regions that were good in the 10 minutes before it: eu-west and us-east.

All edges find the same regions independently, because each measures the fall, and everything that
is compared with it, by its own observations. So it doesn't matter if another edge notices each loss
some seconds later, or has a different clock. Only a region whose time is that close to one of the
two limits may be evaluated differently.

`LostRegions` finds the regions that have recovered; `failback` decides when they get their clients
back.
"""

import math
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

from pydantic import FiniteFloat

from gslb.model import State

GOOD_S = 60.0
WINDOW_S = 600.0
AWAY_MAX_S = 120.0  # regions count as up during a restart if the last save is at most this old


@dataclass(frozen=True, slots=True)
class SavedUptimes:
    """Uptimes in the state directory. The durations end at `clock_s`, a Unix time.

    Attributes:
        up_for_s: By region, for how long it has been up.
        good_ago_s: By region, how long ago it was last good.
    """

    clock_s: FiniteFloat
    up_for_s: Mapping[str, FiniteFloat]
    good_ago_s: Mapping[str, FiniteFloat]


@dataclass(slots=True)
class Uptimes:
    """Records when each region was up, as one node saw it.

    `observe` is called with each evaluation of the regions. When all regions of a service are down,
    `good_before_fall` returns those that worked last. All times are on the monotonic clock.

    Attributes:
        up_since: For each region that is up, when it came up.
        good_at: The last moment at which each region was good.
        seen_at: The last moment at which any region was up.
    """

    up_since: dict[str, float] = field(default_factory=dict)
    good_at: dict[str, float] = field(default_factory=dict)
    seen_at: float = -math.inf

    def observe(self, up: Mapping[str, bool], out: Collection[str], now: float) -> None:
        """Record the current state of the regions.

        Args:
            up: Whether it is up, for each region of which there is fresh evidence.
            out: The regions that an operator has taken out of service.
            now: The time in seconds.
        """
        for name, is_up in up.items():
            if not is_up:
                self.up_since.pop(name, None)
                continue
            self.seen_at = now
            if now - self.up_since.setdefault(name, now) >= GOOD_S:
                self.good_at[name] = now
        for name in out:
            self.good_at.pop(name, None)

    def good_before_fall(self, names: Iterable[str]) -> tuple[str, ...]:
        """Return the regions of a service that were good within WINDOW_S before its fall."""
        times = {name: self.good_at[name] for name in names if name in self.good_at}
        first = max(times.values(), default=0.0) - WINDOW_S
        return tuple(name for name, good_at in times.items() if good_at >= first)

    # Across a restart

    def saved_state(self, now: float, clock_s: float) -> SavedUptimes:
        """Return the times in a form that can be saved. `clock_s` is the Unix time."""
        return SavedUptimes(
            clock_s,
            up_for_s={name: now - since for name, since in self.up_since.items()},
            good_ago_s={name: now - good_at for name, good_at in self.good_at.items()},
        )

    def restore(self, saved: SavedUptimes, now: float, clock_s: float) -> None:
        """Restore the result of `saved_state`. The restart doesn't interrupt a region's uptime."""
        away_s = max(0.0, clock_s - saved.clock_s)
        saved_at = now - away_s
        self.good_at = {name: saved_at - ago_s for name, ago_s in saved.good_ago_s.items()}
        self.up_since = {}
        if away_s < AWAY_MAX_S:
            self.up_since = {name: saved_at - for_s for name, for_s in saved.up_for_s.items()}
        self.seen_at = max(self.good_at.values(), default=-math.inf)


@dataclass(slots=True)
class LostRegions:
    """The regions that went down and haven't recovered yet, as one node saw it.

    A region that the node has never seen up isn't lost. The node may have started before its link
    or a firewall was open, while the region served its clients all the time.
    """

    names: set[str] = field(default_factory=set)
    seen_up: set[str] = field(default_factory=set)

    def restore(self, names: Collection[str]) -> None:
        """Restore the regions that went down in the node's last run, after it had seen them up."""
        self.names, self.seen_up = set(names), set(names)

    def keep_only(self, names: Iterable[str]) -> None:
        """Forget that it has seen any other region up, because those were removed."""
        self.seen_up.intersection_update(names)

    def observe(
        self, states: Mapping[str, State], agreed: Collection[str], passing: Iterable[str]
    ) -> list[str]:
        """Record the states of the regions, and return those that have recovered.

        Args:
            states: The states according to health, without overrides.
            agreed: The regions whose failure is confirmed, as by a second vantage. One of several
                observers must not keep clients away from a region that others see up.
            passing: The regions that this node's own checks see up. A state alone may be a saved one.
        """
        self.seen_up |= {name for name in passing if states.get(name) is State.UP}
        down = {name for name, state in states.items() if state is State.DOWN and name in agreed}
        self.names |= down & self.seen_up
        recovered = sorted(name for name in self.names if states.get(name) is State.UP)
        self.names -= {*recovered}
        return recovered
