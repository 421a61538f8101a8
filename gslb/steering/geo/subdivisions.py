"""Compares the subdivisions that rules name with those that a GeoIP database has."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from gslb.model import Policy, Service
from gslb.steering.engine import policies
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


def lost_subdivisions(services: Iterable[Service], old: Database, new: Database) -> set[str]:
    """Return the subdivisions with rules that only the old database has. Raises GeoError."""
    named: set[str] = set()
    for service in services:
        named.update(*map(subdivisions_named, policies(service)))
        locations = (key.partition(" ") for key in service.chains_by_location)
        named.update(code for kind, _, code in locations if kind == "subdivision")
    missing = named - search(new, named)
    return missing & search(old, missing)
