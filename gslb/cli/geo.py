"""``gslb geo lookup``: the location of an address."""

from __future__ import annotations

import ipaddress
from dataclasses import dataclass
from pathlib import Path

import click

from gslb.admin.explanation import NamedLocation
from gslb.cli import render
from gslb.cli.answers import EXIT_FAILURE, EXIT_OK, show
from gslb.cli.cluster import current_texts, load_settings
from gslb.cli.options import FILE, config_option, json_option
from gslb.config.compile.plan import geo_source
from gslb.errors import GeoError, GslbError
from gslb.steering.geo.database import Database


def _configured_database(directory: Path) -> Path:
    source = geo_source(load_settings(current_texts(directory)))
    if source is None:
        raise GeoError(
            f"{directory / 'gslb.yaml'} configures no GeoIP database: add --database FILE"
        )
    return Path(source.path)


@dataclass(frozen=True, slots=True)
class GeoLookup:
    """The result of ``gslb geo lookup``: an address, its network in the database, its location."""

    address: str
    network: str
    location: NamedLocation | None


@click.group()
def geo() -> None:
    """Query a GeoIP database."""


@geo.command()
@click.argument("text", metavar="ADDRESS")
@click.option("--database", type=FILE, help="An MMDB file [default: as configured].")
@config_option
@json_option
def lookup(text: str, database: Path | None, directory: Path, as_json: bool) -> int:
    """Show the location of the IP address ADDRESS.

    Exits with 1 if the database has no location for it.
    """
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        raise GslbError(f"{text!r} is not an IP address") from None
    path = database or _configured_database(directory)
    reader = Database(path)
    location, prefix_length = reader.lookup(int(address), address.version)
    name = reader.location_name(int(address), address.version)
    network = ipaddress.ip_network(f"{address}/{prefix_length}", strict=False)
    if location:
        details = NamedLocation.from_location(location, name)
        description = f"{render.format_location(details)} (network {network})"
    else:
        details = None
        description = f"location unknown (network {network})"
    answer = GeoLookup(str(address), str(network), details)
    show(answer, lambda _: click.echo(f"{address}: {description}"), as_json=as_json)
    return EXIT_OK if location else EXIT_FAILURE
