"""Compares the subdivisions that rules name with those that a GeoIP database has."""

from collections.abc import Collection

from gslb.model import Policy
from gslb.steering.geo.database import Database
from gslb.steering.policies.fence import Fence
from gslb.steering.policies.geo import Geo


def subdivisions_named(policy: Policy) -> Collection[str]:
    """Return the codes, such as "US-CA", for which a policy has rules."""
    return policy.subdivisions if isinstance(policy, Fence | Geo) else ()


def search(database: Database, wanted: Collection[str]) -> set[str]:
    """Return the subdivisions of a database, but stop once all `wanted` ones are among them.

    Raises:
        GeoError: The file is damaged.
    """
    found: set[str] = set()
    codes = database.subdivisions()
    while not found.issuperset(wanted) and (code := next(codes, None)):
        found.add(code)
    return found
