"""``gslb maintenance``, which shows the 503 page of services while their servers are worked on."""

import time
from collections.abc import Collection, Sequence
from pathlib import Path

import click

from gslb.admin import client
from gslb.admin.access_file import AdminUrl
from gslb.cli.answers import EXIT_FAILURE, EXIT_OK, show
from gslb.cli.cluster import edge_urls
from gslb.cli.layout import echo
from gslb.cli.options import node_options
from gslb.cli.overrides import DRY_RUN_TIMEOUT_S, NOT_FOUND, print_effects
from gslb.common.json_documents import json_fields
from gslb.common.text import quoted, some_names
from gslb.control.overrides.maintenance.models import MaintenanceList, MaintenancePreview
from gslb.errors import GslbError
from gslb.model.units import rough_duration

CONFIRM_S = 5.0  # for the reports of all nodes
POLL_S = 0.1


@click.command()
@click.argument("services", nargs=-1, metavar="[SERVICE]...")
@click.option("--for", "duration", metavar="TIME", help="The time until its end, such as 30m.")
@click.option(
    "--except",
    "excepted",
    multiple=True,
    metavar="NETWORK",
    help="Let the clients of this network or address reach the servers; repeatable.",
)
@click.option("--reason", default="", help="The reason, which is shown with the override.")
@click.option("--end", is_flag=True, help="End the maintenance now.")
@click.option("--break-glass", is_flag=True, help="With --end: although servers are still down.")
@click.option(
    "--dry-run", is_flag=True, help="Only say what would happen, and what may be stopped."
)
@node_options
def maintenance(
    services: Sequence[str],
    *,
    duration: str | None,
    excepted: Sequence[str],
    reason: str,
    end: bool,
    break_glass: bool,
    dry_run: bool,
    directory: Path,
    node: str | None,
    as_json: bool,
) -> int:
    """Show the 503 page of each SERVICE in all regions.

    Meanwhile, stopped servers that serve only these services move no clients, and page nobody. If
    they are still down at the end, the maintenance continues, and pages. Run the command again to
    change the time or the networks. Without a SERVICE, it lists those in maintenance.

    The exit code is 1 if a node doesn't confirm the change.
    """
    if not services and any((duration, excepted, reason, end, break_glass, dry_run)):
        raise click.UsageError("name at least one SERVICE")
    if services and bool(duration) == end:
        raise click.UsageError("give either --for TIME or --end")
    if break_glass and not end:
        raise click.UsageError("--break-glass needs --end")
    urls = edge_urls(directory, node, or_this_host=not duration)
    url, current = _first_edge(urls)
    if not services:
        show(json_fields(current), lambda _: _print_list(current), as_json=as_json)
        return EXIT_OK

    body = {
        "services": services,
        "action": "end" if end else "start",
        "for": duration,
        "except": excepted,
        "reason": reason,
        "author": client.operator(),
        "break_glass": break_glass,
    }
    options = {"method": "POST", "body": body, "timeout_s": DRY_RUN_TIMEOUT_S}
    if dry_run:
        options["dry_run"] = "yes"
    preview = client.request(url, "/maintenance", MaintenancePreview, **options)
    unconfirmed = [] if dry_run else _wait_for_nodes(url, preview.services)

    def print_text(_: object) -> None:
        echo(preview.summary)
        print_effects(preview.effects)
        if dry_run:
            echo("Nothing was changed.")
        elif not unconfirmed:
            echo("All nodes have confirmed it.")

    show(json_fields(preview) | {"unconfirmed": unconfirmed}, print_text, as_json=as_json)
    if unconfirmed:
        advice = (
            "If they run, repeat the command there" if end else "If they run, keep their servers"
        )
        echo(f"gslb: not confirmed by {some_names(unconfirmed)}. {advice}.", err=True)
    return EXIT_FAILURE if unconfirmed else EXIT_OK


def _first_edge(urls: Sequence[AdminUrl]) -> tuple[AdminUrl, MaintenanceList]:
    """Return the first node that responds, and its list."""
    errors = []
    for url in urls:
        try:
            return url, client.request(url, "/maintenance", MaintenanceList)
        except client.NodeUnreachable as error:
            errors.append(str(error))
        except client.NodeRefused as error:
            if error.status != NOT_FOUND:
                raise
            raise GslbError(
                f"an older version of gslb runs at {url}: upgrade all nodes first"
            ) from None
    raise client.NodeUnreachable("; ".join([*errors, "run the command at an edge, or use --node"]))


def _wait_for_nodes(url: AdminUrl, services: Collection[str]) -> list[str]:
    """Return the nodes that haven't followed the change within CONFIRM_S."""
    deadline = time.monotonic() + CONFIRM_S
    while True:
        by_service = client.request(url, "/maintenance", MaintenanceList).unconfirmed
        nodes = {node for name in services for node in by_service.get(name, ())}
        if not nodes or time.monotonic() >= deadline:
            return sorted(nodes)
        time.sleep(POLL_S)


def _print_list(current: MaintenanceList) -> None:
    if not current.services:
        echo("No service is in maintenance.")
    for name, one in current.services.items():
        text = (
            f"{name}: ends in {rough_duration(one.ends_in_s)}"
            if one.ends_in_s
            else f"{name}: overdue"
        )
        text += f", set by {quoted(one.author)}"
        echo(f"{text}: {quoted(one.reason)}" if one.reason else text)
        if one.excepted:
            echo(f"  except {', '.join(one.excepted)}")
        for outage in one.still_down:
            echo(f"  {outage}")
