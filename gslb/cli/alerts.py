"""``gslb alerts`` and its subcommands, which are sent to every node on this host."""

from collections.abc import Sequence
from pathlib import Path

import click

from gslb.admin import client
from gslb.cli import render
from gslb.cli.answers import EXIT_ERROR, EXIT_FAILURE, EXIT_OK, Responses, request_all
from gslb.cli.cluster import node_urls
from gslb.cli.options import duration, has_subcommand, node_options
from gslb.cli.terminal import escape
from gslb.common.text import quoted
from gslb.control.alerts.api import AlertTestResponse, SilenceResponse
from gslb.control.alerts.models import AlertsResponse, ReceiverCounters

TEST_TIMEOUT_S = 65.0  # longer than a node waits for a mail server


@click.group(invoke_without_command=True)
@node_options
def alerts(directory: Path, node: str | None, as_json: bool) -> int | None:
    """Show firing, pending and silenced alerts.

    Exits with 0 if no alert is firing, and with 1 if one is or no node responds.
    """
    if has_subcommand():
        return None
    responses = request_all(node_urls(directory, node, as_json=as_json), "/alerts", AlertsResponse)
    responses.show(print_alerts, as_json=as_json)
    for response in responses.received.values():
        if any(alert.has_fired for alert in response.alerts):
            return EXIT_FAILURE
    return EXIT_OK if responses.received else EXIT_FAILURE


def print_alerts(responses: Responses[AlertsResponse]) -> None:
    """Print the alerts, silences and receivers of all nodes in one table."""
    render.print_failures(responses)
    reports = list(responses.received.values())
    rows = render.table("alert", "state", "level", "duration", "description")
    alerts_by_key = {
        (alert.rule, alert.subject): alert
        for report in reversed(reports)
        for alert in report.alerts
    }
    for alert in alerts_by_key.values():
        colour = "red" if alert.has_fired else "yellow"
        rows.add_row(
            escape(alert.rule),
            f"[{colour}]{alert.state}[/]",
            alert.level,
            f"{alert.duration_s:.0f} s",
            escape(alert.text),
        )
    silences = {entry.rule: entry for report in reports for entry in report.silences}
    for rule, entry in silences.items():
        reason = f"{quoted(entry.reason)} ({quoted(entry.author)})".strip()
        remaining = f"{entry.ends_in_s:.0f} s"
        rows.add_row(escape(rule), "[cyan]silenced[/]", "", remaining, escape(reason))
    receivers: dict[str, list[ReceiverCounters]] = {}
    for report in reports:
        for name, counters in report.receivers.items():
            receivers.setdefault(name, []).append(counters)
    for name, by_node in receivers.items():
        rows.add_row(f"to {escape(name)}", "", "", "", escape(_describe_receiver(by_node)))
    if reports and not alerts_by_key:
        render.console.print("[green]No alerts are firing.[/]")
    if rows.rows:
        render.console.print(rows)


def _describe_receiver(by_node: Sequence[ReceiverCounters]) -> str:
    """Sum a receiver's notification counters over all nodes, and add its first error."""
    sent = sum(counters.sent for counters in by_node)
    failed = sum(counters.failed for counters in by_node)
    queued = sum(counters.queued for counters in by_node)
    totals = f"sent {sent}, failed {failed}, queued {queued}"
    errors = [counters.error for counters in by_node if counters.error]
    return f"{totals}; {errors[0]}" if errors else totals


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
    urls = node_urls(directory, node, as_json=as_json)
    responses = request_all(urls, "/silence", SilenceResponse, method="POST", body=request)
    responses.show(lambda _: _print_silence(responses, rule, for_s), as_json=as_json)
    if not all(failure.is_not_running for failure in responses.failures.values()):
        return EXIT_ERROR
    return EXIT_OK if responses.received else EXIT_FAILURE


def _print_silence(responses: Responses[SilenceResponse], rule: str, for_s: float) -> None:
    render.print_failures(responses)
    result = f"silenced for {for_s:.0f} s" if for_s else "no longer silenced"
    render.print_grouped(dict.fromkeys(responses.received, f"{escape(rule)} is {result}"))


@alerts.command("test")
@click.argument("receiver", required=False)
@node_options
def send_test(receiver: str | None, directory: Path, node: str | None, as_json: bool) -> int:
    """Send a test alert to RECEIVER, or to all receivers.

    It is a page for a receiver with `level: page`, and a ticket for all others. Exits with 0 if all
    of them accept it, and with 1 otherwise.
    """
    responses = request_all(
        node_urls(directory, node, as_json=as_json),
        "/alerts/test",
        AlertTestResponse,
        strict=True,
        method="POST",
        body={"receiver": receiver},
        timeout_s=TEST_TIMEOUT_S,
    )
    responses.show(_print_test, as_json=as_json)
    results = [bool(one.receivers) and not one.errors for one in responses.received.values()]
    is_complete = all(failure.is_not_running for failure in responses.failures.values())
    return EXIT_OK if results and all(results) and is_complete else EXIT_FAILURE


def _print_test(responses: Responses[AlertTestResponse]) -> None:
    render.print_failures(responses)
    texts = {}
    for node, response in responses.received.items():
        results = [
            f"{name} failed: {quoted(response.errors[name])}"
            if name in response.errors
            else f"{name} accepted the test alert"
            for name in response.receivers
        ]
        texts[node] = escape("; ".join(results) or "no receivers: see `alerts.receivers`")
    render.print_grouped(texts)
