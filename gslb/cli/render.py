"""Renders responses of the admin API for a terminal, using rich."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from rich.table import Table

from gslb.admin.explanation import (
    FRONT_DOOR,
    ExplainedAnswer,
    ExplainedRegion,
    Explanation,
    NamedLocation,
)
from gslb.cli.answers import Failure
from gslb.cli.terminal import escape, new_console
from gslb.control.overrides.models import DrainReport
from gslb.control.rollout.models import ConfigurationState

COLOURS = {
    "up": "green",
    "unknown": "yellow",
    "draining": "cyan",
    "down": "red",
    "inactive": "cyan",
    "unused": "yellow",
    "open": "red",
    "ejected": "red",
    "half_open": "yellow",
    "panic": "red",
}
EXPLAIN_WIDTH = 120  # two columns of sentences are hard to read if they are wider
_FRONT_DOOR_MODES = {
    "auto": "redirect for pages, else forward",
    "redirect": "redirect",
    "proxy": "forward",
}

console = new_console()


def state(text: str) -> str:
    """Return markup that shows a state in its colour."""
    return f"[{COLOURS.get(text, 'white')}]{escape(text)}[/]"


def table(*columns: str) -> Table:
    """Create a borderless table with these headings."""
    return Table(*columns, box=None, pad_edge=False, header_style="bold")


def format_location(location: NamedLocation) -> str:
    """Format a GeoIP location on one line."""
    parts = filter(None, (location.country, location.subdivision, location.continent))
    name = f", {location.name}" if location.name else ""
    return f"{'/'.join(parts)} at {location.latitude:.2f}, {location.longitude:.2f}{name}"


def print_configuration_state(node: str, configuration: ConfigurationState) -> None:
    """Print why a node doesn't use all of its configuration on disk, if it doesn't."""
    node = escape(node)
    if configuration.source == "bundles":
        version = escape(configuration.version)
        console.print(f"{node}: the configuration comes from `gslb apply`; version {version}")
    if pending := escape(configuration.pending):
        console.print(f"[yellow]{node}: the new configuration is pending: {pending}[/]")
    if keys := escape(", ".join(configuration.needs_restart)):
        when = " after that" if pending else ""
        console.print(f"[yellow]{node}: needs a restart{when}: {keys}[/]")
    if refused := escape(configuration.refused):
        console.print(f"[red]{node}: the new configuration is not in use: {refused}[/]")


def print_explanation(explanation: Explanation) -> None:
    """Print the result of ``gslb explain``."""
    if explanation.offline:
        console.print(
            "[yellow]offline: health unknown[/] (no node answers; this is based on the "
            "configuration alone)"
        )
    for problem in explanation.worker_problems:
        console.print(f"[red]this node: {escape(problem)}[/]")
    if explanation.via:
        console.print(
            escape(
                f"{explanation.via} leads to {explanation.name} in DNS. The front door and the "
                "regions know it only if it is among its `aliases`."
            )
        )
    if explanation.claim_note:
        console.print(escape(explanation.claim_note))
    origin = escape(_describe_client(explanation))
    client = escape(explanation.client)
    console.print(f"[bold]{escape(explanation.name)}[/] for {client}: {origin}\n")
    if explanation.addresses_by_leader:
        console.print(
            "All clients get the region where the service's check passes. Only a running edge "
            "knows which:"
        )
        for name, addresses in explanation.addresses_by_leader.items():
            console.print(escape(f"  if {name} is the leader: {', '.join(addresses)}"))
        return
    _print_regions(explanation.regions)
    console.print()
    for kind, answer in explanation.answers.items():
        _print_steered_answer(kind, answer)
    for note in explanation.family_notes:
        console.print(escape(note))


def _describe_client(explanation: Explanation) -> str:
    """Describe a client's location, autonomous system and networks."""
    text = "not in the GeoIP database"
    if explanation.location:
        text = format_location(explanation.location)
    if explanation.asn:
        text += f"; AS{explanation.asn} {explanation.asn_organization}"
    if explanation.networks:
        text += f"; in {', '.join(explanation.networks)}"
    return text


def _print_regions(regions: Iterable[ExplainedRegion]) -> None:
    rows = table("region", "distance", "health", "evidence", "", "reason")
    for region in regions:
        distance = f"{region.distance_km:,} km" if region.distance_km is not None else "?"
        reasons = "; ".join(f"{note.stage}: {note.reason}" for note in region.notes)
        rows.add_row(
            escape(region.name),
            distance,
            state(region.state),
            escape(evidence(region)),
            "[green]in[/]" if region.selected else "out",
            escape(reasons),
        )
    console.print(rows, width=min(console.width, EXPLAIN_WIDTH))


def _print_steered_answer(kind: str, answer: ExplainedAnswer) -> None:
    """Print what the client gets from DNS or from the front door."""
    if kind == FRONT_DOOR:
        text = answer.url or ""
        details = _FRONT_DOOR_MODES.get(answer.mode or "", "redirect")
    else:
        text = ", ".join(answer.addresses)
        details = f"TTL {answer.ttl_s} s, ECS scope /{answer.scope}"
    if answer.alternatives:
        details += f"; one of {answer.alternatives} answers in turn"
    console.print(escape(f"{kind:<10} {text or 'nothing'}  ({answer.outcome}; {details})"))


def evidence(region: ExplainedRegion) -> str:
    """Describe the evidence for a region's state, with its age, on one line.

    If the service's state in the region differs from the region's own, both are explained.
    """
    items = []
    for source, item in region.evidence.items():
        age = f" {item.age_s:.1f} s ago" if item.age_s is not None else ""
        items.append(f"{source}: {item.message}{age}")
    if region.region_state is region.state:
        return "; ".join([region.reason, *items] if region.reason else items)
    source = "override for this service" if region.forced else "check of this service"
    text = f"{source}: {region.reason}; the region itself is {region.region_state}"
    if items:
        text += ": " + "; ".join(items)
    return text


def print_failures(failures: Mapping[str, Failure], prefix: str = "") -> None:
    """Print the errors of nodes, each after ``prefix``, and then the nodes that aren't running."""
    print_grouped(
        {
            name: f"[red]{prefix}{escape(failure.message)}[/]"
            for name, failure in failures.items()
            if not failure.is_not_running
        }
    )
    not_running = [name for name, failure in failures.items() if failure.is_not_running]
    if not_running:
        console.print(f"not running here: {escape(', '.join(not_running))}")


def print_grouped(texts: Mapping[str, str]) -> None:
    """Print one line for each distinct text, with the names of its nodes. The texts are markup."""
    names: dict[str, list[str]] = {}
    for name, text in texts.items():
        names.setdefault(text, []).append(name)
    for text, nodes in names.items():
        console.print(f"[bold]{escape(', '.join(nodes))}[/]: {text}")


def describe_drain(drain: DrainReport) -> str:
    """Describe the progress of a drain on one line."""
    parts = [f"{drain.clients_left} clients left, {drain.requests_left} active requests"]
    if drain.sessions_left:
        end = "stay until they end (see --sessions-until)"
        if drain.sessions_end_in_s is not None:
            end = f"leave within {drain.sessions_end_in_s:.0f} s"
        parts.append(f"sessions in use in the last 2 minutes: {drain.sessions_left}; they {end}")
    elif drain.sessions_known_in_s:
        parts.append(f"no sessions in use so far, confirmed in {drain.sessions_known_in_s:.0f} s")
    if drain.dns_ends_in_s:
        parts.append(f"resolvers may send clients for another {drain.dns_ends_in_s:.0f} s")
    proxied = drain.region_failover.get("proxied", 0)
    redirected = drain.region_failover.get("redirected", 0)
    if proxied or redirected:
        parts.append(f"{proxied} requests proxied to other regions, {redirected} redirected")
    if served_here := drain.region_failover.get("no_region", 0):
        parts.append(f"{served_here} served here, as no other region is up")
    if drain.busy_nodes:
        parts.append(f"clients or sessions are also left at {', '.join(drain.busy_nodes)}")
    return "; ".join(parts)
