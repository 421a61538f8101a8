"""Prints the size of the code and of its interfaces: `make size`. Run it in the repository."""

from pathlib import Path

import click

from gslb.cli.main import cli
from gslb.config.json_schema import FILES, json_schema
from gslb.config.schema.alerts import RulesSection


def count_lines(folder: str) -> int:
    """Count the lines of the Python and C files in a folder, with comments and empty lines."""
    files = (path for path in Path(folder).rglob("*") if path.suffix in {".py", ".c"})
    return sum(path.read_bytes().count(b"\n") for path in files)


def count_keys() -> int:
    """Count the keys of the JSON Schemas, which include alert rules and options of plug-ins.

    A definition that several places refer to, such as that of a listener, counts once.
    """
    schemas = [json_schema(file) for file in FILES]
    definitions = {}
    for schema in schemas:
        definitions |= schema.pop("definitions")
    return _count_described([schemas, definitions])


def _count_described(value: object) -> int:
    if isinstance(value, dict):
        return ("description" in value) + _count_described(list(value.values()))
    return sum(map(_count_described, value)) if isinstance(value, list) else 0


def count_options(command: click.Command) -> int:
    """Count the options of a command and its subcommands, once for each command that has them."""
    count = sum(isinstance(parameter, click.Option) for parameter in command.params)
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            count += count_options(command.get_command(context, name))
    return count


def main() -> None:
    """Print one count on each line."""
    counts = {
        "lines in gslb/": count_lines("gslb"),
        "lines in tests/": count_lines("tests"),
        "configuration keys": count_keys(),
        "command-line options": count_options(cli) - len(cli.params),  # without --version
        "kinds of alert": len(RulesSection.model_fields),
    }
    for label, count in counts.items():
        click.echo(f"{count:7,} {label}")


if __name__ == "__main__":
    main()
