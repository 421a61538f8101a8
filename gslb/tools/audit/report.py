"""Builds the result of an audit, and formats it in twenty lines."""

from __future__ import annotations

import textwrap
from collections.abc import Sequence
from dataclasses import dataclass

from gslb.model import Record
from gslb.model.units import rough_duration
from gslb.tools.audit.forecast import CLIENTS, REQUEST_TIMEOUT_S, Forecast, forecasts
from gslb.tools.audit.observations import QueriedZone
from gslb.tools.audit.risks import Locate, find_risks
from gslb.tools.delegation.findings import Finding

LINES_MAX = 20
WIDTH = 80


@dataclass(frozen=True, slots=True)
class Audit:
    """The result of an audit, with the fields that `--json` prints.

    `records` has the CNAMEs and addresses of the name. `answering`, `failing` and `no_route` list
    addresses of name servers.
    """

    name: str
    records: Sequence[Record]
    forecasts: Sequence[Forecast]
    risks: Sequence[Finding]
    answering: Sequence[str]
    failing: Sequence[str]
    no_route: Sequence[str]


def build_audit(zones: Sequence[QueriedZone], locate: Locate) -> Audit:
    """Evaluate the answers from the zones on a name's path. The last zone has the addresses."""
    records = [record for zone in zones for record in zone.records]
    replies = [reply for zone in zones for reply in zone.replies]
    return Audit(
        records[0].owner,
        records,
        forecasts(records),
        find_risks(zones, locate),
        answering=sorted({reply.address for reply in replies if reply.answered}),
        failing=sorted({reply.address for reply in replies if reply.error}),
        no_route=sorted({reply.address for reply in replies if not reply.queried}),
    )


def format_audit(audit: Audit, *, show_all: bool = False) -> list[str]:
    """Format an audit as lines. Unless `show_all` is true, omit risks that exceed LINES_MAX."""
    lines = [*_wrapped(_format_heading(audit)), *_format_forecast_table(audit.forecasts), ""]
    risks = [
        [*_wrapped(f"risk: {finding.message}"), *_wrapped(f"  remedy: {finding.remedy}")]
        for finding in audit.risks
    ]
    if show_all or len(lines) + sum(map(len, risks)) <= LINES_MAX:
        return lines + ([line for risk in risks for line in risk] or ["No other risk was found."])
    while len(lines) + len(risks[0]) < LINES_MAX:
        lines += risks.pop(0)
    return [*lines, f"--all shows {len(risks)} more."]


def _wrapped(text: str) -> list[str]:
    return textwrap.wrap(text, WIDTH, subsequent_indent="    ", break_on_hyphens=False)


def _format_heading(audit: Audit) -> str:
    """Return a sentence on the name's addresses, and on how many name servers answer."""
    parts = []
    for kind, family in (("A", "IPv4"), ("AAAA", "IPv6")):
        records = [record for record in audit.records if record.type == kind]
        if records:
            plural = "es" if len(records) > 1 else ""
            parts.append(f"{len(records)} {family} address{plural} (TTL {records[0].ttl_s} s)")
    owner = audit.records[-1].owner
    alias = f" is {owner}, which" if owner != audit.name else ""
    answering = len(audit.answering)
    queried = len({*audit.answering, *audit.failing})
    skipped = f"; no route to {len(audit.no_route)} more" if audit.no_route else ""
    return (
        f"{audit.name}{alias} has {' and '.join(parts)}; "
        f"{answering} of {queried} name servers answer{skipped}."
    )


def _format_forecast_table(all_forecasts: Sequence[Forecast]) -> list[str]:
    """Format a row for each client: its time for each family, and the reason for the longest."""
    families = list(dict.fromkeys(forecast.family for forecast in all_forecasts))
    lines = ["If an address failed now, and you changed DNS at once, users would wait up to:"]
    if len(families) > 1:
        lines.append(" " * 10 + "".join(f"{family:>8}" for family in families))
    for client, behaviour in CLIENTS.items():
        row = [forecast for forecast in all_forecasts if forecast.client == client]
        times = "".join(f"{rough_duration(forecast.wait_s):>8}" for forecast in row)
        longest = max(row, key=lambda forecast: forecast.wait_s)
        lines.append(f"  {behaviour.title:<8}{times}  {longest.reason}")
    waiting = {
        CLIENTS[forecast.client].title for forecast in all_forecasts if forecast.needs_change
    }
    prefix = "Add" if len(waiting) == len(CLIENTS) else f"For {', '.join(sorted(waiting))}, add"
    lines.append(
        f"{prefix} the time until DNS is changed. Requests time out after {REQUEST_TIMEOUT_S} s."
    )
    if len(waiting) == len(CLIENTS):
        longest_s = max(behaviour.next_s or 0 for behaviour in CLIENTS.values())
        lines.append(
            "With a second address in another network, "
            f"all but Java would wait up to {longest_s} s."
        )
    return lines
