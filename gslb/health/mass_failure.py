"""Holds the state of regions that fail together, since the probes may be at fault.

A common cause is likely: the path of the check, its certificate, or this observer's network. So a
region that is evaluated as down keeps its state as long as no other region has answered a probe
since its first failure, or too much of the capacity would be withdrawn. Compare Envoy's panic
threshold. docs/reference/health.md#mass-failures has the rules.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace

from gslb.model import RegionStatus, State

# An answer that arrives this soon after a region began to fail may have been sent before that.
IN_FLIGHT_S = 0.3
# The largest share of the capacity that one observer's probes may take down together.
WITHDRAW_MAX = 0.5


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
    """Limits how much capacity the probes of one observer can withdraw at once.

    `RegionHealth.evaluate` passes all region statuses through `hold`. A region that has just gone
    down is "held" in its previous state if its failure isn't credible yet.

    Attributes:
        hold_s: How long a region is held at most.
        together_s: The duration of a round of probes, in which all failures with the same cause are
            noticed.
        held: The regions that are held now, each with the reason for the alert.
    """

    hold_s: float = 30.0
    together_s: float = 2.0
    held: dict[str, str] = field(default_factory=dict)
    # The states that `hold` last returned.
    _previous_states: dict[str, State] = field(default_factory=dict)
    _down_since: dict[str, float] = field(default_factory=dict)  # when first evaluated as down

    def hold(
        self,
        statuses: Mapping[str, RegionStatus],
        capacities: Mapping[str, float],
        probes: Mapping[str, LastProbes],
        now: float,
        *,
        reported: Collection[str] = (),
        agreed: Collection[str] = (),
    ) -> dict[str, RegionStatus]:
        """Return `statuses`, with the previous state for each region that is held.

        Args:
            statuses: The status of each region according to the evidence.
            capacities: In requests per second. If any is missing, all regions count the same.
            probes: The recent probes of each region.
            now: The time in seconds.
            reported: The regions whose self-report says that they have no servers.
            agreed: The regions that several observers see down, none of which is isolated.
        """
        unweighted = any(not capacities.get(name) for name in statuses)
        weights = {name: 1.0 if unweighted else capacities[name] for name in statuses}

        newly_down = {
            name
            for name, status in statuses.items()
            if status.state is State.DOWN
            and self._was_not_down(name)
            and not (status.forced or name in reported)
        }
        self._down_since = {name: self._down_since.get(name, now) for name in newly_down}
        withdrawn = {
            name
            for name, status in statuses.items()
            if status.state is State.DOWN and name not in newly_down
        }
        result = dict(statuses)
        self.held = {}
        for name in sorted(newly_down, key=lambda name: (self._down_since[name], name)):
            others = [other for other in statuses if other != name]
            since = probes[name].failing_since or self._down_since[name]
            failing_together = [
                other for other in others if self._may_have_failed_together(probes[other], since)
            ]
            withdrawn_weight = sum(
                weights[other] for other in failing_together if other in withdrawn
            )
            share = (weights[name] + withdrawn_weight) / sum(weights.values())

            # An answer from another region proves that this observer's own network works.
            is_online = not others or any(probes[other].answered_since(since) for other in others)
            may_withdraw = not failing_together or name in agreed or share <= WITHDRAW_MAX
            credible = is_online and may_withdraw
            if credible or now - self._down_since[name] >= self.hold_s:
                withdrawn.add(name)
                continue
            if is_online:
                doubt = f"{share:.0%} of the capacity would be removed at once"
            else:
                doubt = "no other region has answered since"
            reason = f"{statuses[name].reason}; but {doubt}, so the probes may be at fault"
            # Don't alert at once: the next probes of the other regions may settle it.
            if now - self._down_since[name] >= self.together_s:
                self.held[name] = reason
            result[name] = replace(
                statuses[name],
                state=self._previous_states[name],
                reason=f"held: {reason}",
                changes_in_s=0.0,
            )
        self._previous_states = {name: status.state for name, status in result.items()}
        return result

    def _was_not_down(self, name: str) -> bool:
        """Whether a region that is down now was in another state before."""
        return self._previous_states.get(name, State.DOWN) is not State.DOWN

    def _may_have_failed_together(self, other: LastProbes, since: float) -> bool:
        """Whether `other` may have begun to fail together with a region that failed at `since`."""
        if other.answered_since(since):
            return False
        return other.failing_since is None or other.failing_since >= since - self.together_s
