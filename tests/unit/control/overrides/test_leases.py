"""The stamps of a lease. tests/simulated/drills/test_drill_lease.py has its races with operators."""

from dataclasses import replace

import pytest

from gslb.control.overrides.leases import leased
from gslb.errors import ChangeRefused
from gslb.health.overrides.kinds import ForceDown, Removal

REMOVED = Removal(target="west", author="ada", stamp=(100, 7, "edge-2"))
WANTED = ForceDown(target="west", stamp=(500, 0, "edge-1"), expires_ms=900, lease_id="0" * 16)


def test_a_lease_keeps_the_millisecond_after_the_entry_that_it_replaces():
    first = leased(WANTED, 0, REMOVED, 500)
    assert first.stamp == (101, 0, "edge-1")
    renewed = leased(replace(WANTED, expires_ms=1000), 3, first, 600)
    assert renewed == replace(first, stamp=(101, 3, "edge-1"), expires_ms=1000)


@pytest.mark.parametrize(
    ("current", "message"),
    [(None, "doesn't know"), (REMOVED, "removed by ada"), (WANTED, "has expired")],
)
def test_a_renewal_never_begins_a_lease(current, message):
    with pytest.raises(ChangeRefused, match=message):
        leased(WANTED, 1, current, 900)
