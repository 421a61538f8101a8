"""The drains with which the cost of a drain is estimated."""

import pytest

from gslb.control.overrides.drain_cost_api import _drains
from gslb.model import OverrideTarget


@pytest.mark.parametrize(
    ("target", "others"), [("eu", []), ("*@*", []), ("shop.apps@eu", ["*.apps@eu"])]
)
def test_only_a_claimed_name_needs_more_than_one_drain(target, others):
    """Each pattern is compared with every pair, so one for each pair would block for seconds."""
    drains = _drains(OverrideTarget.parse(target), frozenset({"*.apps@eu"}))
    assert [drain.target for drain in drains] == [target, *others]
