"""`weighted`: regions share the clients, or the answers, in proportion to their weights.

With `by: client` (the default), each client (a /24 or /48) keeps its region, by weighted rendezvous
hashing. When the weights change, only as many clients move as necessary. A large resolver that
sends no client subnet counts as one client, so all its users get the same region.

`by: answer` rotates through at most 64 answers instead. This also spreads the users of such a
resolver, but a client may get a different region with every answer.

The default weight is 1. A region of weight 0 is used only if no other is left.

References:
    Schindelhauer, Schomaker: Weighted Distributed Hash Tables, SPAA 2005.
    The smooth weighted round robin of nginx.
"""

from __future__ import annotations

import math
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field
from typing import Annotated, Literal

from annotated_types import Ge, Le

from gslb.model import Candidate, Client, Note, Policy, PolicyResult
from gslb.steering.hashing import rendezvous
from gslb.steering.policy import POLICIES

ALTERNATIVES_MAX = 64


@POLICIES.register("weighted")
@dataclass(frozen=True, slots=True)
class Weighted(Policy):
    """Distributes clients or answers by weight.

    Attributes:
        weights: The weight of each region.
        by: "client" or "answer". By answer, the shares are exact up to a total weight of 64.
    """

    weights: dict[str, Annotated[int, Ge(0), Le(1_000_000)]] = field(default_factory=dict)
    by: Literal["client", "answer"] = "client"

    def regions_named(self) -> frozenset[str]:
        return frozenset(self.weights)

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
    """Return one period of smooth weighted round robin, as at most 64 indexes into `weights`.

    If the weights, divided by their greatest common divisor, add up to more than 64, they are
    scaled to 64 slots by the largest remainder method, with at least one slot each. Of more than 64
    positive weights, the 64 highest are used. At least one weight must be positive.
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
    """Return the number of slots for each weight, at most 64 in total."""
    divisor = math.gcd(*weights)
    slots = [weight // divisor for weight in weights]
    if sum(slots) <= ALTERNATIVES_MAX:
        return slots
    heaviest = sorted(
        (index for index, weight in enumerate(weights) if weight), key=lambda index: -weights[index]
    )
    heaviest = heaviest[:ALTERNATIVES_MAX]
    slots = [0] * len(weights)
    # A weight whose share is less than one slot gets one. The others share the remaining slots by
    # the largest remainder method.
    free = ALTERNATIVES_MAX
    total = sum(weights[index] for index in heaviest)
    while heaviest and weights[heaviest[-1]] * free < total:
        index = heaviest.pop()
        slots[index] = 1
        free -= 1
        total -= weights[index]
    for index in heaviest:
        slots[index] = weights[index] * free // total
    spare = free - sum(slots[index] for index in heaviest)
    for index in sorted(heaviest, key=lambda index: -(weights[index] * free % total))[:spare]:
        slots[index] += 1
    return slots
