"""`failover`: regions in a fixed order; the first one that can serve gets all clients.

This is the active-passive failover of Route 53.
"""

from collections.abc import Hashable
from dataclasses import dataclass

from gslb.model import Candidate, Client, Note, Policy, PolicyResult
from gslb.steering.policy import POLICIES


@POLICIES.register("failover")
@dataclass(frozen=True, slots=True)
class Failover(Policy):
    """Ranks regions in a fixed order.

    Attributes:
        order: The names of the regions, best first. Other regions follow in the declared order.
    """

    order: tuple[str, ...] = ()

    def regions_named(self) -> frozenset[str]:
        return frozenset(self.order)

    def apply(
        self, candidates: tuple[Candidate, ...], view: Hashable, client: Client
    ) -> PolicyResult:
        ranks: dict[str, int] = {}
        for rank, name in enumerate(self.order):
            ranks.setdefault(name, rank)
        last = len(self.order)
        ranked = tuple(
            sorted(candidates, key=lambda candidate: ranks.get(candidate.region.name, last))
        )
        notes = tuple(
            Note(
                "failover",
                candidate.region.name,
                kept=True,
                reason=f"choice {rank}" if rank > 1 else "first choice",
            )
            for rank, candidate in enumerate(ranked, 1)
        )
        return PolicyResult(ranked, notes)
