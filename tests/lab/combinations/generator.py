"""Few combinations that hold every pair of values.

A combination that `gslb check` refuses says nothing about its other pairs. So values are added one at a time, and only
while the combination is accepted.
"""

from __future__ import annotations

import itertools
import random
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from gslb.config.files.source import KeyChecks
from gslb.config.load import load
from gslb.errors import ConfigError, ConfigProblem
from tests.lab.combinations.settings import REMEDIES, SETTINGS, Combination, Files, completed

Pair = frozenset[tuple[str, str]]


def problems_of(files: Files, folder: Path) -> list[ConfigProblem]:
    """What `gslb check` reports."""
    files.write(folder)
    try:
        load(folder, environment={}, keys=KeyChecks(None, time.time()))
    except ConfigError as error:
        return list(error.problems)
    return []


def pairs_of(combination: Combination) -> set[Pair]:
    return {frozenset(pair) for pair in itertools.combinations(combination.items(), 2)}


def all_pairs() -> list[Pair]:
    return [
        frozenset(((first, first_value), (second, second_value)))
        for first, second in itertools.combinations(SETTINGS, 2)
        for first_value, second_value in itertools.product(SETTINGS[first], SETTINGS[second])
    ]


def generate(is_accepted: Callable[[Combination], bool], seed: int) -> Iterator[dict[str, str]]:
    """Accepted combinations. Each pair is in one of them, or is refused with each of REMEDIES."""
    chance = random.Random(seed)
    pairs = all_pairs()
    missing = set(pairs)
    for pair in pairs:
        candidates = ({**remedy, **dict(sorted(pair))} for remedy in REMEDIES)
        combination = next(filter(is_accepted, candidates), None) if pair in missing else None
        if combination is None:
            continue
        others = [name for name in SETTINGS if name not in combination]
        for name in chance.sample(others, len(others)):
            values = chance.sample(SETTINGS[name], len(SETTINGS[name]))
            gains = {
                value: len(pairs_of({**combination, name: value}) & missing) for value in values
            }
            values.sort(key=gains.__getitem__, reverse=True)
            combination[name] = next(
                value for value in values if is_accepted({**combination, name: value})
            )
        missing -= pairs_of(combination)
        yield completed(combination)
