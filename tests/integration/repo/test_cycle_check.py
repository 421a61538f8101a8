"""The check for reference cycles finds those of its block, and none that earlier tests have left."""

import pytest

from gslb.errors import GslbError
from tests.support.measuring.cycles import no_cycles


def cycle():
    error = GslbError("in a cycle")
    error.itself = error
    return error


def test_a_cycle_that_the_block_leaves_is_found():
    with pytest.raises(AssertionError, match="frees GslbError"), no_cycles():
        cycle()


def test_an_older_cycle_does_not_count_although_it_is_released_in_the_block():
    held = [cycle()]
    with no_cycles():
        held.clear()
    assert not held
