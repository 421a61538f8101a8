"""``gslb drain``, ``undrain`` and ``override``, which set overrides."""

import contextlib
import shlex
import time
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import click
from pydantic import ValidationError

from gslb.admin import client
from gslb.admin.access_file import AdminUrl
from gslb.admin.config_responses import AdminUrls
from gslb.cli import render
from gslb.cli.answers import EXIT_ERROR, EXIT_FAILURE, EXIT_OK, Responses, request_first, show
from gslb.cli.cluster import find_access, node_urls
from gslb.cli.layout import echo
from gslb.cli.options import duration, node_options, together
from gslb.cli.terminal import Output, escape
from gslb.common.json_documents import from_json, json_fields
from gslb.common.text import some_names
from gslb.control.overrides.models import (
    ACCEPTED_FIELD,
    DrainCost,
    DrainReport,
    DrainStatus,
    Effect,
    OverrideList,
    OverrideRequest,
)
from gslb.errors import GslbError
from gslb.health.overrides.display import ActiveOverride
from gslb.health.overrides.kinds import PERCENT_MAX, weight_action
from gslb.health.overrides.targets import matches
from gslb.model import NodeId, OverrideTarget
from gslb.model.keys import fields_of
lazy from gslb.cli.server_wait import wait_for_servers
lazy from gslb.control.cluster.nodes.models import NodeStatus
lazy from gslb.control.cluster.sync.models import StoreEndpointStatus, StoreStatus
lazy from gslb.control.overrides.preview_responses import OverridePreview
lazy from gslb.control.overrides.wording import cost_effects, safety_effects

NOT_FOUND = 404
COST_TIMEOUT_S = 3.0  # estimating the cost of a drain must not delay the override for longer
DRY_RUN_TIMEOUT_S = 30.0  # a dry run can wait for a busy node
POLL_S = 0.5  # the interval for reading the progress of a drain
SPARE_WAIT_S = 20.0  # long enough for a node or a server that is just returning
NOT_DRAINED = (
    "Nothing was changed. If the pool has no other usable server, bring one up, or drain the region "
    "instead. --break-glass skips this check."
)
_progress = Output(stderr=True)  # standard output is reserved for what programs read


def _wait_time(context: click.Context, option: click.Parameter, text: str | None) -> float | None:
    """Refuse a time with which a command would succeed without having waited."""
    wait_s = duration(context, option, text)
    if text is not None and not wait_s:
        raise click.UsageError("--wait needs a time above zero, such as 5m")
    return wait_s


def _request_field(_: click.Context, option: click.Parameter, text: str | None) -> str | None:
    """Refuse a value that the nodes would refuse, before any of them is asked."""
    try:
        from_json(fields_of(OverrideRequest)[str(option.name)].rebuild_annotation(), text)
    except ValidationError as error:
        reason = error.errors()[0]["msg"].removeprefix("Value error, ")
        raise click.UsageError(f"{option.opts[0]}: {reason}") from None
    return text


wait_option = partial(click.option, "--wait", "wait_s", callback=_wait_time, metavar="TIME")
override_options = together(
    node_options,
    click.option(
        "--for",
        "for",
        callback=_request_field,
        metavar="TIME",
        help="How long the override lasts, such as 30m [default: no expiry].",
    ),
    click.option(
        "--reason",
        default="",
        callback=_request_field,
        help="The reason, which is shown with the override.",
    ),
    click.option(
        "--break-glass",
        is_flag=True,
        help="Ignore the `safety` rules, which is recorded in the history, or shorten an earlier drain.",
    ),
)


@click.command()
@click.argument("target")
@wait_option(help="Wait until the region, node or server has no clients left, at most this long.")
@click.option(
    "--sessions-until",
    callback=_request_field,
    metavar="TIME",
    help=(
        "How long a region keeps its sticky sessions, WebSockets, gRPC calls and event streams, "
        "such as 1h [default: until they end; with a manual failback, not at all]."
    ),
)
@click.option(
    "--dry-run",
    is_flag=True,
    help="Only report whether the drain is safe, who would move, and who would have to log in again.",
)
@override_options
def drain(**options: Any) -> int:
    """Send no new clients to TARGET.

    Running requests finish, and sticky sessions stay, except those of a service with a manual
    failback. The command first reports who will have to log in again. The override applies to all
    nodes of the cluster.

    TARGET is region, region/pool, region/pool/server or service@region, and may contain the
    wildcards * and ?. It may also be one node of a region, as gslb status names it: region/host.
    """
    target, wait_s = options["target"], options["wait_s"]
    skips_check = options["break_glass"] or options["dry_run"]
    if wait_s and OverrideTarget.parse(target).server and not skips_check:
        # The safety rules keep the last server only while other regions fail.
        urls = node_urls(options["directory"], options["node"])
        began_at = time.monotonic()
        if not wait_for_servers(urls, target, "spare", began_at + min(wait_s, SPARE_WAIT_S)):
            _progress.print(NOT_DRAINED)
            return EXIT_FAILURE
        options["wait_s"] = max(began_at + wait_s - time.monotonic(), POLL_S)
    return _override("drain", **options)


@click.command()
@click.argument("target")
@wait_option(
    help="Keep a server or a node drained until it passes its checks, and wait until it is up, at most this long."
)
@node_options
def undrain(wait_s: float | None, **options: Any) -> int:
    """Remove a drain or force override, so that health checks decide again.

    TARGET must be written exactly as in the override.
    """
    if wait_s is None:
        return _override("auto", **options)
    target = options["target"]
    if not OverrideTarget.parse(target).pool:
        raise click.UsageError(
            "--wait is for a node, a pool or a server, such as eu-west/web/web-1"
        )
    urls = node_urls(options["directory"], options["node"])
    deadline = time.monotonic() + wait_s
    if not wait_for_servers(urls, target, "healthy", deadline):
        _progress.print("no override was removed")
        return EXIT_FAILURE
    if exit_code := _override("auto", **options):
        return exit_code
    return EXIT_OK if wait_for_servers(urls, target, "up", deadline) else EXIT_FAILURE


@click.group()
def override() -> None:
    """Force a region or server up or down, or change its weight."""


@override.command()
@click.argument("state", type=click.Choice(["up", "down", "auto"]))
@click.argument("target")
@wait_option(help="Wait until a server that is forced down has no requests, at most this long.")
@override_options
def force(state: str, **options: Any) -> int:
    """Treat TARGET as up or down, regardless of its health checks.

    Use auto to remove the override. See gslb drain --help for TARGET.
    """
    if options["wait_s"] and (state != "down" or not OverrideTarget.parse(options["target"]).pool):
        raise click.UsageError("--wait is for a server or a pool that is forced down")
    return _override(state, **options)


@override.command()
@click.argument("target")
@click.argument("share", metavar="PERCENT|auto")
@override_options
def weight(share: str, **options: Any) -> int:
    """Change the share of clients that a region or a server gets.

    50% is half of a region's clients, or half of a server's weight. Use auto to remove the
    override. A weight is independent of drain and force. See gslb drain --help for TARGET.
    """
    return _override("weight", percent=_parse_percent(share), **options)


def _override(
    action: str,
    directory: Path,
    target: str,
    *,
    node: str | None,
    as_json: bool,
    wait_s: float | None = None,
    dry_run: bool = False,
    **fields: Any,
) -> int:
    """Send an override to the nodes and print the result.

    If the nodes share a Redis, one that accepts the override is enough. Otherwise each needs it.

    Args:
        action: "drain", "up", "down", "weight" or "auto".
        directory: The configuration directory, which selects the cluster.
        target: What the override applies to.
        node: The admin URL of the only node to send it to.
        as_json: Whether to print JSON.
        wait_s: How long to wait for the target to drain. If no ``fields`` are set, an active
            drain is left as it is.
        dry_run: Whether to only print the cost of a drain.
        **fields: Further fields of the override.

    Returns:
        The exit code: 0 if a node accepts the override and none refuses, 1 if no node is running
        or knows the target, or if the drain doesn't finish in time, 2 if a node refuses.
    """
    parsed_target = OverrideTarget.parse(target)
    if wait_s and parsed_target.service:
        raise click.UsageError("--wait is for a region, a node, a pool or a server")
    urls = node_urls(directory, node, as_json=as_json)
    if len(urls) > 1 and find_access(directory):
        urls = _responding_first(urls)
    only_waits = action == "drain" and not dry_run and not any(fields.values())
    if wait_s and only_waits and _active_drains(urls, target):
        return _wait_for_drain(urls, target, wait_s)

    body = {key: value for key, value in fields.items() if value is not None and value is not False}
    body |= {"target": target, "action": action}
    cost_node = ""
    cost = DrainCost(())
    if action in {"drain", "down"}:
        move_sessions = action == "down" or bool(body.get("sessions_until"))
        cost_node, cost = _drain_cost(urls, target, move_sessions=move_sessions, required=dry_run)
    if dry_run:
        return _dry_run(cost_node, urls, body, cost, as_json=as_json)
    if not as_json:
        print_effects(cost_effects(cost))

    body["author"] = client.operator()
    responses, refusing = _send(urls, body, skip_unaware=not node)
    if cost_node in responses.documents:
        responses.documents[cost_node] = json_fields(cost) | responses.documents[cost_node]
    recorded = weight_action(body.get("percent")) if action == "weight" else action
    responses.show(lambda _: print_result(responses, recorded, target), as_json=as_json)

    if refusing:
        is_removal = action == "auto" or (action == "weight" and "percent" not in body)
        undo = "" if is_removal else _undo_command(action, target)
        if warning := _partial_warning(urls, responses, refusing, undo):
            echo(warning, err=True)
        return EXIT_ERROR
    if not responses.received:
        return EXIT_FAILURE
    if not node and not as_json and not parsed_target.pool:
        accepted = [urls[name] for name in responses.received]
        if warning := _unreached_warning(accepted, parsed_target.region):
            echo(warning)
    return _wait_for_drain(urls, target, wait_s) if wait_s else EXIT_OK


def _responding_first(urls: Mapping[str, AdminUrl]) -> dict[str, AdminUrl]:
    """Move a node that responds to the front, so that an urgent change waits for no dead site."""
    responding = request_first(urls, "/overrides", OverrideList).received
    return {name: urls[name] for name in (*responding, *urls)}


def _send(
    urls: Mapping[str, AdminUrl], body: Mapping[str, object], *, skip_unaware: bool
) -> tuple[Responses[OverrideList], str]:
    """Send an override to one node after another, until one refuses it.

    Args:
        urls: The admin URLs by node name.
        body: The request.
        skip_unaware: Whether to skip nodes that don't know the target, such as a server of another
            region. They count as failures only if the override isn't set.

    Returns:
        The responses, and the name of the node that refused, or "".
    """
    responses = Responses[OverrideList]()
    unaware = []
    for name, url in urls.items():
        fields = {ACCEPTED_FIELD: "yes"} if responses.received else None
        try:
            document = client.request_json(
                url, "/overrides", method="POST", body=body, fields=fields
            )
        except (client.NodeUnreachable, client.InvalidResponse) as error:
            responses.add_failure(name, error, url)
        except client.NodeRefused as error:
            responses.add_failure(name, error, url)
            if error.status != NOT_FOUND or not skip_unaware:
                return responses, name
            unaware.append(name)
        else:
            responses.add(name, document, OverrideList)
    if responses.received:
        for name in unaware:
            del responses.failures[name]
    return responses, ""


def print_result(responses: Responses[OverrideList], action: str, target: str) -> None:
    """Print which nodes have accepted an override, with their other overrides.

    ``action`` is written as the nodes record it, such as "drain" or "weight:25".
    """
    label = f"{action} {target}"
    if action == "auto":
        result = f"{target} has no drain or force override any more"
    elif action == weight_action(None):
        result = f"{target} has no weight override any more"
    else:
        result = f"{label} is active"
    texts = {}
    for name, response in responses.received.items():
        active = [f"{override.action} {override.target}" for override in response.overrides]
        others = ", ".join(other for other in active if other != label)
        texts[name] = f"[green]{escape(result)}[/]"
        if others:
            texts[name] += f"; other overrides: {escape(others)}"
    render.print_failures(responses)
    render.print_grouped(texts)
    # The later nodes may have learned of the override from the first, and then see no change.
    print_effects(next((response.effects for response in responses.received.values()), ()))


def print_effects(effects: Iterable[Effect]) -> None:
    """Print each on a line, and mark the dangerous ones."""
    for effect in effects:
        echo(f"warning: {effect.text}" if effect.level == "danger" else effect.text)


def _drain_cost(
    urls: Mapping[str, AdminUrl], target: str, *, move_sessions: bool, required: bool
) -> tuple[str, DrainCost]:
    """Query which users would have to log in again after a drain.

    Returns:
        The name of the first node that responds, and its estimate. Both are empty if none does.

    Raises:
        GslbError: If no node provides an estimate, and it is ``required``.
    """
    failure: GslbError | None = None
    for name, url in urls.items():
        try:
            return name, client.request(
                url,
                "/drain-cost",
                DrainCost,
                timeout_s=DRY_RUN_TIMEOUT_S if required else COST_TIMEOUT_S,
                target=target,
                move_sessions="yes" if move_sessions else "no",
            )
        except (client.NodeRefused, client.InvalidResponse) as error:
            failure = error
        except client.NodeUnreachable as error:
            failure = failure or error
            if not error.is_refused:
                break  # this node hangs, and so may the others
    if required and failure is not None:
        raise failure
    return "", DrainCost(())


def _dry_run(
    name: str,
    urls: Mapping[str, AdminUrl],
    body: Mapping[str, object],
    cost: DrainCost,
    *,
    as_json: bool,
) -> int:
    """Print what a node expects of a drain. The exit code is 2 if a safety rule would refuse it."""
    preview = _preview([urls[name], *(urls[other] for other in urls if other != name)], body)
    break_glass = bool(body.get("break_glass"))
    violation = "" if break_glass else preview.violation
    effects = preview.effects
    if not preview.summary:  # the node has an earlier version, and sends no words
        effects = [*safety_effects(preview, break_glass=break_glass), *cost_effects(cost)]

    def print_text(_: object) -> None:
        if preview.summary:
            echo(preview.summary)
        print_effects(effects)
        if preview.basis:
            echo(preview.basis)

    result = json_fields(cost) | {
        "violation": violation,
        "risks": preview.risks,
        "summary": preview.summary,
        "basis": preview.basis,
        "effects": effects,
    }
    show({name: result}, print_text, as_json=as_json)
    return EXIT_ERROR if violation else EXIT_OK


def _preview(urls: Sequence[AdminUrl], body: Mapping[str, object]) -> OverridePreview:
    """Ask the first node that knows the target. If none does, raise the first node's error."""
    errors: list[GslbError] = []
    for url in urls:
        try:
            options = {"method": "POST", "body": body, "timeout_s": DRY_RUN_TIMEOUT_S}
            return client.request(url, "/overrides", OverridePreview, dry_run="yes", **options)
        except (client.NodeRefused, client.NodeUnreachable) as error:
            errors.append(error)
    raise errors[0]


def _undo_command(action: str, target: str) -> str:
    quoted = shlex.quote(target)
    return f"gslb override weight {quoted} auto" if action == "weight" else f"gslb undrain {quoted}"


def _partial_warning(
    nodes: Iterable[str], responses: Responses[OverrideList], refusing: str, undo: str
) -> str:
    """Return advice for an override that some nodes accepted before one refused, or "".

    ``undo`` is the command that reverts the override, if there is one.
    """
    if not responses.received:
        return ""
    text = (
        f"gslb: the override is only partly applied: {', '.join(responses.received)} accepted it, "
        f"{refusing} refused"
    )
    if skipped := [name for name in nodes if name not in responses.documents]:
        text += f", and it was not sent to {', '.join(skipped)}"
    text += ". Nodes that share a Redis will all apply it anyway."
    return f"{text} To undo it, run: {undo}" if undo else text


def _unreached_warning(accepted: Sequence[AdminUrl], region: str) -> str:
    """Return a warning that names the nodes that an override doesn't reach, or "".

    Args:
        accepted: The admin URLs of the nodes that accepted the override.
        region: That of its target. With `node_keys`, the nodes of other regions would refuse it.
    """
    nodes = []
    shared: list[StoreEndpointStatus] = []
    try:
        for url in accepted:
            status = client.request_json(url, "/status")
            nodes.append(client.parse(NodeStatus, status, url).node)
            shared += client.parse(StoreStatus, status, url).store
            if any(endpoint.up for endpoint in shared):
                return ""
        configured = client.request(accepted[0], "/admin-urls", AdminUrls)
    except GslbError:
        return ""
    reason = "The shared Redis can't be reached" if shared else "The nodes share no Redis"
    reached = {NodeId.parse(node).name for node in nodes}
    others = sorted(
        node.name
        for node in configured.nodes
        if node.name not in reached
        if node.is_edge or node.name == region or not configured.has_node_keys
    )
    if not others:
        return ""
    return f"{reason}: run this command on the hosts of {', '.join(others)}, too."


def _parse_percent(text: str) -> float | None:
    """Parse ``50%`` or ``50`` as 50.0 and ``auto`` as None, or raise `click.UsageError`."""
    if text == "auto":
        return None
    try:
        percent = float(text.removesuffix("%"))
    except ValueError:
        percent = -1.0
    if not 0 <= percent <= PERCENT_MAX:
        raise click.UsageError(
            f"{text!r} is not a percentage: use 50%, at most {PERCENT_MAX:.0f}%, or auto"
        )
    return percent


# --wait


def _wait_for_drain(urls: Mapping[str, AdminUrl], target: str, timeout_s: float) -> int:
    """Wait until servers are idle, or until a region has drained and its TTL has expired.

    A node on this host provides details. Otherwise the edges tell which nodes are still busy.

    Returns:
        The exit code: 0 when the drain is complete. It is 1 on timeout, if the region isn't
        draining, or if it keeps the clients of claimed names.

    Raises:
        GslbError: No node can tell whether there are such names.
    """
    deadline = time.monotonic() + timeout_s
    if OverrideTarget.parse(target).pool:
        return EXIT_OK if wait_for_servers(urls, target, "idle", deadline) else EXIT_FAILURE
    with _progress.status("") as spinner:
        while True:
            drains = {}
            for name, url in urls.items():
                progress = _drain_progress(url, target)
                if progress is not None:
                    drains[name] = progress
            if drains:
                text = "\n".join(
                    f"{escape(name)}: {escape(render.describe_drain(progress))}"
                    for name, progress in drains.items()
                )
                done = all(progress.done for progress in drains.values())
            else:
                active = _active_drains(urls, target)
                if not active:
                    _progress.print(f"{escape(target)} has no drain: there is nothing to wait for")
                    return EXIT_FAILURE
                text = escape(_describe_remote_drain(target, active))
                done = not any(each.dns_ends_in_s or each.busy_nodes for each in active)
            if done:
                return _report_end_of_drain(urls, target, text)
            if time.monotonic() >= deadline:
                _progress.print(f"{text}\n[red]not done after {timeout_s:.0f} s[/]")
                return EXIT_FAILURE
            spinner.update(text)
            time.sleep(POLL_S)


def _report_end_of_drain(urls: Mapping[str, AdminUrl], target: str, text: str) -> int:
    """Print `text`, unless claimed names still send clients to the region. Return the exit code."""
    _, cost = _drain_cost(urls, target, move_sessions=False, required=True)
    if not cost.stranded_names:
        _progress.print(text)
        return EXIT_OK
    names = some_names(cost.stranded_names)
    _progress.print(f"[red]not done:[/] {escape(target)} keeps the clients of {escape(names)}")
    return EXIT_FAILURE


def _describe_remote_drain(target: str, drains: Sequence[ActiveOverride]) -> str:
    if ends_in_s := max(each.dns_ends_in_s or 0.0 for each in drains):
        return f"{target}: resolvers may send clients for another {ends_in_s:.0f} s"
    if busy := {node for each in drains for node in each.busy_nodes or ()}:
        return f"{target}: clients or sessions remain at {some_names(sorted(busy))}"
    text = f"{target}: cached DNS answers have expired"
    if all(each.busy_nodes is None for each in drains):
        return f"{text}. No gslb node reports from there: check its balancer for running requests"
    text += ", and its nodes have no clients left"
    if internal := max(each.internal_connections for each in drains):
        text += f"; {render.describe_internal_connections(internal)}"
    return text


def _active_drains(urls: Mapping[str, AdminUrl], target: str) -> list[ActiveOverride]:
    """Return the drain of ``target``, as each node that knows it describes it."""
    drains = []
    for url in urls.values():
        with contextlib.suppress(client.NodeUnreachable, client.NodeRefused):
            drains += [
                override
                for override in client.request(url, "/overrides", OverrideList).overrides
                if override.action == "drain" and override.target == target
            ]
    return drains


def _drain_progress(url: AdminUrl, target: str) -> DrainReport | None:
    try:
        status = client.request_json(url, "/status")
    except client.NodeUnreachable, client.NodeRefused:
        return None
    node = NodeId.parse(client.parse(NodeStatus, status, url).node)
    return client.parse(DrainStatus, status, url).drain if matches(target, node.name) else None
