"""``gslb explain``: which regions a client gets, and why."""

from functools import partial
from pathlib import Path

import click

from gslb.admin import client
from gslb.admin.explanation import ExplainError, Explanation
from gslb.cli import render
from gslb.cli.answers import EXIT_FAILURE, EXIT_OK, request_any, show
from gslb.cli.cluster import edge_urls, find_access
from gslb.cli.layout import echo
from gslb.cli.options import node_options


@click.command()
@click.argument("name")
@click.option(
    "--client",
    "client_text",
    required=True,
    metavar="CLIENT",
    help="The client's address, subnet or country, such as 203.0.113.0/24, Japan or JP.",
)
@click.option(
    "--verbose", is_flag=True, help="Also show the health evidence, and each step of the steering."
)
@node_options
def explain(
    name: str, client_text: str, verbose: bool, directory: Path, node: str | None, as_json: bool
) -> int:
    """Explain which regions a client gets for NAME, and why.

    Shows the answer and the client's location. Then, for each region: whether it is allowed and up,
    and the share of its clients that it serves. For a country, it first shows the share of its
    networks that gets each region.
    """
    try:
        explanation = _explain(directory, name, client_text, node)
    except (client.NodeRefused, ExplainError) as error:
        echo(f"gslb: {error}", err=True)
        return EXIT_FAILURE
    show(explanation, partial(render.print_explanation, verbose=verbose), as_json=as_json)
    return EXIT_OK


def _explain(directory: Path, name: str, client_text: str, node: str | None) -> Explanation:
    """Get the explanation from an edge, or else from a node on this host, or else from the files."""
    urls = edge_urls(directory, node, or_this_host=True)
    try:
        return request_any(urls, "/explain", Explanation, name=name, client=client_text)
    except client.NodeUnreachable:
        # A cluster that is out of reach may use another configuration than these files.
        if node or find_access(directory):
            raise

    from gslb.cli.offline import explain_offline  # noqa: PLC0415 - it imports the compiler

    return explain_offline(directory, name, client_text)
