"""``gslb generate``: the group of the commands that create secrets and schemas."""

import click

from gslb.cli.keys import keys, token
from gslb.cli.schema import schema


@click.group(commands=[keys, token, schema])
def generate() -> None:
    """Generate signing keys, a token or a JSON Schema."""
