"""What the overrides say about a service in a region."""

import pytest

from gslb.control.failback.stops import EXPIRY_LEAD_MS, NO_EPOCH, Stop, read_orders
from gslb.health.overrides.override_map import Overrides
from tests.support.control.failback import WWW
from tests.support.control.overrides import set_override

SOON = {"expires_ms": 1 + EXPIRY_LEAD_MS}


def orders_of_eu(overrides, now_ms=1):
    return read_orders([WWW], overrides.entries.values(), now_ms)["www"]["eu"]


@pytest.mark.parametrize(
    ("target", "action", "fields", "stop"),
    [
        ("eu", "drain", {}, Stop.LASTING),
        ("eu", "drain", {"expires_ms": 60_000}, Stop.LASTING),
        ("www@*", "down", SOON, Stop.EXPIRING),
        ("eu", "weight:0", SOON, Stop.EXPIRING),
        ("eu", "drain", SOON | {"lease_id": "0" * 16}, Stop.LEASE),
        ("www@eu", "hold", {}, Stop.HOLD),
        ("eu", "weight:50", SOON, Stop.NONE),
        ("eu", "up", {}, Stop.NONE),
    ],
)
def test_the_kind_of_override(target, action, fields, stop):
    overrides = Overrides("edge-1")
    override = set_override(overrides, target, action, **fields)
    assert orders_of_eu(overrides) == (stop, override.stamp, "@" not in target, False)


def test_an_undrain_changes_the_epoch_but_an_expiry_and_other_targets_do_not():
    overrides = Overrides("edge-1")
    for target in ("us", "eu/web", "other@eu"):
        set_override(overrides, target, "drain")
    assert orders_of_eu(overrides).epoch == NO_EPOCH
    drain = set_override(overrides, "eu", "drain", **SOON)
    assert orders_of_eu(overrides, now_ms=60_000)[:2] == (Stop.NONE, drain.stamp)
    removal = set_override(overrides, "eu", "auto")
    assert orders_of_eu(overrides).epoch == removal.stamp
