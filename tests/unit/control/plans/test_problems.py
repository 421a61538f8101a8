"""A GeoIP database that can't be used pages only if fences depend on it."""

import pytest

from gslb.control.plans.problems import geo_database_unusable
from gslb.model import Service
from gslb.steering.policies.fence import Fence

FENCE = (Fence(countries={"DE": ("eu",)}),)


@pytest.mark.parametrize(
    ("chain", "geo_missing", "level"),
    [(FENCE, True, "page"), (FENCE, False, None), ((), True, None)],
)
def test_unusable_geo_database_pages_only_if_missing_and_a_fence_needs_it(
    chain, geo_missing, level
):
    services = [Service("app", (), chain)]
    assert geo_database_unusable("truncated", services, geo_missing=geo_missing).level == level
