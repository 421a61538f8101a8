"""``gslb zone claims``, for services with `from: kubernetes`."""

from pathlib import Path

import click

from gslb.cli import render
from gslb.cli.answers import EXIT_FAILURE, EXIT_OK, request_any, show
from gslb.cli.cluster import node_urls
from gslb.cli.options import node_options
from gslb.cli.terminal import escape
from gslb.common.text import counted, quoted, some_names
from gslb.control.dns.claims.models import ClaimedNames, ClaimingRegion


@click.command()
@click.argument("search", default="", metavar="[TEXT]")
@click.option(
    "--limit",
    type=click.IntRange(1, 10_000),
    default=50,
    show_default=True,
    help="The maximum number of names.",
)
@node_options
def claims(search: str, limit: int, directory: Path, node: str | None, as_json: bool) -> int:
    """List the names that Kubernetes clusters claim, and refusals.

    Names with a problem come first. With TEXT, only names that contain it are listed, and the
    wildcards that cover it. Exits with 1 if there are none.
    """
    urls = node_urls(directory, node, as_json=as_json).values()
    response = request_any(urls, "/claims", ClaimedNames, search=search.lower(), limit=str(limit))
    show(response, _print_claims, as_json=as_json)
    return EXIT_OK if response.total or response.refused_total else EXIT_FAILURE


def _print_claims(response: ClaimedNames) -> None:
    rows = render.table("name", "namespaces", "regions")
    for name in response.names:
        regions = "\n".join(map(_region_text, name.regions))
        rows.add_row(escape(name.name), escape(", ".join(name.namespaces)), regions)
    for claim in response.refused:
        refusal = f"{escape(claim.region)}: [yellow]refused[/]: {escape(claim.reason)}"
        rows.add_row(escape(quoted(claim.host)), escape(claim.namespace), refusal)
    if rows.rows:
        render.console.print(rows)

    summary = f"{counted(response.total, 'name')}, {counted(response.refused_total, 'refusal')}"
    if len(rows.rows) < response.total + response.refused_total:
        summary += "; --limit shows more"
    render.console.print(summary)
    if response.stale_regions:
        regions = escape(some_names(response.stale_regions))
        render.console.print(f"[yellow]The claims of {regions} may be outdated: see `gslb status`.")


def _region_text(claim: ClaimingRegion) -> str:
    state = f"[yellow]{escape(claim.reason)}[/]" if claim.reason else "[green]ready[/]"
    return f"{escape(claim.region)}: {state}"
