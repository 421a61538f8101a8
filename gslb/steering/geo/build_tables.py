"""Builds the prefix tables of all chains in one pass over a GeoIP database.

This takes seconds of CPU time, so only the builder process does it. Until it has finished, clients
are looked up in the database itself (see gslb.steering.geo.locate).
"""

from collections.abc import Callable, Hashable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any

from gslb.errors import GeoError
from gslb.model import ClientNetwork, GeoSource, Location, Service
from gslb.steering.engine import views
from gslb.steering.geo.database import AsnDatabase, Database, GeoFile
from gslb.steering.geo.locate import chain_key
from gslb.steering.geo.named_networks import IgnoredSubnets, NamedNetworks, asns_named
from gslb.steering.geo.prefixes import NOWHERE, ClassTable, build


def build_tables(
    geo: GeoSource | None,
    services: Mapping[str, Service],
    corrections: Mapping[str, Location] | None = None,
    asn: GeoSource | None = None,
) -> dict[bytes, ClassTable]:
    """Build a table for each distinct chain of `services`.

    Args:
        geo: The database of locations.
        services: The configured services, by name.
        corrections: Locations by network, which replace those of the database.
        asn: The database of AS numbers.

    Returns:
        The tables by their `chain_key`.

    Raises:
        GeoError: A database can't be read, or has changed since its stamp was taken.
    """
    if geo is None:
        by_network = build(NOWHERE, ClientNetwork)
    else:
        by_network = _read(Database, geo, ClientNetwork)
    numbers = {number for service in services.values() for number in asns_named(service)}
    if asn is not None and numbers:
        # Numbers without a rule would only split the table into many useless intervals.
        by_asn = _read(AsnDatabase, asn, lambda number: number if number in numbers else 0)
        by_network = by_network.overlay(
            by_asn, lambda network, number: replace(network, asn=number)
        )
    named = NamedNetworks(services.values(), corrections or {})
    by_network = by_network.overlay(named.table, named.describe)
    chains = {chain_key(service): service for service in services.values()}
    return {
        key: by_network.regroup(partial(views, service), IgnoredSubnets(service).contains)
        for key, service in chains.items()
    }


def _read(
    kind: type[GeoFile[Any]], source: GeoSource, view_of: Callable[[Any], Hashable]
) -> ClassTable:
    """Build the table of one database. `view_of` maps its values to views."""
    database = kind(source.path, mapped=source.mapped)
    try:
        if database.stamp != source.stamp:
            raise GeoError(f"{source.path} has changed: its tables are built when the node uses it")
        return build(database.networks(), view_of)
    finally:
        database.close()
