"""``gslb check``, ``explain``, ``reload`` and ``restart``."""

from __future__ import annotations

import contextlib
import os
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click

from gslb.admin import client
from gslb.admin.client import admin_urls
from gslb.admin.explanation import Explanation
from gslb.cli import render
from gslb.cli.answers import EXIT_ERROR, EXIT_FAILURE, EXIT_OK, node_urls, show
from gslb.cli.check_results import CheckErrors, CheckSummary, print_check_summary
from gslb.cli.options import json_option, node_options, own_config_option, secrets_option
from gslb.config.compile.plan import compile_plan, edge_settings, geo_source
from gslb.config.files.source import KeyChecks
from gslb.config.files.zone_cache import NoZones
from gslb.config.load import load
from gslb.config.schema.config import Config
from gslb.config.validate.notes import notes
from gslb.control.status.explain import ExplainError, ExplainInput
from gslb.control.status.explain import explain as explain_answer
from gslb.errors import ConfigError, GeoError, GslbError
from gslb.model import Status, World
from gslb.steering.geo.database import AsnDatabase, Database
from gslb.steering.geo.locate import Locator

RESTART_MAX_S = 180.0  # an overloaded node allows its dry run more time
RESTART_POLL_S = 0.3  # each request takes CPU time from the starting processes
RELOAD_MAX_S = 120.0
PROGRESS_S = 5.0


@click.command()
@own_config_option
@click.option(
    "--for", "node", metavar="NAME", help="Check the certificates of this edge or region only."
)
@secrets_option
@json_option
def check(directory: Path, node: str | None, without_secrets: bool, as_json: bool) -> int:
    """Check the configuration files, certificates and keys.

    Prints every error with its file, its line and how to fix it. Exits with 0 if the configuration
    is valid, otherwise with 2.
    """
    try:
        config = load(
            directory,
            environment=None if without_secrets else dict(os.environ),
            keys=KeyChecks(node, time.time(), files=not without_secrets),
            geo_files=not without_secrets,
        )
        if node is not None and node not in config.regions and config.edges:
            edge_settings(config, node)  # raises UnknownName
        plan = compile_plan(config, generation=1, region=None, geo=None)
        for region in config.balancers:
            compile_plan(config, generation=1, region=region, geo=None)
        if not without_secrets:
            _open_databases(config)
    except GslbError as error:
        message = str(error)
        show(
            CheckErrors.from_error(error), lambda _: click.echo(message, err=True), as_json=as_json
        )
        return EXIT_ERROR
    summary = CheckSummary(
        folder=str(directory),
        cluster=plan.cluster,
        zones=sorted(plan.zones),
        services=sorted(config.services),
        public_names=sorted(plan.aliases.keys() - config.services.keys()),
        region_names=sorted(plan.services.keys() - config.services.keys()),
        regions=sorted(plan.regions),
        notes=notes(config),
        unchecked=["secrets", "certificates", "GeoIP databases"] if without_secrets else [],
    )
    show(summary, print_check_summary, as_json=as_json)
    return EXIT_OK


@click.command()
@click.argument("name")
@click.option(
    "--client",
    "client_text",
    required=True,
    metavar="IP",
    help="The client's address or subnet, such as 203.0.113.0/24.",
)
@node_options
def explain(name: str, client_text: str, directory: Path, node: str | None, as_json: bool) -> int:
    """Explain which regions a client gets for NAME, and why.

    Shows the client's location, the decision of each policy, and the DNS answer with its TTL and
    client subnet scope.
    """
    try:
        explanation = _explain(directory, name, client_text, node)
    except (client.NodeRefused, ExplainError) as error:
        click.echo(f"gslb: {error}", err=True)
        return EXIT_FAILURE
    show(explanation, render.print_explanation, as_json=as_json)
    return EXIT_OK


def _explain(directory: Path, name: str, client_text: str, node: str | None) -> Explanation:
    """Get the explanation from a running node, or else from the configuration alone."""
    url = next(iter(node_urls(directory, node).values()))  # the first edge
    try:
        return client.request(url, "/explain", Explanation, name=name, client=client_text)
    except client.NodeUnreachable:
        if node:
            raise
        return _explain_offline(directory, name, client_text)


def _open_databases(config: Config) -> tuple[Database | None, AsnDatabase | None]:
    """Open the GeoIP databases of locations and of AS numbers, or raise `GeoError`."""
    locations = Database(config.geo.database) if config.geo.database else None
    asn = AsnDatabase(config.geo.asn_database) if config.geo.asn_database else None
    return locations, asn


def _explain_offline(directory: Path, name: str, client_text: str) -> Explanation:
    config = load(directory, environment=dict(os.environ))
    edge = next(iter(config.edges), None)  # the edge that `_explain` queries
    plan = compile_plan(config, generation=1, region=None, geo=geo_source(config), edge=edge)
    try:
        database, asn = _open_databases(config)
    except GeoError as error:
        click.echo(f"gslb: {error}", err=True)
        database = None
        asn = None
    locator = Locator(database, plan.services, plan.corrections, asn)
    inputs = ExplainInput(World(plan, Status()), locator, offline=True)
    return explain_answer(inputs, name, client_text, time.time())


@click.command()
@click.option(
    "--accept",
    is_flag=True,
    help="Accept a configuration with a large impact on clients; see gslb plan.",
)
@click.option(
    "--now",
    is_flag=True,
    help="Don't wait for the canary on another node. This is recorded in the history.",
)
@click.option(
    "--rollback",
    is_flag=True,
    help="Roll back to the previous configuration, on all nodes.",
)
@node_options
def reload(
    accept: bool, now: bool, rollback: bool, directory: Path, node: str | None, as_json: bool
) -> int:
    """Reload the configuration of the nodes on this host.

    If the new configuration is invalid or has too large an impact on clients, the nodes report this
    and keep their current one. One edge applies a new configuration first, as a canary; the others
    follow when the canary has passed.
    """
    if not rollback:
        return reload_nodes(directory, node=node, as_json=as_json, accept=accept, now=now)
    if accept or now:
        raise click.UsageError("--rollback can't be combined with --accept or --now")
    urls = node_urls(directory, node, as_json=as_json)
    code = _reload_each(urls, "/reload/rollback", as_json=as_json)
    if code == EXIT_OK:
        click.echo("gslb: restore the previous files, too: the next reload reads them", err=True)
    return code


def reload_nodes(
    directory: Path, *, node: str | None, as_json: bool, accept: bool = False, now: bool = False
) -> int:
    """Reload the nodes on this host, or only ``node``.

    Returns:
        The exit code: 0 if all nodes use the new configuration or wait for the canary, 1 if no node
            is running, 2 if a node refused or didn't respond.
    """
    if node:
        urls = client.named(node, as_json=as_json)
    else:
        try:
            # Zone files are skipped, since the nodes read them anyway.
            config = load(directory, environment=dict(os.environ), zones=NoZones())
        except ConfigError as error:
            click.echo(str(error), err=True)
            click.echo("gslb: nothing was reloaded: every node keeps its configuration", err=True)
            return EXIT_ERROR
        urls = admin_urls(config)
    return _reload_each(
        urls,
        "/reload",
        as_json=as_json,
        accept="yes" if accept else "no",
        now="yes" if now else "no",
    )


def _reload_each(urls: dict[str, str], path: str, *, as_json: bool, **query: str) -> int:
    """Send a reload request to each node, print the results, and return the exit code."""
    code = EXIT_FAILURE
    answers: dict[str, Any] = {}
    for name, url in urls.items():
        try:
            answers[name] = _reload(name, url, path, **query)
            if code == EXIT_FAILURE:
                code = EXIT_OK
        except client.NodeRefused as error:
            answers[name] = {"error": str(error), **error.body}
            code = EXIT_ERROR
        except client.NodeUnreachable as error:
            answers[name] = error.answer
            if error.asked:
                code = EXIT_ERROR
    show(answers, render.print_reload, as_json=as_json)
    return code


def _reload(name: str, url: str, path: str, **query: Any) -> dict[str, Any]:
    """Reload a node and wait for the result, retrying if its control process is replaced."""
    started = time.monotonic()
    with _progress(name):
        while (left_s := RELOAD_MAX_S - (time.monotonic() - started)) > 0:
            try:
                return client.request_json(
                    url, path, method="POST", timeout_s=left_s, author=client.operator(), **query
                )
            except client.NodeUnreachable as error:
                if not error.asked:
                    raise
                time.sleep(0.1)
    message = f"no result after {RELOAD_MAX_S:g} s; the node may still be reloading: see its log"
    raise client.NodeUnreachable(message, asked=True)


@contextlib.contextmanager
def _progress(name: str) -> Iterator[None]:
    """Print a progress message every few seconds while the block runs."""
    done = threading.Event()
    started = time.monotonic()

    def show_waiting() -> None:
        while not done.wait(PROGRESS_S):
            click.echo(f"{name}: still waiting after {time.monotonic() - started:.0f} s", err=True)

    threading.Thread(target=show_waiting, daemon=True).start()
    try:
        yield
    finally:
        done.set()


@click.command()
@node_options
def restart(directory: Path, node: str | None, as_json: bool) -> int:
    """Restart the nodes on this host without losing a request.

    Use it to apply a new version, new listening addresses or a different number of workers. The
    process ID and the sockets stay the same, and the old workers finish their requests. The signal
    USR2 has the same effect.

    To change environment variables, stop and start the node instead.
    """
    urls = node_urls(directory, node, as_json=as_json)
    code = EXIT_FAILURE
    answers = {}
    for name, url in urls.items():
        try:
            before = client.request_json(url, "/restart", method="POST", author=client.operator())
        except client.NodeUnreachable as error:
            answers[name] = error.answer
            continue
        except client.NodeRefused as error:
            answers[name] = {"error": str(error)}
        else:
            click.echo(f"{name}: restarting", err=True)
            with _progress(name):
                answers[name] = _wait_for_restart(url, before)
        if "error" in answers[name]:
            code = EXIT_ERROR
            break  # leave the remaining nodes as they are
        code = EXIT_OK
    show(answers, render.print_restart, as_json=as_json)
    return code


def _wait_for_restart(url: str, before: dict[str, Any]) -> dict[str, Any]:
    """Wait until a node has restarted, and return the result or an error.

    Args:
        url: The node's admin URL.
        before: Its response to the restart request.
    """
    deadline = time.monotonic() + RESTART_MAX_S
    while time.monotonic() < deadline:
        time.sleep(RESTART_POLL_S)
        try:
            status = client.request_json(url, "/status")
        except client.NodeUnreachable:
            continue  # the old control process has exited, and the new one isn't ready
        if (
            status["restarts_refused"] > before["restarts_refused"]
            and status["incarnation"] == before["incarnation"]
        ):
            return {
                "error": (
                    "the new program does not start with this configuration; see the node's log"
                )
            }
        configuration = status["configuration"]
        ready = all(process["ready"] for process in status["processes"])
        done = ready and not configuration.get("is_due")
        if status["incarnation"] > before["incarnation"] and done:
            return {
                "node": status["node"],
                "incarnation": status["incarnation"],
                "version": status["version"],
                "configuration": configuration,
                "was": before["version"],
                "old_files": bool(configuration.get("waits") or configuration.get("refused")),
            }
    return {
        "error": (
            f"not done within {RESTART_MAX_S:g} s; the old workers serve until the new ones are "
            "ready"
        )
    }
