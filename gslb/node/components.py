"""Builds the components of the control process, and lists them in their order.

To add a feature, add its component to the list at the end of `Components.__init__`. The
components of only one role are imported lazily, so that a node of the other role doesn't load them.
"""

from collections.abc import Mapping, Sequence
from functools import partial

import gslb.control.balancing.autoscaling.models  # every node declares all shared values
import gslb.control.balancing.servers.replication
import gslb.control.domains.issuing.edges  # noqa: F401 - the same
from gslb.balancer.server_stats import NOTHING, ServerStats
from gslb.common.signals import Signal
from gslb.control.alerts.component import AlertManager
from gslb.control.availability.api import ReportApi
from gslb.control.availability.counter import RequestSums
from gslb.control.balancing.autoscaling.api import ScalingApi
from gslb.control.balancing.limits.component import SharedLimits
from gslb.control.balancing.limits.server_limits import ServerLimits
from gslb.control.balancing.passwords import PasswordWatcher
from gslb.control.balancing.servers.api import ServersApi
from gslb.control.balancing.sessions.component import SessionSync
from gslb.control.certificates.acme.component import AutomaticCertificates
from gslb.control.certificates.component import CertificateWatcher, files_in_use
from gslb.control.cluster.nodes.component import NodeMonitor
from gslb.control.cluster.nodes.host_resources import HostMonitor
from gslb.control.cluster.nodes.old_worker_feed import OldWorkerFeed
from gslb.control.cluster.nodes.presence import NodePresence
from gslb.control.cluster.nodes.worker_monitor import WorkerMonitor
from gslb.control.cluster.sync.component import ReportSync
from gslb.control.dns.claims.component import ClaimSync
from gslb.control.dns.dnssec.keys import DnssecKeys
from gslb.control.dns.dnssec.signing import ZoneSigning
from gslb.control.dns.zones.component import UpdateControl
from gslb.control.domains.api import DomainsApi
from gslb.control.domains.http_challenges import HttpChallenges
from gslb.control.domains.store.component import DomainStore
from gslb.control.domains.worker_feed import DomainFeed
from gslb.control.failback.monitor import FailbackMonitor
from gslb.control.failback.witnesses import Witnesses
from gslb.control.health.breakers import BreakerControl
from gslb.control.health.capacity import CapacityMonitor
from gslb.control.health.forwarded_hosts import ForwardedHostMonitor
from gslb.control.health.leader_monitor import LeaderMonitor
from gslb.control.health.load_reports import LoadReports
from gslb.control.health.name_servers import NameServerMonitor
from gslb.control.health.primary_monitor import PrimaryMonitor
from gslb.control.health.prober_process import RemoteProber
from gslb.control.health.probes import with_nat64
from gslb.control.health.region_monitor import RegionMonitor
from gslb.control.health.servers.monitor import ServerMonitor
from gslb.control.health.service_monitor import ServiceMonitor
from gslb.control.health.serving_monitor import ServingMonitor
from gslb.control.health.spillover_monitor import SpilloverMonitor
from gslb.control.health.traffic_monitor import TrafficMonitor
from gslb.control.health.tunnel_monitor import TunnelMonitor
from gslb.control.overrides.api import OverrideApi
from gslb.control.overrides.component import OverrideControl
from gslb.control.overrides.drain_cost_api import DrainCosts
from gslb.control.overrides.drain_progress import DrainProgress
from gslb.control.overrides.drills.component import DrillControl
from gslb.control.overrides.maintenance.api import MaintenanceApi
from gslb.control.overrides.maintenance.component import MaintenanceControl
from gslb.control.overrides.pauses.api import PauseApi
from gslb.control.overrides.pauses.component import PauseControl
from gslb.control.overrides.previews import OverridePreviews
from gslb.control.overrides.request_evidence import RequestEvidence
from gslb.control.overrides.server_wait_api import ServerWaits
from gslb.control.overrides.what_if import WhatIf
from gslb.control.plans.component import Plans
from gslb.control.preflight.api import PreflightApi
from gslb.control.problems.component import ProblemList
from gslb.control.rollout.api import RolloutApi
from gslb.control.rollout.bundles.component import BundleSync
from gslb.control.rollout.client_watch import ClientWatch
from gslb.control.rollout.component import Rollout
from gslb.control.rollout.config_map import ConfigMapReloads
from gslb.control.rollout.geo_updates import GeoUpdates
from gslb.control.rollout.host_files import HostFiles
from gslb.control.rollout.reload_api import ReloadApi
from gslb.control.rollout.server_precheck import ServerPreCheck
from gslb.control.rollout.start_wait import StartWaitControl
from gslb.control.state_files import StateFiles
from gslb.control.status.api import TOTALS, AdminView
from gslb.control.status.client_map_api import ClientMap
from gslb.control.status.component import ClusterMonitor
from gslb.control.status.config_api import ConfigApi
from gslb.control.status.dashboard_feed import DashboardFeed
from gslb.control.status.explain_api import ExplainApi
from gslb.control.status.history.api import HistoryApi
from gslb.control.status.history.component import History
from gslb.control.status.history.drill_verdicts import DrillVerdictApi
from gslb.control.status.history.problem_events import ProblemEvents
from gslb.control.status.query_rate import QueryRate
from gslb.control.status.server_history_api import ServerHistoryApi
from gslb.control.status.server_table_api import ServerTables
from gslb.control.traffic.sampler import TrafficSampler
from gslb.control.traffic.span_export import SpanExport
from gslb.health.probing.prober import Prober
from gslb.model import ServerKey, ZoneUpdates
from gslb.node.first_checks import FirstChecks
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext
from gslb.runtime.handover import TLS_FILES
from gslb.runtime.link import unpack
from gslb.runtime.messages import FailedTasks
from gslb.runtime.publisher import Publisher
from gslb.steering.standbys import is_idle_standby
lazy from gslb.control.availability.archive import AvailabilityArchive
lazy from gslb.control.availability.outage_monitor import OutageMonitor
lazy from gslb.control.availability.replication import PageServer, SumsReplication
lazy from gslb.control.balancing.autoscaling.component import Autoscaler
lazy from gslb.control.balancing.autoscaling.pool_views import PoolViews
lazy from gslb.control.balancing.servers.component import ServerRegistry
lazy from gslb.control.balancing.servers.discovery import ServerDiscovery
lazy from gslb.control.balancing.servers.host_names import ServerHostNames
lazy from gslb.control.certificates.acme.challenges import DnsChallenges
lazy from gslb.control.certificates.acme.issuer import CertificateIssuer
lazy from gslb.control.dns.floods.component import FloodControl
lazy from gslb.control.domains.conflicts import DomainConflicts
lazy from gslb.control.domains.issuing.component import DomainIssuer
lazy from gslb.control.plans.prefix_tables import PrefixTables
lazy from gslb.control.rollout.sign_on_check import SignOnMonitor
lazy from gslb.control.status.history.client_move_events import ClientMoves
lazy from gslb.control.traffic.history.component import ServerHistory


class Components:
    """Creates the components of one node's control process, and wires them together.

    Each component gets its dependencies through its constructor, so they are built in the order of
    their dependencies. The `_build_…` methods are the steps of `__init__`, and set the attributes
    for their components. Control and the StatusEvaluator are created afterwards, and connect to the
    signals.

    Args:
        context: The identity and the shared resources of the node.
        publisher: The links to its workers.
        restarts: How often control has been replaced.

    Attributes:
        all: The components, in the order in which they start, get a new Plan and stop.
        plan_changed: Sent after each new Plan.
        evidence_changed: Sent when the Status must be evaluated at once, before the next tick.
        view_changed: Sent when a region goes down or up for some observer. This also requires an
            evaluation, but these signals come in bursts.
    """

    def __init__(self, context: NodeContext, publisher: Publisher, restarts: int) -> None:
        self._context = context
        self._publisher = publisher
        self.all: list[Component] = []
        self.plan_changed: Signal[[]] = Signal()
        self.evidence_changed: Signal[[]] = Signal()
        self.view_changed: Signal[[]] = Signal()

        # Read what the previous control process has left, before Plans clears `published`.
        last_totals = context.published.pop(TOTALS, None)
        last_tls_files = context.published.pop(TLS_FILES, None)
        self._last_tls_files = unpack(last_tls_files) if last_tls_files else None

        self.plans = Plans(context, publisher, self.plan_changed.send)
        self.store = ReportSync(context, self.plans, self.all)
        self.members = self.store.members
        self.dnssec_keys = DnssecKeys(context, self.plans, self.members)
        self._traffic: TrafficSampler | None = None
        self._server_history: ServerHistory | None = None
        if context.role == "region":
            self._traffic = TrafficSampler(context.scoreboard, self.plans)
            self._server_history = ServerHistory(context, self._traffic, self._server_health)
        self._build_node_monitors()
        self._build_monitors(restarts)
        self._build_operations(restarts)
        self._build_cluster_views()

        plans = self.plans
        self.view = AdminView(
            context,
            plans,
            publisher,
            self.workers,
            self.all,
            unpack(last_totals) if last_totals is not None else {},
        )
        bundles = BundleSync(context, self.reloads, self.members)
        passwords = PasswordWatcher(context.node, publisher.renew)

        self.all += [
            # The configuration
            plans,
            self.reloads,
            self.start_wait,
            ReloadApi(context, self.reloads, self.store.sync.outbox),
            ConfigMapReloads(context.config_directory, self.reloads),
            bundles,
            bundles.transfers,
            RolloutApi(
                context,
                self.reloads,
                bundles,
                self.members,
                self._precheck,
                overrides=self.overrides.overrides,
            ),
            PreflightApi(context, plans, self.services, self._precheck, self.leaders.known),
            HostFiles(context, self.reloads),
            GeoUpdates(plans),
            # This node, problems and alerts
            self.view,
            self.workers,
            self._host,
            NodeMonitor(
                context, plans, self._host, self.members, self.store.watchers, passwords.users
            ),
            *filter(None, (self._traffic, self._server_history)),
            self._traffic_monitor,
            self._problems,
            self._alerts,
            StateFiles(context),
            # The views of the cluster for operators
            self._history,
            self._problem_events,
            self._history_api,
            DrillVerdictApi(context, plans, self._history),
            *self._availability(),
            self.presence,
            self._cluster,
            self._client_map,
            ExplainApi(
                context,
                plans,
                self.regions,
                self.workers,
                self._cluster,
                self._client_map,
                lambda region: (
                    self.what_if.without(region) if region else self.what_if.as_edges_may_see_it()
                ),
                lambda: self.what_if.observed.doubts,
            ),
            self._drain_costs,
            DashboardFeed(self._cluster),
            self._server_tables,
            ServerHistoryApi(context, plans, self._server_history, self.members),
            QueryRate(context, plans),
            SpanExport(context, publisher),
            ConfigApi(context.node, plans),
            # Overrides
            self.drain,
            self._server_waits,
            self.overrides,
            self.witnesses,
            self.failback,
            self._override_api,
            self.pauses,
            PauseApi(context, plans, self.members, self.overrides),
            self.maintenance,
            MaintenanceApi(
                context, plans, publisher, self.members, self.overrides, self.maintenance
            ),
            self.drills,
            # Health
            self.capacity,
            self.spillover,
            # The certificates come before the probes, which use their keys.
            self.certificates,
            self.automatic_certificates,
            self.domains,
            DomainFeed(plans, publisher, self.domains),
            self.http_challenges,
            self._domains_api,
            passwords,
            self.regions.names,
            self.regions,
            self.services,
            self.claims,
            self.leaders,
            self.servers,
            self.primaries,
            self.serving,
            TunnelMonitor(context, plans, publisher),
            self._load_reports,
            self._name_servers,
            *self._probes,
            self._forwarded_hosts,
            self._forwarded_hosts.probes,
            self._first_checks(),
            self.breakers,
            # State that workers and nodes share
            self._old_workers,
            SharedLimits(context, plans, publisher, self.members),
            self.server_limits,
            SessionSync(context, plans, publisher),
            self.store,
            # Servers at a region node, zones at an edge
            ServersApi(self._registry, self._scaler.peers if self._scaler else tuple),
            ScalingApi(self._scaler),
            *self._role_specific_components(),
        ]

    def awaits_servers(self, now: float) -> bool:
        """Return `Status.awaits_servers`."""
        return self._registry is not None and self._registry.awaits_first_rows(now)

    def _first_checks(self) -> FirstChecks:
        monitors = (self.regions, self.services, self.servers)
        probes = [monitor.probes for monitor in monitors]
        return FirstChecks(
            self.regions.names,
            self._discovery,
            self.awaits_servers,
            probes,
            self.evidence_changed.send,
        )

    def _availability(self) -> Sequence[Component]:
        """Return the components that count requests for reports, and at an edge keep the sums."""
        context, plans, members = self._context, self.plans, self.members
        sums = RequestSums(context, plans, self._publisher)
        if context.role == "region":
            return [sums, ReportApi(context, plans, None, self._history, self._history_api)]
        outages = OutageMonitor(context, plans, members, self.regions.health)
        archive = AvailabilityArchive(context, members, outages, sums.counter)
        api = ReportApi(context, plans, archive, self._history, self._history_api)
        copying = PageServer(context, members, archive), SumsReplication(context, members, archive)
        return [sums, outages, archive, *copying, api]

    def _role_specific_components(self) -> Sequence[Component]:
        """Return the components that only edges have, or only region nodes."""
        if self._discovery is None or self._registry is None or self._scaler is None:
            return [
                ClientMoves(self.plans, self._publisher),
                self.plans.recent,
                FloodControl(self._context, self._publisher),
                self.dnssec_keys,
                *self.updates.components,
                self.signing,
                *self._issuers(),
                DomainConflicts(self.domains),
                PrefixTables(self.plans, self._publisher, self._context.cache),
            ]
        sign_on = SignOnMonitor(self._precheck.sign_on)
        return [self._discovery, self._registry, self._scaler, ServerHostNames(), sign_on]

    def _issuers(self) -> Sequence[Component]:
        """Return the components that order certificates. They share the edge's account."""
        context, plans, members = self._context, self.plans, self.members
        dns = DnsChallenges(context, plans, self.updates)
        own = CertificateIssuer(context, plans, members, self.automatic_certificates, dns)
        domains = DomainIssuer(
            context,
            plans,
            self._publisher,
            members,
            self.domains,
            own.account,
            self.http_challenges,
            dns,
        )
        self._domains_api.repeated.connect(domains.check_soon)
        return [own, domains]

    def _build_node_monitors(self) -> None:
        """Build the components that watch this node's processes and host, and the prober."""
        context = self._context
        self.workers = WorkerMonitor(context)
        self._publisher.on(FailedTasks, self.workers.take_failures)
        self._host = HostMonitor(context, self.plans)
        self.presence = NodePresence(self.plans, self.members)
        self.prober: Prober | RemoteProber

        # A node without workers is a single process, so it sends its probes itself.
        if context.workers:
            prober_slot = len(context.scoreboard.workers) + 1
            self.prober = RemoteProber(partial(self.workers.take_failures, prober_slot))
        else:
            self.prober = Prober()

    def _build_monitors(self, restarts: int) -> None:
        """Build the components that check health, and so provide the evidence for the Status."""
        context = self._context
        publisher = self._publisher
        plans = self.plans
        probe = self.prober.probe
        probe_region = with_nat64(probe, lambda: self.regions.names.nat64_prefix)

        self.regions = RegionMonitor(
            context, plans, publisher, self.members, self.view_changed.send, probe_region
        )
        self.services = ServiceMonitor(context, plans, self.regions, self.members, probe_region)
        self.claims = ClaimSync(
            context,
            plans,
            self.members,
            self.store.watchers,
            lambda: publisher.status,
            self.evidence_changed.send,
        )
        self.leaders = LeaderMonitor(context, plans, self.regions, self.services)
        self._load_reports = LoadReports(context.scoreboard, publisher, self._server_stats)
        self.servers = ServerMonitor(publisher, probe, self._server_stats, self._load_reports.add)
        self.primaries = PrimaryMonitor(context, self.members, self.servers)
        self.serving = ServingMonitor(self.members, self.servers)
        self.capacity = CapacityMonitor(plans)
        self.spillover = SpilloverMonitor(
            context, plans, publisher, self.regions, self.servers, self.members, is_idle_standby
        )
        self.server_limits = ServerLimits(
            context, plans, self.members, self.spillover.passive_health
        )
        self.breakers = BreakerControl(restarts, publisher, self.evidence_changed.send)
        self._name_servers = NameServerMonitor(
            context, plans, self.members, lambda: self.regions.health.isolated, probe
        )
        self._forwarded_hosts = ForwardedHostMonitor(plans, probe)

        monitors = (self.regions, self.services, self.servers, self._name_servers)
        self._probes = [monitor.probes for monitor in monitors]

    def _server_stats(self, key: ServerKey) -> ServerStats:
        return NOTHING if self._traffic is None else self._traffic.of(key)

    def _server_health(self) -> Mapping[ServerKey, tuple[str, float | None]]:
        rows = self.servers.rows()
        return {ServerKey.parse(key): (str(row.state), row.age_s) for key, row in rows.items()}

    def _build_operations(self, restarts: int) -> None:
        """Build the components for overrides, reloads, certificates, zones and servers."""
        context = self._context
        publisher = self._publisher
        plans = self.plans
        members = self.members
        evaluate = self.evidence_changed.send
        is_cold_start = not (restarts or context.old_workers)

        self.overrides = OverrideControl(
            context,
            plans,
            publisher,
            members,
            evaluate,
            failing_checks=lambda: self.regions.failing() | self.servers.health.failing(),
        )
        self.witnesses = Witnesses(
            context, plans, publisher, members, self.store.signer, self.overrides, evaluate
        )
        self.failback = FailbackMonitor(
            context,
            plans,
            members,
            self.overrides,
            regions=self.regions,
            checks=self.services.health,
            servers=self.servers,
            witnesses=self.witnesses,
            is_cold_start=is_cold_start,
        )
        self.what_if = WhatIf(
            plans,
            publisher,
            self.overrides,
            self.regions,
            self.leaders,
            self.failback.last_resort,
            self.claims,
        )
        self._old_workers = OldWorkerFeed(context, publisher)
        self.drain = DrainProgress(
            context, plans, publisher, members, self._old_workers, self.serving
        )
        self._server_waits = ServerWaits(
            context,
            plans,
            publisher,
            members,
            self.servers,
            self._server_stats,
            self._old_workers,
            self.drain,
        )
        self.drills = DrillControl(context, publisher, members, self.overrides.overrides)
        self.pauses = PauseControl(
            context,
            publisher,
            members,
            self.overrides.overrides,
            self.servers,
            self.services,
            self._old_workers,
        )
        self.maintenance = MaintenanceControl(
            context, plans, members, self.overrides, self.servers.health, self.services
        )
        self._precheck = ServerPreCheck(context, plans, publisher, self.prober)
        self.signing = ZoneSigning(
            context,
            plans,
            publisher,
            self.dnssec_keys,
            self.regions.names,
            self._zone_updates,
            evaluate,
        )
        self.dnssec_keys.signing = self.signing
        self.start_wait = StartWaitControl(
            context,
            plans,
            members,
            self.store.sync.left_values,
            evaluate,
            is_cold_start=is_cold_start,
        )
        self.reloads = Rollout(
            context,
            plans,
            self._precheck,
            ClientWatch(plans, publisher, self.spillover.delivered, members),
            self.workers,
            self.regions,
            members,
            self.signing.sign_config,
            self.start_wait,
        )
        self.certificates = CertificateWatcher(
            context.node,
            plans,
            (
                publisher.keys,
                self.prober.certify,
                lambda keys: publisher.keep(TLS_FILES, files_in_use(keys)),
            ),
            self._probes,
            self._last_tls_files,
        )
        self.automatic_certificates = AutomaticCertificates(
            context, plans, members, self.certificates, self.regions
        )
        self.domains = DomainStore(context, plans, members, is_new_start=is_cold_start)
        plans.domains = lambda: self.domains.domains
        self._domains_api = DomainsApi(context, self.domains)
        self.http_challenges = HttpChallenges(
            context, plans, publisher, members, self.domains, evaluate
        )
        self.updates = UpdateControl(
            context, plans, publisher, evaluate, members, self.signing, self.reloads.outdated
        )

        self._discovery: ServerDiscovery | None = None
        self._registry: ServerRegistry | None = None
        self._scaler: Autoscaler | None = None
        if self._traffic is not None:
            self._discovery = ServerDiscovery(context, plans)
            self._registry = ServerRegistry(
                context,
                plans,
                publisher,
                self.servers,
                self._traffic,
                members,
                is_new_start=is_cold_start,
            )
            views = PoolViews(
                plans, publisher, self._registry, self._traffic, self.overrides.servers
            )
            self._scaler = Autoscaler(
                context, self._registry, views, members, self.serving, self._old_workers
            )

    def _zone_updates(self) -> Mapping[str, ZoneUpdates]:
        return self.updates.zones()

    def _build_cluster_views(self) -> None:
        """Build the components that show problems, alerts, status and history to operators."""
        context = self._context
        publisher = self._publisher
        plans = self.plans
        members = self.members
        registry = self._registry

        self._traffic_monitor = TrafficMonitor(
            context,
            plans,
            publisher,
            self.spillover.node_spillover,
            self._traffic,
            members,
            self.overrides.region_weights,
        )
        self._problems = ProblemList(
            context,
            plans,
            publisher,
            self.all,
            members,
            out_of_service=lambda: self.overrides.taken_out() | self.presence.stopped(),
            overrides=self.overrides.active,
            being_installed=lambda: {*self.regions.new, *self.automatic_certificates.waiting},
            stays=lambda: self.spillover.stays(self.what_if.drained_spares),
        )
        self._alerts = AlertManager(
            context, plans, self._problems, members, self._traffic_monitor.pages
        )

        self._history = History(context, members)
        self._problem_events = ProblemEvents(context, self._problems)
        self._history_api = HistoryApi(
            context, plans, self._history, self._problem_events, self.overrides.overrides
        )
        self._cluster = ClusterMonitor(
            context,
            plans,
            self.what_if.current,
            self.regions,
            self.servers,
            members,
            self.overrides.overrides,
            self._problems,
            self._history,
            self._alerts.active_silences,
        )
        self._alerts.known_impact = self._cluster.known_impact
        self._client_map = ClientMap(context, plans, members, self.what_if.current)
        self._cluster.steering_version = self._client_map.version
        self._server_tables = ServerTables(
            context,
            plans,
            self.regions,
            registry,
            self._traffic,
            members,
            self._cluster.is_reporting,
        )

        self._drain_costs = DrainCosts(plans, self.what_if)
        self._override_api = OverrideApi(
            context,
            plans,
            self.what_if.facts,
            self.overrides,
            OverridePreviews(
                context,
                plans,
                members,
                self.what_if,
                self._client_map,
                self._cluster,
                self._drain_costs,
            ),
            self.serving,
            leaders=self.leaders.known,
            remote_servers=self._server_tables.servers_elsewhere,
            server_tables=self._server_tables.fetch,
            failing=self.what_if.failing,
            evidence=RequestEvidence(self.what_if, self._history_api.hidden_problems),
        )
