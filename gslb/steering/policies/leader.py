"""`leader`: answers only with the region whose service check passes.

Use it for a database or any other active/standby service. If no check passes, or several do, the
last single leader stays. If there never was one, there is no answer.

This class only marks the service: `health/services/leadership.py` finds the leader, and
`steering/restrictions.py` enforces it.
"""

from collections.abc import Hashable
from dataclasses import dataclass
from typing import ClassVar

from gslb.model import Candidate, Client, ClientNetwork, Note, PolicyResult, Region
from gslb.steering.policy import POLICIES


@POLICIES.register("leader")
@dataclass(frozen=True, slots=True)
class Leader:
    """Marks a service as active/standby. It has no options: the service's `check` decides."""

    name: ClassVar[str]

    def classify(self, network: ClientNetwork, regions: tuple[Region, ...]) -> None:
        """All clients get the same region."""

    def apply(
        self, candidates: tuple[Candidate, ...], view: Hashable, client: Client
    ) -> PolicyResult:
        """Only add notes: the engine has already removed all other regions."""
        notes = tuple(
            Note("leader", candidate.region.name, kept=True, reason="the leader")
            for candidate in candidates
        )
        return PolicyResult(candidates, notes)
