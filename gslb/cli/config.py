"""``gslb config``: prints the active configuration, like ``nginx -T``."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

import click

from gslb.cli.answers import show
from gslb.cli.cluster import active_config, node_urls, texts_of
from gslb.cli.layout import echo, verbatim
from gslb.cli.options import node_options
from gslb.common.logs import escape_control
from gslb.config.files.texts import MAIN_FILE, ConfigTexts
from gslb.errors import UnknownName
lazy from gslb.config.files.documents import complete_documents
lazy from gslb.config.yaml_tree import ForeignLine, YamlMapping
lazy from gslb.tools.yaml_values import flow


@dataclass(frozen=True, slots=True)
class ConfigFiles:
    """The output of ``gslb config --json``.

    Attributes:
        balancers: The YAML of each region's balancer, if gslb.yaml has settings for all.
    """

    node: str
    version: str
    files: Mapping[str, str]
    balancers: Mapping[str, str]


@click.command()
@click.argument("file", required=False)
@node_options
def config(file: str | None, directory: Path, node: str | None, as_json: bool) -> None:
    """Print the configuration that the cluster uses: all files, or only FILE.

    If gslb.yaml has a `balancer`, the result for each region follows the files. With the name of a
    region as FILE, only that is printed. Comments mark the values that come from gslb.yaml.

    REDACTED replaces passwords in URLs, the paths of webhooks, and header fields with names such as
    Authorization, Cookie or X-Api-Key. Secrets in other places, such as a command, are printed.
    """
    _, active = active_config(node_urls(directory, node).values())
    texts = texts_of(active, directory)
    files = {name: data.decode(errors="replace") for name, data in texts.contents.items()}
    balancers = {}
    if file and file in files:
        files = {file: files[file]}
    elif MAIN_FILE in files:
        balancers = _balancers(texts, only_shared=not file)
    if file and file not in files:
        if file not in balancers:
            raise UnknownName("file", file, map(escape_control, (*files, *balancers)))
        files, balancers = {}, {file: balancers[file]}
    show(ConfigFiles(active.node, active.version, files, balancers), _print_files, as_json=as_json)


def _balancers(texts: ConfigTexts, *, only_shared: bool) -> dict[str, str]:
    main, regions = complete_documents(texts)
    if only_shared and not main.tree.get("balancer"):
        return {}
    return {
        str(region.tree.get("region")): "\n".join(["balancer:", *_lines(balancer, "  "), ""])
        for region in regions.values()
        if isinstance(balancer := region.tree.get("balancer"), YamlMapping)
    }


def _lines(mapping: YamlMapping, indent: str) -> Iterator[str]:
    """Yield YAML with a line for each value, so that a comment can say where it is written."""
    for key, value in mapping.items():
        line = mapping.lines[key]
        origin = f"  # {MAIN_FILE}:{int(line)}" if isinstance(line, ForeignLine) else ""
        if isinstance(value, YamlMapping) and value:
            yield f"{indent}{flow(key)}:"
            yield from _lines(value, f"{indent}  ")
        elif isinstance(value, list) and any(isinstance(item, Mapping) for item in value):
            yield f"{indent}{flow(key)}:{origin}"
            yield from (f"{indent}  - {flow(item)}" for item in value)
        else:
            yield f"{indent}{flow(key)}: {flow(value)}{origin}"


def _print_files(active: ConfigFiles) -> None:
    echo(f"{active.node} uses version {active.version}", err=True)
    parts = {f"configuration file {name}": text for name, text in active.files.items()}
    parts |= {f"the result for the region {name}": text for name, text in active.balancers.items()}
    for title, text in parts.items():
        if len(parts) > 1:
            verbatim(f"# {escape_control(title)}:")
        for line in text.splitlines():
            # Zone files have tabs. With other control characters, a node could control the terminal.
            verbatim("\t".join(map(escape_control, line.split("\t"))))
