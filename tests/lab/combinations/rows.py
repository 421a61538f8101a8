"""The rows of the covering array, a share of them, and the smallest row that still fails."""

import itertools
from collections.abc import Callable

from allpairspy import AllPairs

from tests.lab.combinations.setting import Row
from tests.lab.combinations.settings import DEFAULTS, SETTINGS, is_allowed

SHARE = 4  # rows
SHRINK_RUNS_MAX = 40


def all_rows() -> list[Row]:
    """Return rows that hold every allowed pair of values. They depend on nothing but the settings."""
    # It needs the fewest rows if the settings with the most values come first.
    names = sorted(SETTINGS, key=lambda name: -len(SETTINGS[name].values))
    found = AllPairs(
        [SETTINGS[name].values for name in names],
        filter_func=lambda values: is_allowed(dict(zip(names, values, strict=False))),
    )
    rows = [dict(zip(names, values, strict=True)) for values in found]
    return [DEFAULTS | row for row in rows + _rows_for_missing_pairs(rows)]


def _rows_for_missing_pairs(rows: list[dict[str, str]]) -> list[dict[str, str]]:
    """allpairspy stops at the first row that adds no pair, and a few may be missing then."""
    more: list[dict[str, str]] = []
    for first, second in itertools.combinations(SETTINGS, 2):
        covered = {(row[first], row[second]) for row in rows}
        for values in itertools.product(SETTINGS[first].values, SETTINGS[second].values):
            pair = dict(zip((first, second), values, strict=True))
            if values in covered or not is_allowed(pair):
                continue
            fitting = (row for row in more if pair | row == row | pair and is_allowed(row | pair))
            if row := next(fitting, None):
                row |= pair
            else:
                more.append(pair)
    return more


def share_of(count: int) -> list[int]:
    """Return the numbers of a few of `count` rows. The first row has nearly all defaults."""
    return [1 + index * count // SHARE for index in range(SHARE)]


def described(row: Row) -> str:
    """Return what differs from the defaults, as the command takes it."""
    changed = [f"{name}={value}" for name, value in row.items() if value != DEFAULTS[name]]
    return ",".join(changed) or "defaults"


def parsed(text: str) -> Row:
    """The reverse of `described`. Raises ValueError."""
    row = dict(DEFAULTS)
    for item in text.split(",") if text != "defaults" else ():
        name, _, value = item.partition("=")
        if name not in SETTINGS or value not in SETTINGS[name].values:
            raise ValueError(f"{item} is no value of a setting")
        row[name] = value
    return row


def shrink(row: Row, fails: Callable[[Row], bool]) -> Row:
    """Reset ever smaller groups of settings to their defaults, as long as the row still fails.

    This is delta debugging (Zeller and Hildebrandt, 2002). It gives up after SHRINK_RUNS_MAX calls of `fails`.
    """
    runs = 0
    size = len(row)
    while size > 1:
        changed = [name for name in row if row[name] != DEFAULTS[name]]
        size = max(1, min(size, len(changed)) // 2)
        for start in range(0, len(changed), size):
            smaller = {**row, **{name: DEFAULTS[name] for name in changed[start : start + size]}}
            if runs < SHRINK_RUNS_MAX and is_allowed(smaller):
                runs += 1
                row = smaller if fails(smaller) else row
    return row
