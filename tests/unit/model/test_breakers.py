"""The rule of a circuit breaker."""

import pytest

from gslb.model.breakers import BreakerRule


def test_something_must_open_a_breaker():
    assert BreakerRule(failures=0, error_rate=0.5).failures == 0
    with pytest.raises(ValueError, match="this breaker can never open"):
        BreakerRule(failures=0)
