"""Decides which bundle a node should use.

Only two bundles matter: the newest, and the one that it replaces, which its signed manifest names.
A node uses the newest unless that was refused or rolled back, and otherwise the replaced one. All
others are ignored, so replaying them has no effect, and a node that was off skips them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from enum import Enum

from gslb.config.files.bundle import Manifest, bundle_version
from gslb.config.files.revisions import Revisions
from gslb.errors import GslbError

YEAR = 10**10  # in a serial number


class BundleStep(Enum):
    """What a node does next."""

    NOTHING = "nothing"
    TRY_NEWEST = "try the newest bundle"
    KEEP_REPLACED = "keep the replaced bundle as the previous one, for a rollback"
    USE_REPLACED = "use the replaced bundle"


def next_step(newest: Manifest, revisions: Revisions, *, is_given_up: bool) -> BundleStep:
    """Decide what a node does that has no pending configuration.

    It never goes to a lower version, except to its own previous one.

    Args:
        newest: The newest bundle.
        revisions: What the node uses now, and has used before.
        is_given_up: Whether the node has tried the newest bundle, or that was rolled back.
    """
    current = bundle_version(revisions.active)
    previous = bundle_version(revisions.previous)
    if current == newest.version:
        return BundleStep.KEEP_REPLACED if newest.replaces > previous else BundleStep.NOTHING
    if not is_given_up:
        return BundleStep.TRY_NEWEST
    is_previous = bool(revisions.previous.version) and newest.replaces == previous
    if newest.replaces > current or (newest.replaces != current and is_previous):
        return BundleStep.USE_REPLACED
    return BundleStep.NOTHING


def is_out_of_reach(newest: Manifest, revisions: Revisions) -> bool:
    """Return whether a node that doesn't use the newest bundle can't use the replaced one, either."""
    is_other = bundle_version(revisions.active) not in {newest.version, newest.replaces}
    return is_other and next_step(newest, revisions, is_given_up=True) is BundleStep.NOTHING


# For `gslb apply`


def next_serial(highest: str, serial_now: str) -> str:
    """Return the serial number of a new bundle: the time, if that is higher than all versions.

    With the time, the later of two bundles wins even if its author couldn't see the earlier one.

    Raises:
        GslbError: `highest` is implausible. A wrong clock could use up all numbers.
    """
    if not highest:
        return serial_now
    serial = highest.partition("-")[0]
    is_number = serial.isascii() and serial.isdigit() and len(serial) == len(serial_now)
    if not is_number or int(serial) > int(serial_now) + YEAR:
        raise GslbError(
            f"the cluster reports the version {highest}, which is over a year ahead of this host's "
            "clock; if the clock is right, replace the deploy key: see docs/howto/apply.md"
        )
    return str(max(int(serial) + 1, int(serial_now)))


def version_in_use(versions: Iterable[str]) -> str:
    """Return the version that most nodes use, which a new bundle replaces; in a tie, the oldest."""
    counts = Counter(versions)
    return max(sorted(counts), key=counts.__getitem__, default="")
