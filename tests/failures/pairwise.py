"""Few combinations of options that hold every pair of options: most bugs need no more than two."""

from __future__ import annotations

import itertools
from collections.abc import Sequence

Combination = tuple[object, ...]


def _pairs(combination: Combination) -> set[tuple[tuple[int, object], ...]]:
    return set(itertools.combinations(enumerate(combination), 2))


def combinations(*options: Sequence[object]) -> list[Combination]:
    """Greedy: the next one is always that with the most pairs that are missing."""
    every = {combination: _pairs(combination) for combination in itertools.product(*options)}
    missing, chosen = set().union(*every.values()), []
    while missing:
        best = max(every, key=lambda combination: len(every[combination] & missing))
        chosen.append(best)
        missing -= every.pop(best)
    return chosen
