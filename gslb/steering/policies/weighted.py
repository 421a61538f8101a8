"""`weighted`: regions share the clients, or the answers, in proportion to their weights.

With `by: client` (the default), each client (a /24 or /48) keeps its region, by weighted rendezvous
hashing. When the weights change, only as many clients move as necessary. A large resolver that
sends no client subnet counts as one client, so all its users get the same region.

`by: answer` rotates through at most 100 answers instead. This also spreads the users of such a
resolver, but a client may get a different region with every answer. A share below 1 % would get no
turn, so the configuration can't have one, nor one that rounding changes by more than a fifth.

The default weight is 1. A region of weight 0 is used only if no other is left.

References:
    Schindelhauer, Schomaker: Weighted Distributed Hash Tables, SPAA 2005.
    The smooth weighted round robin of nginx.
"""

import math
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field
from typing import Annotated, Literal

from annotated_types import Ge, Le

from gslb.model import Candidate, Client, Note, Policy, PolicyResult
from gslb.model.steering import ALTERNATIVES_MAX
from gslb.steering.hashing import rendezvous
from gslb.steering.policy import POLICIES

ROUNDING_ERROR_MAX = 0.2  # relative to a region's share


@POLICIES.register("weighted")
@dataclass(frozen=True, slots=True)
class Weighted(Policy):
    """Distributes clients or answers by weight.

    Attributes:
        weights: The weight of each region.
        by: "client" or "answer". By answer, the shares are exact up to a total weight of 100.
    """

    weights: dict[str, Annotated[int, Ge(0), Le(1_000_000)]] = field(default_factory=dict)
    by: Literal["client", "answer"] = "client"

    def regions_named(self) -> frozenset[str]:
        return frozenset(self.weights)

    def too_small_shares(self, regions: Sequence[str]) -> dict[str, float]:
        """Return the shares among `regions` that are too small for the steps of the rotation."""
        weights = [self.weights.get(name, 1) for name in regions]
        total = sum(weights)
        if self.by == "client" or not total:
            return {}
        slots = _slots(weights)
        period = sum(slots)
        shares = {}
        for name, weight, turns in zip(regions, weights, slots, strict=True):
            exact = weight * period / total
            if 0 < exact < 1 or abs(turns - exact) > ROUNDING_ERROR_MAX * exact:
                shares[name] = weight / total
        return shares

    def apply(
        self, candidates: tuple[Candidate, ...], view: Hashable, client: Client
    ) -> PolicyResult:
        """Rank all candidates, by the client's hash or in rotation. Weight 0 ranks last."""
        weights = [self.weights.get(candidate.region.name, 1) for candidate in candidates]
        total = sum(weights)
        weighted_count = sum(weight > 0 for weight in weights)
        notes = tuple(
            Note("weighted", candidate.region.name, kept=True, reason=f"weight {weight} of {total}")
            for candidate, weight in zip(candidates, weights, strict=True)
        )
        if weighted_count < 2:
            # At most one candidate has a weight. It comes first, and the others keep their order.
            ranked = tuple(
                sorted(
                    candidates, key=lambda candidate: not self.weights.get(candidate.region.name, 1)
                )
            )
            return PolicyResult(ranked, notes)
        if self.by == "client":
            ranked = rendezvous(
                candidates, client.unit, lambda name: float(self.weights.get(name, 1))
            )
            return PolicyResult(ranked, notes, hashed=True)
        rotation = smooth_order(weights)
        rankings = []
        for start in range(len(rotation)):
            # Rank the candidates by their next turn from `start` on. Those without a turn are last.
            order = dict.fromkeys((*rotation[start:], *rotation[:start], *range(len(candidates))))
            rankings.append(tuple(candidates[index] for index in order))
        return PolicyResult(rankings[0], notes, alternatives=tuple(rankings))


def smooth_order(weights: Sequence[int]) -> list[int]:
    """Return one period of smooth weighted round robin, as at most 100 indexes into `weights`.

    If the weights, divided by their greatest common divisor, add up to more than 100, they are
    scaled to 100 slots by the largest remainder method. At least one weight must be positive.
    """
    slots = _slots(weights)
    total = sum(slots)
    current = [0] * len(slots)
    order = []
    for _ in range(total):
        for index, slot in enumerate(slots):
            current[index] += slot
        best = max(range(len(slots)), key=current.__getitem__)
        current[best] -= total
        order.append(best)
    return order


def _slots(weights: Sequence[int]) -> list[int]:
    """Return the number of slots for each weight, at most 100 in total."""
    divisor = math.gcd(*weights)
    slots = [weight // divisor for weight in weights]
    if sum(slots) <= ALTERNATIVES_MAX:
        return slots
    total = sum(weights)
    slots = [weight * ALTERNATIVES_MAX // total for weight in weights]
    remainders = [weight * ALTERNATIVES_MAX % total for weight in weights]
    spare = ALTERNATIVES_MAX - sum(slots)
    for index in sorted(range(len(weights)), key=lambda index: -remainders[index])[:spare]:
        slots[index] += 1
    return slots
