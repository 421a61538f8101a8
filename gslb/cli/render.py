"""Renders responses of the admin API for a terminal."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from gslb.cli.answers import Responses
from gslb.cli.terminal import Output, Table, escape
from gslb.common.text import percent
lazy from gslb.admin.explanation import (
    FRONT_DOOR,
    ExplainedAnswer,
    ExplainedCountry,
    ExplainedRegion,
    Explanation,
    NamedLocation,
)
lazy from gslb.model import Factor, State

if TYPE_CHECKING:  # every command imports this module, and few need these
    from gslb.control.overrides.models import DrainReport
    from gslb.control.rollout.models import ConfigurationState

COLOURS = {
    "up": "green",
    "standby": "green",
    "unknown": "yellow",
    "draining": "cyan",
    "down": "red",
    "inactive": "cyan",
    "unused": "yellow",
    "open": "red",
    "half_open": "yellow",
    "panic": "red",
}
_MODEL_COLUMNS = (
    "region",
    "allowed",
    "up",
    "weight",
    "health",
    "slow start",
    "passive health",
    "total",
    "",
)
_ORDINALS = "first", "second", "third", "fourth", "fifth"
_FRONT_DOOR_MODES = {
    "auto": "redirect for pages, else forward",
    "redirect": "redirect",
    "proxy": "forward",
}

console = Output()


def state(text: str) -> str:
    """Return markup that shows a state in its colour."""
    return f"[{COLOURS.get(text, 'white')}]{escape(text)}[/]"


def table(*columns: str, indent: str = "") -> Table:
    """Create a borderless table with these headings."""
    return Table(columns, indent)


def _format_location(location: NamedLocation) -> str:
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
    if (candidate := configuration.candidate) and candidate.phase != "ended":
        text = f"{node}: the version {escape(candidate.version)} isn't confirmed yet"
        console.print(f"[yellow]{text}: {candidate.phase}[/]")
    if keys := escape(", ".join(configuration.needs_restart)):
        console.print(f"[yellow]{node}: needs a restart: {keys}[/]")
    if refused := escape(configuration.refused):
        console.print(f"[red]{node}: the new configuration is not in use: {refused}[/]")


def print_explanation(explanation: Explanation, *, verbose: bool) -> None:
    """Print the result of ``gslb explain``: the answer, then the reasons."""
    if explanation.offline:
        console.print(
            "[yellow]No node responds, so this is based on the configuration files alone. "
            "Health and overrides are unknown.[/]"
        )
    elif explanation.seen_from:
        region = escape(explanation.seen_from)
        console.print(
            f"This is the view of the node in {region}. The edges may answer differently."
        )
    if explanation.country and not explanation.addresses_by_leader:
        _print_country(explanation.name, explanation.country)
    subject = escape(f"{explanation.name} for {explanation.client}")
    if explanation.addresses_by_leader:
        console.print(f"{subject}: [bold]the leader[/], which only a running edge knows")
        for name, addresses in explanation.addresses_by_leader.items():
            console.print(escape(f"  if {name} is the leader: {', '.join(addresses)}"))
    else:
        selected = ", ".join(region.name for region in explanation.regions if region.selected)
        console.print(f"{subject}: [bold]{escape(selected or 'no region')}[/]")
        for kind, answer in explanation.answers.items():
            if kind != FRONT_DOOR or not explanation.seen_from:  # a region may not know of one
                _print_steered_answer(kind, answer)
        console.print(f"\nclient: {escape(_describe_client(explanation))}")
        _print_regions(explanation.regions)
        console.print(escape(explanation.summary))
        if explanation.reason:
            console.print(escape(f"Reason: {explanation.reason}."))
        for text in explanation.spillover:
            console.print(escape(f"{text}."))
        if verbose:
            console.print()
            _print_evidence(explanation.regions)
    _print_caveats(explanation)


def _print_country(service: str, country: ExplainedCountry) -> None:
    """Print the share of a country's networks that gets each region, and why."""
    source = "recent queries" if country.measured else "a built-in sample"
    console.print(escape(f"{service} for {country.name}, by its networks in {source}:"))
    rows = table("region", "share", "for example", "reason", indent="  ")
    for one in country.shares:
        cells = one.region or "no region", percent(one.share), one.network, one.reason
        rows.add_row(*map(escape, cells))
    console.print(rows)
    console.print()


def _print_caveats(explanation: Explanation) -> None:
    """Print why a real client may get another answer."""
    for problem in explanation.worker_problems:
        console.print(f"[red]this node: {escape(problem)}[/]")
    if explanation.via:
        console.print(
            escape(
                f"{explanation.via} leads to {explanation.name} in DNS. The front door and the "
                "regions know it only if it is among its `aliases`."
            )
        )
    for note in filter(
        None, (explanation.domain_note, explanation.claim_note, explanation.subnet_note)
    ):
        console.print(escape(note))
    for region in explanation.regions:
        for step in region.notes:
            if region.selected and step.stage == "address":
                console.print(escape(f"{region.name}: {step.reason}"))
    for note in explanation.family_notes:
        console.print(escape(note))


def _describe_client(explanation: Explanation) -> str:
    """Describe a client's location, autonomous system and networks."""
    text = "not in the GeoIP database"
    if explanation.location:
        text = _format_location(explanation.location)
    if explanation.asn:
        text += f"; AS{explanation.asn} {explanation.asn_organization}"
    if explanation.networks:
        text += f"; in {', '.join(explanation.networks)}"
    return text


def _print_regions(regions: Sequence[ExplainedRegion]) -> None:
    """Print the steps of the model. A row that ends early gives the rest of its line to the reason."""
    rows = table(*_MODEL_COLUMNS)
    for region in regions:
        style = "green" if region.selected else "none"
        rows.add_row(*(f"[{style}]{escape(cell)}[/]" for cell in _model_cells(region)))
    console.print(rows)


def _model_cells(region: ExplainedRegion) -> tuple[str, ...]:
    if region.rank is None:
        return region.name, f"no: {region.excluded_by}"
    allowed = _ORDINALS[region.rank - 1] if region.rank <= len(_ORDINALS) else f"#{region.rank}"
    if region.state in {State.DOWN, State.DRAINING}:
        return region.name, allowed, f"{region.state.value}: {region.reason}"
    up = f"{region.votes_up}/{region.votes}" if region.votes else region.state.value
    factors = region.traffic_weight.factors
    return (
        region.name,
        allowed,
        "forced" if region.forced else up,
        *(str(replace(factor, reason="")) for factor in factors.values()),
        str(Factor(region.total_weight)),
        "; ".join(f"{name}: {factor}" for name, factor in factors.items() if factor.reason),
    )


def _print_evidence(regions: Iterable[ExplainedRegion]) -> None:
    rows = table("region", "distance", "health", "", "evidence", "reason")
    for region in regions:
        distance = f"{region.distance_km:,} km" if region.distance_km is not None else "?"
        reasons = "; ".join(f"{note.stage}: {note.reason}" for note in region.notes)
        rows.add_row(
            escape(region.name),
            distance,
            state(region.state),
            "[green]in[/]" if region.selected else "out",
            escape(evidence(region)),
            escape(reasons),
        )
    console.print(rows)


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


def print_failures(responses: Responses[Any], prefix: str = "") -> None:
    """Print the errors of nodes, each after ``prefix``, and then the nodes that aren't running.

    The configuration doesn't say on which host a node with a loopback address runs. So its absence
    is only worth mentioning if no node has responded.
    """
    failures = {
        name: failure
        for name, failure in responses.failures.items()
        if not (failure.is_loopback and responses.received)
    }
    print_grouped(
        {
            name: f"[red]{prefix}{escape(failure.message)}[/]"
            for name, failure in failures.items()
            if not failure.is_stopped_here
        }
    )
    not_running = [name for name, failure in failures.items() if failure.is_stopped_here]
    if not_running:
        console.print(f"not running here: {escape(', '.join(not_running))}")


def print_grouped(texts: Mapping[str, str]) -> None:
    """Print one line for each distinct text, with the names of its nodes. The texts are markup."""
    names: dict[str, list[str]] = {}
    for name, text in texts.items():
        names.setdefault(text, []).append(name)
    for text, nodes in names.items():
        console.print(f"[bold]{escape(', '.join(nodes))}[/]: {text}")


def describe_internal_connections(count: int) -> str:
    """Describe the connections for which a drain does not wait."""
    return f"TCP connections of the application, which stay open: {count}"


def describe_drain(drain: DrainReport) -> str:
    """Describe the progress of a drain on one line."""
    clients = f"{drain.clients_left} clients left"
    if drain.quiet_in_s:
        clients = f"clients still arrive, {drain.clients_left} are connected"
    parts = [f"{clients}, {drain.requests_left} active requests"]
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
    if drain.internal_connections:
        parts.append(describe_internal_connections(drain.internal_connections))
    if drain.busy_nodes:
        parts.append(f"clients or sessions are also left at {', '.join(drain.busy_nodes)}")
    return "; ".join(parts)
