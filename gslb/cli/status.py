"""``gslb status``: the impact on clients, current problems, and what to do about them."""

from pathlib import Path

import click

from gslb.cli.cluster import node_urls
from gslb.cli.options import node_options
lazy from gslb.cli.cluster_status import show_cluster  # each takes a tenth of the time
lazy from gslb.cli.node_status import show_node


@click.command()
@click.option(
    "--follow",
    is_flag=True,
    help="Keep updating until Ctrl-C. In a pipe, print again when the state changes.",
)
@click.option("--all", "show_all", is_flag=True, help="Show every row.")
@node_options
def status(follow: bool, show_all: bool, directory: Path, node: str | None, as_json: bool) -> int:
    """Show the impact on clients, current problems, and what to do.

    Any node can answer for the whole cluster. With --node, shows the details of that node instead.

    Exits with 0 if clients are unaffected and no problem has the level "page", otherwise with 1.
    Exits with 2 if no node responds.
    """
    if node and (follow or show_all):
        raise click.UsageError("--node can't be combined with --follow or --all")
    urls = node_urls(directory, node, as_json=as_json)
    if node:
        return show_node(urls, as_json=as_json)

    return show_cluster(urls, follow=follow, show_all=show_all, as_json=as_json)
