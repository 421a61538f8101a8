"""``gslb zone``: the group of the commands for DNS zones."""

import click

from gslb.cli.claims import claims
from gslb.cli.delegation import delegation
from gslb.cli.zone_import import import_


@click.group(commands=[import_, delegation, claims])
def zone() -> None:
    """Import a zone, verify its delegation, or list claimed names."""
