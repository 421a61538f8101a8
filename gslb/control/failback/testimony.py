"""What an edge has answered through a witness. witnesses.py asks, and proof.py judges."""

from dataclasses import dataclass

from gslb.model import service_key


@dataclass(frozen=True, slots=True)
class Testimony:
    """The newest answer of one edge.

    Attributes:
        asked_at: When this node sent the query, on its monotonic clock. The answer is no older.
        lost: What that edge sees down or has held: each `service@region` with a manual failback,
            or only the name of the region if that is true of all these services.
    """

    asked_at: float
    lost: frozenset[str]

    def still_has(self, service: str, region: str) -> bool:
        return region not in self.lost and service_key(service, region) not in self.lost
