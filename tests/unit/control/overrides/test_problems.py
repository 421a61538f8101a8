"""Orders that may be forgotten, and orders that keep up what fails."""

from datetime import UTC, datetime

import pytest

from gslb.control.overrides.problems import forced_up, forgotten_overrides
from gslb.health.overrides.kinds import FAILBACK
from gslb.health.overrides.override_map import Overrides
from tests.support.control.overrides import set_override

ORDERED = int(datetime(2026, 12, 23, 17, 2, tzinfo=UTC).timestamp())
HOUR = 3600


def orders(*some):
    """Overrides that were set at ORDERED, by the clock of the nodes."""
    made = Overrides("edge-1")
    for target, action, author, reason, for_s in some:
        expires_ms = (ORDERED + for_s) * 1000 if for_s else 0
        set_override(
            made,
            target,
            action,
            reason=reason,
            author=author,
            now_ms=ORDERED * 1000,
            expires_ms=expires_ms,
        )
    return made


def forgotten(made, after_h):
    now_s = ORDERED + after_h * HOUR
    return [*forgotten_overrides(made.active(now_s * 1000), now_s * 1000, now_s)]


@pytest.mark.parametrize(
    ("target", "action", "says"),
    [
        ("us-east", "weight:10", "has weight 10 %"),
        ("us-east", "drain", "is drained"),
        ("eu-west/web", "down", "is forced down"),
        ("eu-west/web/web-1", "up", "is forced up"),
        ("www.example.com@us-east", "drain", "is drained"),
    ],
)
def test_override_without_expiry_is_reported_as_forgotten_after_a_day(target, action, says):
    made = orders((target, action, "ada", "canary", 0))
    assert forgotten(made, 23) == []
    [problem] = forgotten(made, 24)
    assert (problem.rule, problem.subject.name) == ("override_stale", f"{target} forgotten")
    assert problem.text == f"{target} {says} since yesterday 17:02 UTC, by ada: canary"
    assert "since 2026-12-23 17:02 UTC" in forgotten(made, 48)[0].text


def test_expiring_failback_and_no_op_overrides_are_not_reported_as_forgotten():
    made = orders(
        ("us-east", "drain", "ada", "", 90 * HOUR),
        ("eu-west", "hold", FAILBACK, "", 0),
        ("ap-south", "weight:100", "ada", "", 0),
    )
    assert forgotten(made, 30) == []


def test_two_orders_of_one_target_are_one_problem():
    made = orders(("us-east", "drain", "ada", "disks", 0), ("us-east", "weight:50", "bob", "", 0))
    [problem] = forgotten(made, 25)
    assert sorted(problem.headline.removeprefix("us-east ").split(", and ")) == [
        "has weight 50 % since yesterday 17:02 UTC, by bob",
        "is drained since yesterday 17:02 UTC, by ada",
    ]
    assert problem.details == ("disks",)


def test_forced_up_problem_includes_the_health_check_failure():
    [one] = orders(("eu-west/web/web-1", "up", "ada", "", 0)).active(0)
    [problem] = forced_up([(one, "web-1 in eu-west", "no connection")])
    assert (problem.subject.name, problem.text) == (
        "eu-west/web/web-1",
        "web-1 in eu-west is forced up by ada, but its check fails: no connection",
    )
    [pool] = orders(("eu-west/web", "up", "ada", "", 0)).active(0)
    [problem] = forced_up(
        [(pool, "web-1 in eu-west", "no connection"), (pool, "web-2 in eu-west", "status 503")]
    )
    assert problem.text == (
        "eu-west/web is forced up by ada, but the checks of web-1 in eu-west and web-2 in eu-west fail: no connection"
    )
