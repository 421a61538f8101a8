"""``gslb config``: prints the active configuration, like ``nginx -T``."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

import click

from gslb.cli.answers import show
from gslb.cli.cluster import active_config, node_urls, texts_of
from gslb.cli.layout import echo, verbatim
from gslb.cli.options import node_options
from gslb.common.logs import escape_control
from gslb.errors import UnknownName


@dataclass(frozen=True, slots=True)
class ConfigFiles:
    """The output of ``gslb config --json``."""

    node: str
    version: str
    files: Mapping[str, str]


@click.command()
@click.argument("file", required=False)
@node_options
def config(file: str | None, directory: Path, node: str | None, as_json: bool) -> None:
    """Print the configuration that the cluster uses: all files, or only FILE.

    REDACTED replaces passwords in URLs, the paths of webhooks, and header fields with names such as
    Authorization, Cookie or X-Api-Key. Secrets in other places, such as a command, are printed.
    """
    _, active = active_config(node_urls(directory, node).values())
    contents = texts_of(active, directory).contents
    if file and file not in contents:
        raise UnknownName("file", file, map(escape_control, contents))
    names = [file] if file else contents
    files = {name: contents[name].decode(errors="replace") for name in names}
    show(ConfigFiles(active.node, active.version, files), _print_files, as_json=as_json)


def _print_files(active: ConfigFiles) -> None:
    echo(f"{active.node} uses version {active.version}", err=True)
    for name, text in active.files.items():
        if len(active.files) > 1:
            verbatim(f"# configuration file {escape_control(name)}:")
        for line in text.splitlines():
            # Zone files have tabs. With other control characters, a node could control the terminal.
            verbatim("\t".join(map(escape_control, line.split("\t"))))
