"""`tiers`: groups of regions, of which the first that is healthy enough serves all clients.

A group is healthy enough if `min_up` of its regions are up, or all regions of a smaller group. If
no group is, the first group with any region up is used. Regions that no group names form the last
group. Later policies rank the regions of the chosen group. F5 calls this priority group activation,
and Envoy priority levels.

A full region still counts as up for the clients that it sheds, so they stay in its group.
"""

from collections.abc import Hashable
from dataclasses import dataclass
from typing import Annotated

from annotated_types import Ge, Le

from gslb.model import Candidate, Client, Note, Policy, PolicyResult, State
from gslb.steering.policy import POLICIES


@POLICIES.register("tiers")
@dataclass(frozen=True, slots=True)
class Tiers(Policy):
    """Chooses one group of regions.

    Attributes:
        groups: The groups, in order of preference.
        min_up: How many regions of a group must be up.
    """

    groups: tuple[tuple[str, ...], ...] = ()
    min_up: Annotated[int, Ge(1), Le(1000)] = 1

    def regions_named(self) -> frozenset[str]:
        return frozenset(name for group in self.groups for name in group)

    def apply(
        self, candidates: tuple[Candidate, ...], view: Hashable, client: Client
    ) -> PolicyResult:
        """Keep the candidates of the best group, in their order."""
        named = self.regions_named()
        others = tuple(
            candidate.region.name for candidate in candidates if candidate.region.name not in named
        )
        states = {candidate.region.name: candidate.state for candidate in candidates}
        groups = [
            frozenset(group)
            for group in (*self.groups, others)
            if not states.keys().isdisjoint(group)
        ]

        def up(group: frozenset[str]) -> int:
            return sum(states.get(name) is State.UP or name in client.full for name in group)

        # Of equally good groups, max returns the first.
        best = max(
            groups, key=lambda group: (up(group) >= min(self.min_up, len(group)), up(group) > 0)
        )
        kept = tuple(candidate for candidate in candidates if candidate.region.name in best)
        reason = f"{up(best)} of {len(best)} regions in its group are up"
        notes = tuple(
            Note("tiers", name, name in best, reason if name in best else "another group is used")
            for name in states
        )
        return PolicyResult(kept, notes)
