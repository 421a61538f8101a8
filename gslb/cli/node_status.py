"""The output of ``gslb status --node``: the state of one node, from its `/status`."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Self, get_type_hints

from gslb.admin import client
from gslb.admin.access_file import AdminUrl
from gslb.cli.answers import EXIT_ERROR, EXIT_OK, Responses, request_all
from gslb.cli.render import (
    console,
    describe_drain,
    print_configuration_state,
    print_failures,
    state,
    table,
)
from gslb.cli.terminal import escape
from gslb.common.json_documents import JsonObject
from gslb.common.text import counted, quoted, some_names
from gslb.control.alerts.models import AlertsStatus, AlertState, AlertSummary
from gslb.control.balancing.servers.responses import DiscoveryStatus, RegistryEntry, RegistryStatus
from gslb.control.certificates.models import CertificatesStatus
from gslb.control.cluster.nodes.models import NodeMonitorStatus, NodeStatus, WorkerStatus
from gslb.control.cluster.sync.models import StoreEndpointStatus, StoreStatus
from gslb.control.dns.claims.models import ClaimsStatus
from gslb.control.health.responses import (
    BreakersSection,
    LeadersSection,
    RegionHealthSection,
    ServerHealthSection,
    SpilloverSection,
)
from gslb.control.overrides.models import DrainStatus, OverridesStatus
from gslb.control.rollout.models import RolloutStatus
from gslb.health.overrides.display import ActiveOverride
from gslb.model import TrafficWeight
from gslb.model.problems import format_text

_Rows = Iterator[tuple[str, str, str]]  # a component, its state as markup, and the reason


@dataclass(frozen=True, slots=True)
class _Sections:
    """The sections of `/status` that are shown."""

    node: NodeStatus
    workers: WorkerStatus
    rollout: RolloutStatus
    alerts: AlertsStatus
    peers: NodeMonitorStatus
    drain: DrainStatus
    overrides: OverridesStatus
    regions: RegionHealthSection
    leaders: LeadersSection
    claims: ClaimsStatus
    spillover: SpilloverSection
    servers: ServerHealthSection
    discovery: DiscoveryStatus
    registry: RegistryStatus
    breakers: BreakersSection
    certificates: CertificatesStatus
    store: StoreStatus

    @classmethod
    def parse(cls, document: JsonObject, node: str) -> Self:
        """Validate all sections. Raises InvalidResponse."""
        types = get_type_hints(cls)
        return cls(**{name: client.parse(types[name], document, node) for name in types})


def show_node(urls: Mapping[str, AdminUrl], *, as_json: bool) -> int:
    """Show the details of the nodes at these URLs, and return the exit code."""
    statuses = request_all(urls, "/status", NodeStatus, strict=True)
    statuses.show(print_node_statuses, as_json=as_json)
    return EXIT_OK if statuses.received else EXIT_ERROR


def print_node_statuses(responses: Responses[NodeStatus]) -> None:
    """Print the problems of all nodes, a table for each node, and then the failed requests."""
    statuses = [_Sections.parse(responses.documents[name], name) for name in responses.received]
    for status in statuses:
        print_configuration_state(status.node.node, status.rollout.configuration)
        for problem in status.workers.problems:
            console.print(f"[red]{escape(status.node.node)}: {escape(problem)}[/]")
    for status in statuses:
        console.print(_heading(status))
        rows = table("component", "state", "reason", indent="  ")
        for component, markup, reason in (
            *_alert_rows(status),
            *_override_rows(status),
            *_health_rows(status),
            *_claim_rows(status.claims),
            *_discovery_rows(status.discovery),
            *_server_rows(status),
            *_breaker_rows(status.breakers),
            *_registry_rows(status.registry),
            *_certificate_rows(status.certificates),
            *_process_rows(status.node),
            *_store_rows(status.store),
        ):
            rows.add_row(escape(component), markup, escape(reason))
        console.print(rows)
    print_failures(responses)


def _heading(status: _Sections) -> str:
    node = status.node
    heading = f"[bold]{escape(node.node)}[/] ({escape(node.role)}), up {node.uptime_s:.0f} s"
    if node.stale:
        heading += " [yellow]stale[/]"
    if status.regions.isolated:
        heading += " [red]isolated[/]"
    return heading


def _alert_rows(status: _Sections) -> _Rows:
    """Yield the alerts, and the differences between nodes that have no alert yet."""
    health = status.regions
    reasons = [
        *health.in_grace_period.values(),
        *(region.reason for region in health.regions.values()),
    ]
    alerts = status.alerts.alerts
    for alert in alerts:
        yield f"alert {alert.rule}", f"[red]{alert.level}[/]", _alert_text(alert, reasons)
    alert_texts = {alert.text for alert in alerts}
    for text in status.peers.node_problems:
        if text not in alert_texts:  # its alert fires only later
            yield "nodes", "[yellow]problem[/]", text


def _alert_text(alert: AlertSummary, reasons: Iterable[str]) -> str:
    """Omit the details of a firing alert if they are among ``reasons``, which are shown anyway."""
    problem = alert.problem
    if alert.state is AlertState.FIRING and set(problem.details) <= set(reasons):
        return format_text(problem.subject, problem.headline, (), problem.state)
    return alert.text


def _claim_rows(status: ClaimsStatus) -> _Rows:
    """Yield the claims of each Kubernetes region, its watchers, and what is refused."""
    for region, claims in status.claims.items():
        is_current = "" in claims.watchers.values() and not claims.is_outdated
        text = f"{counted(claims.names, 'name')}, {claims.unready:,} without a ready endpoint"
        yield f"claims of {region}", state("up") if is_current else "[yellow]stale[/]", text
        for node, error in claims.watchers.items():
            yield f"watcher {node}", state("down" if error else "up"), quoted(error)
        for claim in claims.refused:
            text = f"namespace {claim.namespace} in {region}: {claim.reason}"
            yield f"claim {quoted(claim.host)}", "[yellow]refused[/]", text
        for namespace in claims.full_namespaces:
            text = f"it has too many objects in {region}: the newest are ignored"
            yield f"namespace {namespace}", "[yellow]full[/]", text


def _override_rows(status: _Sections) -> _Rows:
    """Yield the progress of a drain, and the active overrides."""
    drain = status.drain.drain
    if drain is not None:
        yield "drain", state("draining"), describe_drain(drain)
    for override in status.overrides.overrides:
        yield f"override {override.target}", escape(override.action), _describe_override(override)


def _describe_override(override: ActiveOverride) -> str:
    """Describe an override: its reason, its author and its expiry."""
    details = [quoted(override.author), f"at {quoted(override.origin_node)}"]
    if override.ends_in_s is not None:
        details.append(f"for another {override.ends_in_s:.0f} s")
    if override.sessions_end_in_s:
        details.append(f"keeps its sessions for another {override.sessions_end_in_s:.0f} s")
    elif override.sessions_end_in_s is not None:
        details.append("keeps no sessions")
    if override.broke_glass:
        details.append("violates a safety rule")
    reason = f"{quoted(override.reason)} " if override.reason else ""
    return f"{reason}({', '.join(details)})"


def _health_rows(status: _Sections) -> _Rows:
    """Yield the health of services and regions."""
    health = status.regions
    for observer in health.suspect_observers:
        yield f"observer {observer}", "[yellow]suspect[/]", "sees no region up, while others do"
    for key, service in status.node.services.items():
        yield (
            f"service {key}",
            state(service.state),
            _with_traffic_weight(service.reason, service.traffic_weight),
        )
    for name, leader in status.leaders.leaders.items():
        colour = "green" if list(leader.passing) == [leader.region] else "red"
        yield f"leader of {name}", f"[{colour}]{escape(leader.region or 'none')}[/]", leader.reason
    for name, region in health.regions.items():
        markup = state(region.state)
        if name in health.in_grace_period:
            markup += " [red]grace period[/]"
        yield f"region {name}", markup, _with_traffic_weight(region.reason, region.traffic_weight)
    for row in status.spillover.pool_spillover:
        reason = f"of the clients of {row.service or 'its services'} stay: {row.reason}"
        yield f"pool {row.pool}", f"[yellow]{row.share:.0%}[/]", reason


def _with_traffic_weight(reason: str, traffic_weight: TrafficWeight) -> str:
    return f"{reason}; its share is {traffic_weight}" if traffic_weight.total < 1.0 else reason


def _discovery_rows(status: DiscoveryStatus) -> _Rows:
    for pool, discovery in status.discovery.items():
        if discovery.problem:
            yield f"discovery of {pool}", "[yellow]fails[/]", discovery.problem


def _server_rows(status: _Sections) -> _Rows:
    registry = status.registry.registry
    servers = status.servers.servers
    changed = {} if registry is None else registry.servers
    for server, health in servers.items():
        notes = _differences(changed[server]) if server in changed else []
        yield f"server {server}", state(health.state), "; ".join([health.reason, *notes])
    for server, entry in changed.items():
        if server not in servers:
            yield f"server {server}", "not used", "; ".join(_differences(entry))


def _differences(entry: RegistryEntry) -> list[str]:
    """Describe how a server's entry in the registry differs from the configuration."""
    parts = ["registered at run time"] if entry.origin == "registered" else []
    for name, setting in entry.differs.items():
        parts.append(f"{name} {setting.effective} (configured: {setting.declared})")
    if entry.note:
        parts.append(entry.note)
    return parts


def _breaker_rows(section: BreakersSection) -> _Rows:
    """Yield the circuit breakers, and the pools in panic mode."""
    for server, breaker in section.breakers.items():
        reason = f"{breaker.reason}; for {breaker.age_s:.0f} s"
        yield f"breaker {server}", state(breaker.state), reason
    for name, pool in section.panic.items():
        if pool.panic:
            reason = f"{pool.available} of {pool.total} servers are available"
            yield f"pool {name}", state("panic"), reason


def _registry_rows(section: RegistryStatus) -> _Rows:
    """Yield the problems of the server registry."""
    registry = section.registry
    if registry is None:
        return
    if not registry.ok:
        yield "registry", "[red]unavailable[/]", registry.reason
    for file in registry.corrupt_files:
        yield "registry", "[yellow]recreated[/]", f"a corrupt file was renamed to {file}"


def _certificate_rows(section: CertificatesStatus) -> _Rows:
    """Yield the certificates that have a problem."""
    for file in section.certificates:
        if file.problem:
            yield f"certificate {file.certificate}", "[yellow]problem[/]", file.problem


def _process_rows(node: NodeStatus) -> _Rows:
    """Yield the processes of the node, and their failed tasks."""
    for process in node.processes:
        markup = "[green]ready[/]" if process.ready else "starting"
        yield process.title, markup, f"pid {process.pid}"
    if node.dns_loop is not None:
        yield "DNS loop", node.dns_loop, node.dns_loop_reason
    for worker in node.old_workers:
        count = "" if worker.connections is None else f"{worker.connections} "
        reason = (
            f"{count}connections left, for another {worker.ends_in_s:.0f} s at most; "
            f"pid {worker.pid}"
        )
        yield "old worker", state("draining"), reason
    if node.admin_socket is None:
        yield "admin socket", "[yellow]none[/]", "changes need a token; see the node's log"
    for task in node.failed_tasks:
        reason = (
            f"{task.failures} times in {task.since_s:.0f} s, "
            f"the last {task.age_s:.0f} s ago: {task.error}"
        )
        yield f"{task.process}: {task.task}", "[red]failed[/]", reason


def _store_rows(section: StoreStatus) -> _Rows:
    """Yield the endpoints of the shared store."""
    if not section.store:
        yield "store", "none", "nothing is shared"
    for endpoint in section.store:
        markup = state("up" if endpoint.up else "down")
        yield f"store {endpoint.endpoint}", markup, _describe_store(endpoint)


def _describe_store(endpoint: StoreEndpointStatus) -> str:
    """Describe the state of an endpoint of the shared store."""
    parts = [endpoint.reason] if endpoint.reason else []
    if endpoint.age_s is not None:
        parts.append(f"last reply {endpoint.age_s:.1f} s ago")
        parts.append(f"round trip {1000 * endpoint.round_trip_s:.1f} ms")
    if endpoint.failures:
        parts.append(counted(endpoint.failures, "failure"))
    for reason, count in endpoint.ignored.items():
        # Every starting node causes a few "unproven" values, which would look like a fault.
        if reason != "unproven":
            parts.append(f"{counted(count, 'value')} ignored ({reason})")
    if endpoint.unsigned:
        parts.append(f"not signed by {some_names(endpoint.unsigned)}")
    return "; ".join(parts)
