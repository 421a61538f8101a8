"""Tells how many primaries a pool with `role: primary` has.

The check of such a pool passes only at a primary. For example, two of four servers pass. If they
are databases, there are two primaries. If they are HTTP servers, they are taken to share one.
"""

from __future__ import annotations

from enum import Enum, auto


class Primaries(Enum):
    """The number of primaries behind a pool."""

    NONE = auto()
    ONE = auto()
    SEVERAL = auto()


def count_primaries(passing: int, total: int, *, is_tcp: bool) -> Primaries:
    """Return what it means that `passing` of a pool's `total` servers pass their checks.

    Behind a TCP listener, each server is a database. In an HTTP pool, several application servers
    may use the same primary, so only the lack of any standby shows that there are several.
    """
    if not passing:
        return Primaries.NONE
    if passing > 1 and (is_tcp or passing == total):
        return Primaries.SEVERAL
    return Primaries.ONE
