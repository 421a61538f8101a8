"""``gslb generate``: the group of the commands that create secrets, and files for other programs."""

import click

from gslb.cli.keys import keys, token
from gslb.cli.prometheus import prometheus
from gslb.cli.schema import schema


@click.group(commands=[keys, token, prometheus, schema])
def generate() -> None:
    """Generate keys, a token, files for Prometheus or a JSON Schema."""
