"""``gslb alerts`` and its subcommands, which are sent to every node on this host."""

from __future__ import annotations

from pathlib import Path

import click

from gslb.admin import client
from gslb.cli import render
from gslb.cli.answers import (
    EXIT_ERROR,
    EXIT_FAILURE,
    EXIT_OK,
    any_answered,
    node_urls,
    query_all,
    show,
)
from gslb.cli.options import duration, node_options


@click.group(invoke_without_command=True)
@node_options
@click.pass_context
def alerts(
    context: click.Context, /, directory: Path, node: str | None, as_json: bool
) -> int | None:
    """Show firing, pending and silenced alerts.

    Exits with 0 if no alert is firing, and with 1 if one is or no node responds.
    """
    if context.invoked_subcommand is not None:
        return None
    answers = query_all(node_urls(directory, node, as_json=as_json), "/alerts")
    show(answers, render.print_alerts, as_json=as_json)
    for answer in answers.values():
        if "error" not in answer and any(alert["state"] != "pending" for alert in answer["alerts"]):
            return EXIT_FAILURE
    return EXIT_OK if any_answered(answers) else EXIT_FAILURE


@alerts.command()
@click.argument("rule", default="*")
@click.option(
    "--for",
    "for_s",
    default="1h",
    callback=duration,
    metavar="TIME",
    help="How long the silence lasts [default: 1h].",
)
@click.option("--reason", default="", help="The reason, which is shown with the silence.")
@node_options
def silence(
    rule: str, for_s: float, reason: str, directory: Path, node: str | None, as_json: bool
) -> int:
    """Suppress notifications for the alert rule RULE.

    RULE may contain the wildcards * and ?. Without RULE, all rules are silenced. Alerts that are
    still firing when the silence expires are sent then.
    """
    return _send_silence(rule, for_s, reason, directory, node, as_json=as_json)


@alerts.command()
@click.argument("rule", default="*")
@node_options
def unsilence(rule: str, directory: Path, node: str | None, as_json: bool) -> int:
    """End the silence of RULE.

    RULE must be written exactly as in the silence. The default is *.
    """
    return _send_silence(rule, 0.0, "", directory, node, as_json=as_json)


def _send_silence(
    rule: str, for_s: float, reason: str, directory: Path, node: str | None, *, as_json: bool
) -> int:
    """Send a silence to the nodes. A ``for_s`` of 0 ends it.

    Returns:
        The exit code: 0 if a node accepts it and none refuses, 1 if no node is running, 2 if a node
            refuses.
    """
    request = {"rule": rule, "for_s": for_s, "reason": reason, "author": client.operator()}
    answers = query_all(
        node_urls(directory, node, as_json=as_json), "/silence", method="POST", body=request
    )
    show(answers, lambda _: render.print_silence(answers, request), as_json=as_json)
    if any("error" in answer and not answer.get("silent") for answer in answers.values()):
        return EXIT_ERROR
    return EXIT_OK if any_answered(answers) else EXIT_FAILURE
