"""Few combinations of options that hold every pair of options: most bugs need no more than two."""

from __future__ import annotations

import itertools
from collections.abc import Sequence

Combination = tuple[object, ...]


def _pairs(combination: Combination) -> set[tuple[tuple[int, object], ...]]:
    return set(itertools.combinations(enumerate(combination), 2))


def combinations(*options: Sequence[object]) -> list[Combination]:
    """Greedy: the next one is always that with the most pairs that are missing."""
    pairs_by_combination = {
        combination: _pairs(combination) for combination in itertools.product(*options)
    }
    missing = set().union(*pairs_by_combination.values())
    chosen = []
    while missing:
        best = max(
            pairs_by_combination,
            key=lambda combination: len(pairs_by_combination[combination] & missing),
        )
        chosen.append(best)
        missing -= pairs_by_combination.pop(best)
    return chosen
