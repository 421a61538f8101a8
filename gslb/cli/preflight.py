"""Prints the result of the checks before a live drill."""

import click

from gslb.cli.layout import echo
from gslb.common.text import some_names
from gslb.model.findings import accept_option
from gslb.tools.drill.preflight import Preflight


def print_preflight(result: Preflight, *, err: bool = False) -> None:
    """Print the result, with the findings and the conclusion last. `err` selects standard error."""

    def line(label: str, color: str | None, text: str) -> None:
        echo(f"{click.style(f'{label:<13}', fg=color)}{text}", err=err)

    by_receivers: dict[str, list[str]] = {}
    for service in result.services:
        if service.receivers:
            by_receivers.setdefault(", ".join(service.receivers), []).append(service.name)
    for receivers, names in by_receivers.items():
        line("failover", None, f"{some_names(names)} to {receivers}")
    for text in result.checked:
        line("ok", "green", text)
    for text in result.unchecked:
        line("not checked", "yellow", text)
    if result.logins:
        line("logins", "yellow", result.logins)
    for finding in result.findings:
        label, color = ("accepted", "yellow") if finding.is_accepted else ("problem", "red")
        line(label, color, f"{finding.text} [{finding.name}]")

    if result.switchover:
        echo("\nA live drill would be refused. Make a planned switchover instead:", err=err)
        for number, step in enumerate(result.switchover, 1):
            echo(f"{number}. {step.text}", err=err)
            if step.command:
                echo(f"     {step.command}", err=err)
        echo(err=err)

    what = "planned switchover" if result.switchover else "drill"
    conclusion = f"A {what} of {result.region} " + ("can start." if result.ok else "can't start.")
    if not result.ok and all(finding.can_accept for finding in result.findings):
        option = accept_option((), (finding.name for finding in result.findings))
        conclusion += f" To go on anyway, add {option}"
    echo(conclusion, err=err)
