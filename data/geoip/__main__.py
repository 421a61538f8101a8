"""The command line: ``python -m data.geoip``."""

import gc
import os
import sys
from collections.abc import Sequence
from pathlib import Path

import click
from rich.progress import BarColumn, Progress, TextColumn, TimeElapsedColumn

from data.geoip import agreement, pipeline
from gslb.cli.options import FILE, config_option
from gslb.cli.terminal import new_console
from gslb.common.json_documents import to_json
from gslb.config.load import load
from gslb.errors import GslbError
from gslb.steering.geo.cities import country_of


@click.group()
def cli() -> None:
    """Build and measure GeoIP databases."""


@cli.command()
@click.argument("sources", nargs=-1, required=True, type=FILE)
@click.option("--output", type=FILE, default=Path("data/gslb-geo.mmdb"), show_default=True)
@click.option(
    "--size",
    "size_bytes",
    type=click.IntRange(min=4096),
    default=pipeline.DEFAULT_SIZE_BYTES,
    show_default=True,
)
def build(sources: Sequence[Path], output: Path, size_bytes: int) -> None:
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
    _print_report(report)


@cli.command()
@click.argument("sources", nargs=-1, required=True, type=FILE)
@click.option("--database", type=FILE, default=Path("data/gslb-geo.mmdb"), show_default=True)
@click.option("--samples", type=click.IntRange(1, 10_000_000), default=100_000, show_default=True)
@click.option("--seed", type=int, default=1, show_default=True)
@config_option
def measure(
    sources: Sequence[Path], database: Path, samples: int, seed: int, directory: Path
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
    _print_report(report)


def _print_report(report: pipeline.GeoBuildReport | agreement.GeoAccuracyReport) -> None:
    for key, value in to_json(report).items():
        click.echo(f"{key}: {value}")


if __name__ == "__main__":
    try:
        cli()
    except GslbError as error:
        sys.exit(str(error))
