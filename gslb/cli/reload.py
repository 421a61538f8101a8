"""``gslb reload`` and ``gslb restart``."""

import contextlib
import os
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import click

from gslb.admin import client
from gslb.admin.access_file import AdminUrl
from gslb.admin.reload_responses import ReloadResult, RestartAccepted
from gslb.cli import render
from gslb.cli.answers import EXIT_ERROR, EXIT_FAILURE, EXIT_OK, Ended, Responses, problems_of
from gslb.cli.cluster import find_access, host_urls
from gslb.cli.layout import echo
from gslb.cli.options import accept_findings_option, node_options
from gslb.cli.terminal import escape
from gslb.common.json_documents import JsonObject, json_fields
from gslb.config.files.deploy_keys import PUBLIC_FILE, has_public_keys
from gslb.control.cluster.nodes.models import NodeStatus
from gslb.control.cluster.sync.models import StoreStatus
from gslb.control.rollout.models import ConfigurationState, RolloutOverview, RolloutStatus
from gslb.errors import ConfigError, GslbError
lazy from gslb.config.files.zone_cache import NoZones
lazy from gslb.config.load import load  # it imports the schema

RESTART_MAX_S = 180.0  # an overloaded node allows its dry run more time
RESTART_POLL_S = 0.3  # each request takes CPU time from the starting processes
RELOAD_MAX_S = 120.0
PROGRESS_S = 5.0


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartResult:
    """A node after a successful restart.

    Attributes:
        uses_previous_configuration: Whether the configuration on disk was refused.
    """

    node: str
    incarnation: int
    version: str
    previous_version: str
    configuration: ConfigurationState
    uses_previous_configuration: bool


@click.command()
@accept_findings_option
@click.option(
    "--skip-canary",
    is_flag=True,
    help="Confirm the change without a trial. This is recorded in the history.",
)
@node_options
def reload(
    accept: Sequence[str], skip_canary: bool, directory: Path, node: str | None, as_json: bool
) -> int:
    """Reload the configuration of the nodes on this host.

    If the new configuration is invalid or has too large an impact on clients, the nodes report this
    and keep their current one. A node that has clients then tries it for the time in reload.canary,
    and rolls back if errors rise. The command waits for the result, so reload one host at a time.

    A node that gets its configuration from `gslb apply` ignores its YAML files. It reads its
    secrets and deploy.pub again, and retries a confirmed bundle that it couldn't use. The command
    fails if the ignored files have changed since the last reload.
    """
    options = {"accept": ",".join(accept), "skip_canary": "yes" if skip_canary else "no"}
    return reload_nodes(directory, node=node, as_json=as_json, **options)


def reload_nodes(directory: Path, *, node: str | None, as_json: bool, **query: str) -> int:
    """Reload the nodes on this host, or only ``node``.

    Returns:
        The exit code: 0 if all nodes use the new configuration, 1 if no node is running, 2 if a node
            refused, went back, or didn't respond.
    """
    # In these cases, the nodes may not use the files, so errors in them don't matter.
    if not (node or has_public_keys(directory) or find_access(directory)):
        try:
            # Zone files are skipped, since the nodes read them anyway.
            config = load(directory, environment=dict(os.environ), zones=NoZones())
        except ConfigError as error:
            echo(str(error), err=True)
            echo("gslb: nothing was reloaded: every node keeps its configuration", err=True)
            return EXIT_ERROR
        for problem in config.tolerated:
            echo(f"warning: {problem}", err=True)
    urls = host_urls(directory, node, as_json=as_json)
    return _reload_each(urls, as_json=as_json, **query)


def _reload_each(urls: Mapping[str, AdminUrl], *, as_json: bool, **query: str) -> int:
    """Reload one node after another, print the results, and return the exit code."""
    responses = Responses[ReloadResult]()
    problems: list[str] = []
    has_failed = False
    for name, url in urls.items():
        try:
            document = _reload(name, url, **query)
            _follow(client.parse(ReloadResult, document, name), url, as_json=as_json)
            responses.add(name, document, ReloadResult)
        except (Ended, client.RequestFailed) as error:
            responses.add_failure(name, error, url)
            if isinstance(error, client.NodeRefused):
                responses.documents[name] |= error.body
                problems += problems_of(error)
            has_failed |= not isinstance(error, client.NodeUnreachable) or error.was_connected
    responses.show(lambda _: render.print_failures(responses), as_json=as_json)
    for text in dict.fromkeys(problems):  # the nodes of a host read the same files
        echo(f"  {text}", err=as_json)
    if has_failed:
        return EXIT_ERROR
    return EXIT_OK if responses.received else EXIT_FAILURE


def wait_for_trial(name: str, url: AdminUrl) -> ConfigurationState:
    """Return the state of a node once it has confirmed or left its own candidate.

    Raises:
        NodeUnreachable: It hasn't responded for longer than a restart takes.
    """
    responded_at = time.monotonic()
    with _progress(name):
        while True:
            try:
                state = client.request(url, "/rollout", RolloutOverview).own
            except client.NodeUnreachable as error:
                if time.monotonic() > responded_at + RESTART_MAX_S:
                    raise client.NodeUnreachable(str(error), was_connected=True) from None
            else:
                responded_at = time.monotonic()
                if not state.activating and (state.candidate is None or state.candidate.is_leased):
                    return state
            time.sleep(RESTART_POLL_S)


def _follow(result: ReloadResult, url: AdminUrl, *, as_json: bool) -> None:
    """Wait for the trial of a reload, and print its result. Raises `Ended` if it has failed."""
    name = result.node
    state = wait_for_trial(name, url)
    if state.refused:
        raise Ended(EXIT_ERROR, state.refused)
    if result.ignores_edits:
        raise Ended(
            EXIT_ERROR,
            "its YAML files have changed, but it ignores them, and has only read its secrets and "
            f"{PUBLIC_FILE} again. Make the change with `gslb apply`",
        )
    keys = ", ".join(state.needs_restart)
    echo(f"{name}: done{keys and f': stop and start it to change {keys}'}", err=as_json)
    if state.source == "bundles":
        text = f"  it ignores its YAML files, and has read its secrets and {PUBLIC_FILE} again"
        echo(text, err=as_json)


def _reload(name: str, url: AdminUrl, **query: str) -> JsonObject:
    """Reload a node and wait for the result, retrying if its control process is replaced."""
    started = time.monotonic()
    with _progress(name):
        while (left_s := RELOAD_MAX_S - (time.monotonic() - started)) > 0:
            try:
                return client.request_json(
                    url,
                    "/reload",
                    method="POST",
                    timeout_s=left_s,
                    author=client.operator(),
                    **query,
                )
            except client.NodeUnreachable as error:
                if not error.was_connected:
                    raise
                time.sleep(0.1)
    message = (
        f"no result after {RELOAD_MAX_S:g} s, but the reload isn't cancelled: signing a large zone "
        "can take minutes. See the node's log, or wait for it with `gslb reload`"
    )
    raise client.NodeUnreachable(message, was_connected=True)


@contextlib.contextmanager
def _progress(name: str) -> Iterator[None]:
    """Print a progress message every few seconds while the block runs."""
    done = threading.Event()
    started = time.monotonic()

    def show_waiting() -> None:
        while not done.wait(PROGRESS_S):
            echo(f"{name}: still waiting after {time.monotonic() - started:.0f} s", err=True)

    threading.Thread(target=show_waiting, daemon=True).start()
    try:
        yield
    finally:
        done.set()


@click.command()
@node_options
def restart(directory: Path, node: str | None, as_json: bool) -> int:
    """Restart the nodes on this host without losing a request.

    Use it after an upgrade. The process ID and the sockets stay the same, and the old workers finish
    their requests. The signal USR2 has the same effect.

    To change environment variables, stop and start the node instead.
    """
    urls = host_urls(directory, node, as_json=as_json)
    code = EXIT_FAILURE
    responses = Responses[RestartResult]()
    for name, url in urls.items():
        try:
            before = client.request(
                url, "/restart", RestartAccepted, method="POST", author=client.operator()
            )
            echo(f"{name}: restarting", err=True)
            with _progress(name):
                result = _wait_for_restart(url, before)
        except GslbError as error:
            responses.add_failure(name, error, url)
            if isinstance(error, client.NodeUnreachable) and not error.was_connected:
                continue
            code = EXIT_ERROR
            break  # leave the remaining nodes as they are
        else:
            responses.received[name] = result
            responses.documents[name] = json_fields(result)
            code = EXIT_OK
    responses.show(_print_restart, as_json=as_json)
    return code


def _wait_for_restart(url: AdminUrl, before: RestartAccepted) -> RestartResult:
    """Wait until a node has restarted.

    Args:
        url: The node's admin URL.
        before: Its response to the restart request.

    Raises:
        GslbError: If the restart fails, or takes too long.
    """
    deadline = time.monotonic() + RESTART_MAX_S
    while time.monotonic() < deadline:
        time.sleep(RESTART_POLL_S)
        try:
            status = client.request_json(url, "/status")
        except client.NodeUnreachable:
            continue  # the old control process has exited, and the new one isn't ready
        node = client.parse(NodeStatus, status, url)
        incarnation = client.parse(StoreStatus, status, url).incarnation
        if node.restarts_refused > before.restarts_refused and incarnation == before.incarnation:
            raise GslbError(
                "the new program does not start with this configuration; see the node's log"
            )
        configuration = client.parse(RolloutStatus, status, url).configuration
        is_ready = all(process.ready for process in node.processes)
        if incarnation > before.incarnation and is_ready and not configuration.reload_due:
            return RestartResult(
                node=node.node,
                incarnation=incarnation,
                version=node.version,
                previous_version=before.version,
                configuration=configuration,
                uses_previous_configuration=bool(configuration.refused),
            )
    raise GslbError(
        f"not done within {RESTART_MAX_S:g} s; the old workers serve until the new ones are ready"
    )


def _print_restart(responses: Responses[RestartResult]) -> None:
    for name, result in responses.received.items():
        text = f"{result.previous_version} → {result.version}, all workers are ready"
        if result.uses_previous_configuration:
            text += ", with the previous configuration"
        render.console.print(f"[green]{escape(name)}[/]: {escape(text)}")
        render.print_configuration_state(result.node, result.configuration)
    render.print_failures(responses, "not restarted: ")
    if responses.received:
        render.console.print(
            "Environment variables are unchanged: to change them, use `systemctl restart` or a "
            "new container."
        )
