"""Which overrides the safety rules refuse."""

import pytest

from gslb.health.overrides.safety_rules import SafetyRule, violated_rule

CAPACITIES = {"eu": 100, "us": 100, "ap": 50}


@pytest.mark.parametrize(
    ("rule", "out", "expected"),
    [
        (SafetyRule(keep_up=1, of=("eu", "us")), {"eu": "drain"}, ""),
        (
            SafetyRule(keep_up=1, of=("eu", "us")),
            {"eu": "drain", "us": "unhealthy"},
            "us (unhealthy)",
        ),
        (SafetyRule(keep_up=2, of=("eu", "us", "ap")), {"ap": "drain"}, ""),
        (SafetyRule(capacity=0.5), {"eu": "drain"}, ""),
        (SafetyRule(capacity=0.6), {"eu": "drain"}, ""),
        (SafetyRule(keep_up=2, of=("eu", "us")), {"us": "drain"}, "take out us (drain)"),
        (
            SafetyRule(capacity=0.5),
            {"eu": "drain", "ap": "down"},
            "40% of the capacity would remain",
        ),
        (SafetyRule(), {"eu": "drain", "us": "down", "ap": "down"}, ""),
    ],
)
def test_rules(rule, out, expected):
    violation = violated_rule([rule], CAPACITIES, out)
    assert (expected in violation) if expected else violation is None
