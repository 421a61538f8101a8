"""``gslb geo lookup``, ``build`` and ``measure``, built on steering/geo/ and tools/geoip/."""

from __future__ import annotations

import gc
import ipaddress
import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import click
from rich.progress import BarColumn, Progress, TextColumn, TimeElapsedColumn

from gslb.admin.explanation import NamedLocation
from gslb.cli import render
from gslb.cli.answers import EXIT_FAILURE, EXIT_OK, show
from gslb.cli.options import FILE, config_option, json_option
from gslb.cli.terminal import new_console
from gslb.common.json_documents import to_json
from gslb.config.compile.plan import geo_source
from gslb.config.load import load
from gslb.errors import GeoError, GslbError
from gslb.steering.geo.cities import country_of
from gslb.steering.geo.database import Database
from gslb.tools.geoip import agreement, pipeline


def _configured_database(directory: Path) -> Path:
    source = geo_source(load(directory, environment=dict(os.environ)))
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
    """Query, build and measure GeoIP databases."""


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


@geo.command()
@click.argument("sources", nargs=-1, required=True, type=FILE)
@click.option("--output", type=FILE, default=Path("data/gslb-geo.mmdb"), show_default=True)
@click.option(
    "--size",
    "size_bytes",
    type=click.IntRange(min=4096),
    default=pipeline.DEFAULT_SIZE_BYTES,
    show_default=True,
)
@json_option
def build(sources: Sequence[Path], output: Path, size_bytes: int, as_json: bool) -> None:
    """Build a compact database from city databases.

    SOURCES are the files for IPv4 and IPv6; see data/README.md.
    """
    columns = (TextColumn("{task.description}"), BarColumn(), TimeElapsedColumn())
    with Progress(*columns, console=new_console(stderr=True)) as progress:
        task = progress.add_task("reading", total=1.0)
        gc.disable()  # the trees are millions of tuples without reference cycles
        report = pipeline.build(
            sources,
            output,
            size_bytes=size_bytes,
            progress=lambda step, share: progress.update(task, description=step, completed=share),
        )
    show(report, _print_report, as_json=as_json)


@geo.command()
@click.argument("sources", nargs=-1, required=True, type=FILE)
@click.option("--database", type=FILE, default=Path("data/gslb-geo.mmdb"), show_default=True)
@click.option("--samples", type=click.IntRange(1, 10_000_000), default=100_000, show_default=True)
@click.option("--seed", type=int, default=1, show_default=True)
@config_option
@json_option
def measure(
    sources: Sequence[Path], database: Path, samples: int, seed: int, directory: Path, as_json: bool
) -> None:
    """Measure how often a database finds the same region as SOURCES.

    Compares the nearest region for random routed addresses.
    """
    config = load(directory, environment=dict(os.environ))
    regions = [
        (name, region.location.latitude, region.location.longitude, country_of(region.location))
        for name, region in config.regions.items()
    ]
    report = agreement.measure(database, sources, regions, samples=samples, seed=seed)
    show(report, _print_report, as_json=as_json)


def _print_report(report: pipeline.GeoBuildReport | agreement.GeoAccuracyReport) -> None:
    for key, value in to_json(report).items():
        click.echo(f"{key}: {value}")
