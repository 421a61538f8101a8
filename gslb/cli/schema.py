"""``gslb generate schema``: the JSON Schemas of the configuration files."""

import json

import click

from gslb.cli.layout import verbatim
from gslb.config.json_schema import FILES, json_schema


@click.command()
@click.argument("file", type=click.Choice(list(FILES)))
def schema(file: str) -> None:
    """Print the JSON Schema of gslb.yaml (cluster), of a region, or of a file of services.

    With it, editors complete and check the keys. Save it, and name it in the first line of the YAML
    file: # yaml-language-server: $schema=PATH
    """
    verbatim(json.dumps(json_schema(file), indent=2))
