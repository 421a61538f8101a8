"""Keeps the state of a region that seems down, as long as this observer may be the one at fault.

If all probes fail at once, a common cause is likely: the path of the check, its certificate, or
this observer's network. So a region that is evaluated as down keeps its state until another region
has answered a probe. docs/reference/region-states.md#when-all-regions-fail-at-once has the rules.

For example, eu-west stops responding at 0 s, and is evaluated as down at 1 s. If us-east answers a
probe at 1 s, this observer's probes work, and eu-west goes down at once. If no other region
answers, eu-west gets a *grace period*: it stays up for `probe.grace_period`, until 31 s.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace

from gslb.model import RegionStatus, State

# An answer that arrives this soon after a region began to fail may have been sent before that.
IN_FLIGHT_S = 0.3


@dataclass(frozen=True, slots=True)
class LastProbes:
    """The recent probes of a region.

    Attributes:
        answered_at: When the region last answered a probe; None if it never has.
        failing_since: When the first missing response after that was due; None if there is none.
    """

    answered_at: float | None = None
    failing_since: float | None = None

    def answered_since(self, then: float) -> bool:
        """Whether the region was up after `then`."""
        return self.answered_at is not None and self.answered_at >= then + IN_FLIGHT_S


@dataclass(slots=True)
class MassFailureGuard:
    """Keeps an observer that has lost its network from taking all regions down.

    `RegionHealth.evaluate` passes all region statuses through `apply`. A region that has just gone
    down keeps its previous state if its failure isn't credible yet.

    Attributes:
        grace_period_s: How long a region keeps its state at most.
        together_s: The duration of a round of probes, in which all failures with the same cause are
            noticed.
        in_grace_period: The regions that keep their state now, each with the reason for the alert.
    """

    grace_period_s: float = 30.0
    together_s: float = 2.0
    in_grace_period: dict[str, str] = field(default_factory=dict)
    # The states that `apply` last returned.
    _previous_states: dict[str, State] = field(default_factory=dict)
    _down_since: dict[str, float] = field(default_factory=dict)  # when first evaluated as down

    def apply(
        self,
        statuses: Mapping[str, RegionStatus],
        probes: Mapping[str, LastProbes],
        now: float,
        *,
        reported: Collection[str] = (),
    ) -> dict[str, RegionStatus]:
        """Return `statuses`, with the previous state for each region in its grace period.

        Args:
            statuses: The status of each region according to the evidence.
            probes: The recent probes of each region.
            now: The time in seconds.
            reported: The regions whose self-report says that they have no servers.
        """
        newly_down = {
            name
            for name, status in statuses.items()
            if status.state is State.DOWN and self._was_not_down(name) and name not in reported
        }
        self._down_since = {name: self._down_since.get(name, now) for name in newly_down}
        result = dict(statuses)
        self.in_grace_period = {}
        for name, down_since in sorted(self._down_since.items()):
            others = [probes[other] for other in statuses if other != name]
            since = probes[name].failing_since or down_since

            # An answer from another region proves that this observer's own network works.
            is_online = not others or any(other.answered_since(since) for other in others)
            if is_online or now - down_since >= self.grace_period_s:
                continue
            doubt = "no other region responds either, so the probes may be at fault"
            reason = f"{statuses[name].reason}; but {doubt}"
            # Don't alert at once: the next probes of the other regions may settle it.
            if now - down_since >= self.together_s:
                self.in_grace_period[name] = reason
            result[name] = replace(
                statuses[name],
                state=self._previous_states[name],
                reason=f"failover delayed: {reason}",
                changes_in_s=0.0,
            )
        self._previous_states = {name: status.state for name, status in result.items()}
        return result

    def _was_not_down(self, name: str) -> bool:
        """Whether a region that is down now was in another state before."""
        return self._previous_states.get(name, State.DOWN) is not State.DOWN
