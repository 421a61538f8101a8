"""Renders responses of the admin API for a terminal, using rich.

A parameter named ``answers`` holds the response of each node by name, as `query_all` returns them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from rich.markup import escape
from rich.table import Table

from gslb.admin import client
from gslb.admin.explanation import (
    FRONT_DOOR,
    ExplainedAnswer,
    ExplainedRegion,
    Explanation,
    NamedLocation,
)
from gslb.cli.answers import Failure, Responses
from gslb.cli.terminal import new_console
from gslb.common.json_documents import JsonObject
from gslb.control.alerts.models import AlertsStatus
from gslb.control.certificates.models import CertificatesStatus
from gslb.control.monitors.responses import (
    BreakersSection,
    CapacityShareSection,
    LeadersSection,
    RegionHealthSection,
    ServerHealthSection,
)
from gslb.control.nodes.models import NodeMonitorStatus, NodeStatus
from gslb.control.overrides.models import DrainReport, DrainStatus, OverridesStatus
from gslb.control.plans.models import PlanStatus
from gslb.control.rollout.models import ConfigurationState, RolloutStatus
from gslb.control.servers.responses import RegistryEntry, RegistryStatus
from gslb.control.sync.models import StoreEndpointStatus, StoreStatus
from gslb.health.overrides import ActiveOverride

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
    if pending := escape(configuration.pending):
        console.print(f"[yellow]{node}: the new configuration is pending: {pending}[/]")
    if keys := escape(", ".join(configuration.needs_restart)):
        when = " after that" if pending else ""
        console.print(f"[yellow]{node}: needs a restart{when}: {keys}[/]")
    if refused := escape(configuration.refused):
        console.print(f"[red]{node}: the new configuration is not in use: {refused}[/]")


def _print_problems(*answers: Mapping[str, Any]) -> None:
    """Print what needs attention first: an unapplied configuration, and failing workers."""
    for answer in answers:
        node = escape(answer.get("node", "this node"))
        name = answer.get("node", "this node")
        print_configuration_state(
            name, client.parse(RolloutStatus, dict(answer), name).configuration
        )
        for problem in answer.get("problems", []):
            console.print(f"[red]{node}: {escape(problem)}[/]")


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
    origin = escape(_describe_client(explanation))
    console.print(f"[bold]{escape(explanation.name)}[/] for {explanation.client}: {origin}\n")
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
            region.name,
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
    console.print(f"{kind:<10} {escape(text) or 'nothing'}  ({answer.outcome}; {details})")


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


# TRANSITION: use print_failures.
def _answered(answers: Mapping[str, Any], refusal: str = "") -> Iterator[tuple[str, JsonObject]]:
    """Yield the nodes that responded, then print the errors and the nodes that aren't running.

    Args:
        answers: The response of each node.
        refusal: A prefix for each error.
    """
    yield from ((name, answer) for name, answer in answers.items() if "error" not in answer)
    errors = {
        name: answer["error"]
        for name, answer in answers.items()
        if "error" in answer and "silent" not in answer
    }
    print_grouped({name: f"[red]{refusal}{escape(error)}[/]" for name, error in errors.items()})
    silent = [name for name, answer in answers.items() if "silent" in answer]
    if silent:
        console.print(f"not running here: {escape(', '.join(silent))}")


def print_grouped(texts: Mapping[str, str]) -> None:
    """Print one line for each distinct text, with the names of its nodes. The texts are markup."""
    names: dict[str, list[str]] = {}
    for name, text in texts.items():
        names.setdefault(text, []).append(name)
    for text, nodes in names.items():
        console.print(f"[bold]{escape(', '.join(nodes))}[/]: {text}")


def _strip_reason(text: str, reasons: Iterable[str]) -> str:
    """Remove the reason from an alert's text if it is among ``reasons``, which are shown anyway."""
    for reason in reasons:
        if reason and text.endswith(f": {reason}"):
            return text.removesuffix(f": {reason}")
    return text


def status(responses: Responses[NodeStatus]) -> None:
    """Print the result of ``gslb status --node``: problems first, then a table for each node."""
    _print_problems(*responses.documents.values())
    for name, node in responses.received.items():
        answer = responses.documents[name]
        plan = client.parse(PlanStatus, answer, name)
        heading = (
            f"[bold]{escape(node.node)}[/] ({node.role}), up {node.uptime_s:.0f} s, "
            f"plan {plan.plan_generation}, status {node.status_generation}"
        )
        if node.stale:
            heading += " [yellow]stale[/]"
        if client.parse(RegionHealthSection, answer, name).isolated:
            heading += " [red]isolated[/]"
        console.print(heading)
        rows = table("  component", "state", "reason")
        for component, markup, reason in (
            *_alert_rows(answer, name),
            *_override_rows(answer, name),
            *_health_rows(answer),
            *_server_rows(answer),
            *_breaker_rows(answer),
            *_registry_rows(answer),
            *_certificate_rows(answer, name),
            *_process_rows(node),
            *_store_rows(answer, name),
        ):
            rows.add_row(f"  {escape(component)}", markup, escape(reason))
        console.print(rows)
    print_failures(responses.failures)


_Rows = Iterator[tuple[str, str, str]]  # a component, its state as markup, and the reason


def _alert_rows(answer: JsonObject, node: str) -> _Rows:
    """Yield the alerts, and the differences between nodes that have no alert yet."""
    health = client.parse(RegionHealthSection, answer, node)
    reasons = [*health.held.values(), *(region.reason for region in health.regions.values())]
    alerts = client.parse(AlertsStatus, answer, node).alerts
    for alert in alerts:
        yield f"alert {alert.rule}", f"[red]{alert.level}[/]", _strip_reason(alert.text, reasons)
    alert_texts = {alert.text for alert in alerts}
    for text in client.parse(NodeMonitorStatus, answer, node).node_problems:
        if text not in alert_texts:  # its alert fires only later
            yield "nodes", "[yellow]problem[/]", text


def _override_rows(document: JsonObject, node: str) -> _Rows:
    """Yield the progress of a drain, and the active overrides."""
    drain = client.parse(DrainStatus, document, node).drain
    if drain is not None:
        yield "drain", state("draining"), describe_drain(drain)
    for override in client.parse(OverridesStatus, document, node).overrides:
        yield f"override {override.target}", escape(override.action), _describe_override(override)


def _health_rows(answer: JsonObject) -> _Rows:
    """Yield the health of services and regions."""
    node = answer["node"]
    health = client.parse(RegionHealthSection, answer, node)
    for observer in health.suspect_observers:
        yield f"observer {observer}", "[yellow]suspect[/]", "sees no region up, while others do"
    for key, service in client.parse(NodeStatus, answer, node).services.items():
        yield f"service {key}", state(service.state), service.reason
    for name, leader in client.parse(LeadersSection, answer, node).leaders.items():
        colour = "green" if list(leader.passing) == [leader.region] else "red"
        yield f"leader of {name}", f"[{colour}]{leader.region or 'none'}[/]", leader.reason
    for name, region in health.regions.items():
        markup = state(region.state)
        if name in health.held:
            markup += " [red]held[/]"
        yield f"region {name}", markup, region.reason
    capacity = client.parse(CapacityShareSection, answer, node).capacity_share
    if capacity.reason:
        reason = f"of its clients can be served: {capacity.reason}"
        yield "share", f"[yellow]{capacity.share:.0%}[/]", reason


def _server_rows(answer: JsonObject) -> _Rows:
    registry = client.parse(RegistryStatus, answer, answer["node"]).registry
    servers = client.parse(ServerHealthSection, answer, answer["node"]).servers
    changed = {} if registry is None else registry.servers
    for server, health in servers.items():
        text = _differences(changed[server]) if server in changed else ""
        yield f"server {server}", state(health.state), health.reason + text
    for server, entry in changed.items():
        if server not in servers:
            yield f"server {server}", "not used", _differences(entry).removeprefix("; ")


def _breaker_rows(answer: JsonObject) -> _Rows:
    """Yield the circuit breakers, and the pools in panic mode."""
    section = client.parse(BreakersSection, answer, answer["node"])
    for server, breaker in section.breakers.items():
        reason = f"{breaker.reason}; for {breaker.age_s:.0f} s"
        yield f"breaker {server}", state(breaker.state), reason
    for name, pool in section.panic.items():
        if pool.panic:
            reason = f"{pool.available} of {pool.total} servers are available"
            yield f"pool {name}", state("panic"), reason


def _registry_rows(answer: Mapping[str, Any]) -> _Rows:
    """Yield the problems of the server registry."""
    registry = client.parse(RegistryStatus, dict(answer), answer["node"]).registry
    if registry is None:
        return
    if not registry.ok:
        yield "registry", "[red]unavailable[/]", registry.reason
    for file in registry.corrupt_files:
        yield "registry", "[yellow]recreated[/]", f"a corrupt file was renamed to {file}"


def _certificate_rows(document: JsonObject, node: str) -> _Rows:
    """Yield the certificates that have a problem."""
    for file in client.parse(CertificatesStatus, document, node).certificates:
        if file.problem:
            yield f"certificate {file.certificate}", "[yellow]problem[/]", file.problem


def _process_rows(node: NodeStatus) -> _Rows:
    """Yield the processes of the node, and their failed tasks."""
    for process in node.processes:
        markup = "[green]ready[/]" if process.ready else "starting"
        yield process.title, markup, f"pid {process.pid}"
    for worker in node.old_workers:
        count = "" if worker.connections is None else f"{worker.connections} "
        reason = (
            f"{count}connections left, for another {worker.ends_in_s:.0f} s at most; "
            f"pid {worker.pid}"
        )
        yield "old worker", state("draining"), reason
    if node.admin_socket is None:
        yield "admin socket", "[yellow]none[/]", "changes need the admin token; see the node's log"
    for task in node.failed_tasks:
        reason = (
            f"{task.failures} times in {task.since_s:.0f} s, "
            f"the last {task.age_s:.0f} s ago: {task.error}"
        )
        yield f"{task.process}: {task.task}", "[red]failed[/]", reason


def _store_rows(document: JsonObject, node: str) -> _Rows:
    """Yield the endpoints of the shared store."""
    for endpoint in client.parse(StoreStatus, document, node).store:
        markup = state("up" if endpoint.up else "down")
        yield f"store {endpoint.endpoint}", markup, _describe_store(endpoint)


def _describe_store(endpoint: StoreEndpointStatus) -> str:
    """Describe the state of an endpoint of the shared store."""
    if not endpoint.is_shared:
        return "in this process: nothing is shared"
    parts = [endpoint.reason] if endpoint.reason else []
    if endpoint.age_s is not None:
        parts.append(f"{endpoint.age_s:.1f} s ago, in {1000 * endpoint.round_trip_s:.1f} ms")
    if endpoint.failures:
        parts.append(f"{endpoint.failures} failures")
    for reason, count in endpoint.ignored.items():
        # Every starting node causes a few "unproven" values, which would look like a fault.
        if reason != "unproven":
            parts.append(f"{count} values ignored ({reason})")
    if endpoint.unsigned:
        ellipsis = " …" if len(endpoint.unsigned) > 10 else ""
        parts.append(f"not signed by {', '.join(endpoint.unsigned[:10])}{ellipsis}")
    return f"{endpoint.kind}: " + "; ".join(parts)


def _differences(entry: RegistryEntry) -> str:
    """Describe how a server's entry in the registry differs from the configuration."""
    parts = ["registered at run time"] if entry.origin == "registered" else []
    for name, setting in entry.differs.items():
        parts.append(f"{name} {setting.effective} (configured: {setting.declared})")
    if entry.note:
        parts.append(entry.note)
    return "".join(f"; {part}" for part in parts)


def describe_drain(drain: DrainReport) -> str:
    """Describe the progress of a drain on one line."""
    parts = [f"{drain.clients_left} clients left, {drain.requests_left} active requests"]
    if drain.sessions_left:
        end = "stay until they end (see --sessions-until)"
        if drain.sessions_end_in_s is not None:
            end = f"leave within {drain.sessions_end_in_s:.0f} s"
        parts.append(f"sessions in use in the last 2 minutes: {drain.sessions_left}; they {end}")
    elif drain.sessions_known_in_s:
        parts.append(f"no sessions in use so far, certain in {drain.sessions_known_in_s:.0f} s")
    if drain.dns_ends_in_s:
        parts.append(f"resolvers may send clients for another {drain.dns_ends_in_s:.0f} s")
    proxied = drain.region_failover["proxied"]
    redirected = drain.region_failover["redirected"]
    if proxied or redirected:
        parts.append(f"{proxied} requests proxied to other regions, {redirected} redirected")
    if served_here := drain.region_failover["nowhere"]:
        parts.append(f"{served_here} served here, as no other region is up")
    if drain.busy_nodes:
        parts.append(f"clients or sessions are also left at {', '.join(drain.busy_nodes)}")
    return "; ".join(parts)


def _describe_override(override: ActiveOverride) -> str:
    """Describe an override: its reason, its author and its expiry."""
    details = [override.author, f"at {override.origin_node}"]
    if override.ends_in_s is not None:
        details.append(f"for another {override.ends_in_s:.0f} s")
    if override.sessions_end_in_s:
        details.append(f"keeps its sessions for another {override.sessions_end_in_s:.0f} s")
    elif override.sessions_end_in_s is not None:
        details.append("its sessions had to leave")
    if override.broke_glass:
        details.append("violates a safety rule")
    reason = f"{override.reason} " if override.reason else ""
    return f"{reason}({', '.join(details)})"
