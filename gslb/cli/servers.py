"""``gslb servers`` and its subcommands, which use the admin API of a region's node."""

import json
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from urllib.parse import quote

import click

from gslb.admin import client
from gslb.admin.access_file import AdminUrl
from gslb.admin.responses import NodeVersion
from gslb.cli import render
from gslb.cli.answers import EXIT_ERROR, EXIT_FAILURE, EXIT_OK, Responses, request_all, show
from gslb.cli.cluster import region_urls
from gslb.cli.layout import echo, verbatim
from gslb.cli.options import config_option, has_subcommand, json_option, node_option, together
from gslb.cli.server_history import history_urls, show_history
from gslb.cli.terminal import Table, escape
from gslb.common.text import some_names
from gslb.control.balancing.autoscaling.responses import PoolScaling, ScalingOverview
from gslb.control.balancing.servers.responses import (
    RemovedServer,
    ServerConfirmation,
    ServerDetails,
    ServerList,
)
from gslb.control.status.history.period import period
from gslb.errors import GslbError
from gslb.model import ServerKey
from gslb.model.server_address import server_address

USAGE_STATUSES = frozenset({400, 401, 403, 422})  # HTTP statuses that mean invalid input
CONFIRMATION_S = 10.0  # a change and its confirmation take up to two seconds each
POLL_S = 0.25
SERVER_COLUMNS = ("server", "health", "address", "weight", "active", "requests", "failed", "")
region_options = together(
    config_option,
    click.option("--region", metavar="NAME", help="The region [default: the one on this host]."),
    node_option,
    json_option,
)
server_options = together(
    click.option(
        "--weight",
        type=int,
        help="The server's share of requests, relative to the others; 0 for no new requests.",
    ),
    click.option(
        "--max-connections",
        type=int,
        help="The maximum number of concurrent requests from all nodes; 0 for no limit.",
    ),
    click.option(
        "--priority",
        type=int,
        help="The available servers with the lowest number get all requests.",
    ),
    click.option(
        "--status",
        type=click.Choice(["ACTIVE", "INACTIVE", "MAINTENANCE"]),
        help="INACTIVE: not used; MAINTENANCE: no new requests.",
    ),
    region_options,
)


@click.group(invoke_without_command=True)
@click.option("--since", metavar="TIME", help="Show the history of the servers from this time.")
@click.option("--until", metavar="TIME", help="The end of the history [default: now].")
@click.option("--pool", metavar="NAME", help="Show only the history of this pool.")
@click.option("--server", metavar="ID", help="Show the history of this server, step by step.")
@region_options
def servers(
    since: str | None,
    until: str | None,
    directory: Path,
    region: str | None,
    node: str | None,
    as_json: bool,
    **filters: str | None,
) -> int | None:
    """List a region's servers, show their history, or change them at run time.

    TIME is a time of day (16:20), a date and time (2026-12-24T16:20), or a duration before now
    (2h). The history covers all regions, unless you name one.

    A change applies at all nodes of the region, and survives a restart. If a node doesn't confirm
    it, the command names that node and exits with 1. The configuration files are not modified.
    """
    if has_subcommand():
        return None
    if since:
        # A time of day is in the operator's time zone, which the node doesn't know.
        from_s, to_s = period(since, until, time.time())
        urls = history_urls(directory, node, region)
        return show_history(
            urls, from_s, to_s if until else None, as_json=as_json, region=region, **filters
        )
    if until or any(filters.values()):
        raise click.UsageError("--until, --pool and --server need --since, such as --since 1h")
    responses = request_all(
        region_urls(directory, node, region, as_json=as_json), "/servers", ServerList
    )
    responses.show(_print_servers, as_json=as_json)
    return EXIT_OK if responses.received else EXIT_FAILURE


@servers.command()
@region_options
def scaling(directory: Path, region: str | None, node: str | None, as_json: bool) -> int:
    """Show the autoscaling of pools: load, decisions and reasons."""
    urls = region_urls(directory, node, region, as_json=as_json)
    responses = request_all(urls, "/scaling", ScalingOverview, strict=True)
    responses.show(_print_scaling, as_json=as_json)
    return EXIT_OK if responses.received else EXIT_FAILURE


@servers.command()
@click.argument("pool")
@click.option(
    "--id", "server_id", help="The server's name in status, logs and sessions [default: HOST:PORT]."
)
@click.option("--host", required=True, help="An IP address or a host name.")
@click.option("--port", required=True, type=int, help="The port of the server.")
@server_options
def add(
    directory: Path, region: str | None, node: str | None, as_json: bool, **fields: object
) -> int:
    """Add a server to POOL, or update the one with this ID."""
    url = _single_url(directory, node, region)
    return _send_change(url, "/servers", "POST", _without_unset(fields), as_json=as_json)


@servers.command("set")
@click.argument("target", metavar="POOL/ID")
@server_options
def change(
    target: str,
    directory: Path,
    region: str | None,
    node: str | None,
    as_json: bool,
    **fields: object,
) -> int:
    """Change a server. Omitted options keep their values."""
    changes = _without_unset(fields)
    if not changes:
        raise GslbError(
            "nothing to change: give an option, such as --weight 5; see gslb servers set --help"
        )
    return _send_change(
        _single_url(directory, node, region), _path(target), "PATCH", changes, as_json=as_json
    )


def _add_action_command(verb: str, help_text: str) -> None:
    """Add the command ``gslb servers VERB POOL/ID``."""

    @servers.command(verb, help=help_text)
    @click.argument("target", metavar="POOL/ID")
    @region_options
    def command(
        target: str, directory: Path, region: str | None, node: str | None, as_json: bool
    ) -> int:
        path = _path(target)
        url = _single_url(directory, node, region)
        if verb == "remove":
            return _send_change(url, path, "DELETE", as_json=as_json)
        return _send_change(url, f"{path}/{verb}", "POST", as_json=as_json)


_add_action_command("reset", "Undo all changes to a server since it was configured or added.")
_add_action_command(
    "remove",
    "Remove a server that was added at run time; active requests finish. To remove a configured "
    "server, edit the configuration.",
)


def _without_unset(fields: Mapping[str, object]) -> dict[str, object]:
    return {name: value for name, value in fields.items() if value is not None}


def _single_url(directory: Path, node: str | None, region: str | None) -> AdminUrl:
    """Return the admin URL of the selected node, or of the only region node that runs here.

    Raises:
        GslbError: If there is none or more than one. The message explains how to select one.
    """
    urls = region_urls(directory, node, region)
    if len(urls) > 1:
        urls = {name: urls[name] for name in request_all(urls, "/version", NodeVersion).received}
    if len(urls) > 1:
        names = ", ".join(urls)
        raise GslbError(f"several regions run here: use --region with one of {names}")
    if not urls:
        text = (
            "no region of this configuration runs here: start it, or give its admin address with "
            "--node"
        )
        raise client.NodeUnreachable(text)
    return next(iter(urls.values()))


def _path(target: str) -> str:
    """Convert ``POOL/ID`` to the server's path in the admin API, or raise `GslbError`."""
    key = ServerKey.parse(target)
    if not key.pool or not key.server:
        raise GslbError(
            f"{target!r} is not a server: write POOL/ID, such as web/web-1; gslb servers lists them"
        )
    return f"/servers/{quote(key.pool, safe='')}/{quote(key.server, safe='')}"


def _send_change(
    url: AdminUrl,
    path: str,
    method: str,
    body: Mapping[str, object] | None = None,
    *,
    as_json: bool,
) -> int:
    """Send a change, print the resulting server, wait for the other nodes, and return the exit code."""
    try:
        document = client.request_json(url, path, method=method, body=body)
    except client.NodeRefused as error:
        if as_json:
            verbatim(json.dumps(error.body, indent=2))
        echo(f"gslb: {error}", err=True)
        return EXIT_ERROR if error.status in USAGE_STATUSES else EXIT_FAILURE
    server: ServerDetails
    if method == "DELETE":
        server = client.parse(RemovedServer, document, url)
        show(server, _print_removed_server, as_json=as_json)
    else:
        server = client.parse(ServerDetails, document, url)
        show(server, _print_server, as_json=as_json)
    if nodes := _wait_for_nodes(url, server):
        echo(
            f"gslb: the change is saved, but not confirmed by {some_names(nodes)}. A node gets it "
            "as soon as it runs and shares a Redis with this one: see gslb status",
            err=True,
        )
        return EXIT_FAILURE
    return EXIT_OK


def _wait_for_nodes(url: AdminUrl, server: ServerDetails) -> Sequence[str]:
    """Wait until the region's other nodes have a server's change. Return those that don't."""
    path = f"{_path(_name(server))}/confirmation"
    deadline = time.monotonic() + CONFIRMATION_S
    while True:
        nodes = client.request(url, path, ServerConfirmation).unconfirmed_nodes
        if not nodes or time.monotonic() >= deadline:
            return nodes
        time.sleep(POLL_S)


# Output


def _print_servers(responses: Responses[ServerList]) -> None:
    """Print a table of servers for each region."""
    for name, response in responses.received.items():
        render.console.print(f"[bold]{escape(name)}[/]")
        rows = render.table(*SERVER_COLUMNS, indent="  ")
        for server in response.servers:
            slots = server.max_connections or server.temporary_limit
            limit = f"/{slots}" if slots else ""
            # The notes mention a status that differs from the configured one.
            is_usual = server.status == "ACTIVE" or "status" in server.differs
            rows.add_row(
                escape(_name(server)),
                "[yellow]overloaded[/]" if server.overloaded else render.state(server.state),
                escape(_address(server)),
                str(server.weight),
                f"{server.active_connections}{limit}",
                str(server.total_requests),
                str(server.failed_requests),
                escape("; ".join(_notes(server) if is_usual else [server.status, *_notes(server)])),
            )
        render.console.print(rows)
    render.print_failures(responses)


def _print_server(server: ServerDetails) -> None:
    summary = f"{_name(server)}: {server.status}, {_address(server)}, weight {server.weight}"
    render.console.print(escape("; ".join([summary, *_notes(server)])))


def _print_removed_server(server: RemovedServer) -> None:
    text = f"[green]removed[/] {escape(_name(server))}"
    if server.active_connections:
        text += f"; {server.active_connections} active requests will finish"
    render.console.print(text)


def _name(server: ServerDetails) -> str:
    return str(ServerKey(server.pool, server.server_id))


def _address(server: ServerDetails) -> str:
    return server_address(server.host, server.port) if server.host else ""


def _notes(server: ServerDetails) -> list[str]:
    """Describe how a server differs from the configuration."""
    notes = ["registered"] if server.origin == "registered" else []
    for name in server.differs:
        configured = getattr(server.declared, name, None)
        notes.append(f"{name} {getattr(server, name, None)} (configured: {configured})")
    if server.temporary_limit:
        notes.append("temporary limit")
    if server.note:
        notes.append(server.note)
    return notes


def _print_scaling(responses: Responses[ScalingOverview]) -> None:
    """Print the pools, problems and events of each region."""
    console = render.console
    for name, overview in responses.received.items():
        if overview.pools:
            console.print(f"[bold]{escape(name)}[/]")
            console.print(_scaling_table(overview.pools))
        else:
            console.print(f"[bold]{escape(name)}[/]: no pool has autoscaling")
        for pool, state in overview.pools.items():
            if state.leader:
                console.print(escape(f"  {pool}: {state.leader} decides"))
            if state.suspended_reason and state.suspended_reason not in state.problems:
                console.print(escape(f"  {pool}: scaling is suspended: {state.suspended_reason}"))
            for problem in state.problems:
                console.print(f"  [red]{escape(pool)}[/]: {escape(problem)}")
        for event in overview.events:
            console.print(escape(f"  {event.at} {event.pool}: {event.text}"))
    render.print_failures(responses)


def _scaling_table(pools: Mapping[str, PoolScaling]) -> Table:
    rows = render.table("pool", "servers", "min-max", "mean per server", "draining", "cooldown")
    for pool, state in pools.items():
        means = [f"{name} {mean:.3g}" for name, mean in state.means.items() if mean is not None]
        cooldown_s = min(state.up_after_s, state.down_after_s)
        rows.add_row(
            escape(pool),
            "" if state.servers is None else f"{state.active} of {state.servers}",
            f"{state.min}-{state.max}",
            escape(", ".join(means)),
            escape(", ".join(state.draining)),
            f"{cooldown_s:g} s" if cooldown_s else "",
        )
    return rows
