"""`limit`: limits the number of regions and addresses in an answer.

Without it, an answer has one region, with up to eight of its addresses of the requested family. Put
it at the end of a chain. If a DNS answer has several regions, resolvers choose between them,
because they reorder the records. If not all addresses fit, successive answers have different ones.
"""

from collections.abc import Hashable
from dataclasses import dataclass
from typing import Annotated

from annotated_types import Ge, Le

from gslb.model import Candidate, Client, Note, Policy, PolicyResult
from gslb.steering.policy import POLICIES


@POLICIES.register("limit")
@dataclass(frozen=True, slots=True)
class Limit(Policy):
    """Keeps the first regions of the ranking.

    Attributes:
        regions: The maximum number of regions in an answer.
        addresses: The maximum number of addresses in an answer.
    """

    regions: Annotated[int, Ge(1), Le(8)] = 1
    addresses: Annotated[int, Ge(1), Le(8)] = 8

    def apply(
        self, candidates: tuple[Candidate, ...], view: Hashable, client: Client
    ) -> PolicyResult:
        limit = self.regions
        notes = tuple(
            Note(
                "limit",
                candidate.region.name,
                rank < limit,
                f"{'kept' if rank < limit else 'cut'} by limit {limit}",
            )
            for rank, candidate in enumerate(candidates)
        )
        return PolicyResult(candidates[:limit], notes, address_limit=self.addresses)
