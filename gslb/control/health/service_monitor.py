"""Runs the checks of services in regions (`services.HOST.check` and `tcp_pool`).

A node checks only the regions that it probes, except that a region node checks its `leader` services
everywhere. health/services/ decides which node runs which checks, and evaluates the results. At most
RATE_MAX checks start in a second, so that they never delay the probes of regions. If there are more
checks, their interval grows.
"""

import logging
import math
import resource
import time
from collections.abc import Collection, Hashable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import replace
from typing import cast
from urllib.parse import urlsplit

from gslb.common.events import emit
from gslb.common.text import some_names
from gslb.config.compile.region_names import direct_addresses
from gslb.config.schema.config import Config
from gslb.control.cluster.members import Members
from gslb.control.health.address_monitor import AddressMonitor
from gslb.control.health.models import SavedServices
from gslb.control.health.probes import Probes
from gslb.control.health.problems.addresses import address_problems
from gslb.control.health.problems.services import services_down
from gslb.control.health.region_monitor import RegionMonitor, token_for
from gslb.control.plans.component import Plans
from gslb.health.check import Command, ProbeResult
from gslb.health.probing.prober import for_monitoring
from gslb.health.probing.probes import ProbeTarget
from gslb.health.probing.runner import CONCURRENT_MAX, SendProbe
from gslb.health.regions.address_view import SERVICE_ADDRESSES
from gslb.health.regions.probe_options import ACCEPTED_TIMEOUT_S, ProbeOptions
from gslb.health.regions.serving import HEARTBEAT_DELAY_S, SERVER_CHECK_DELAY_S
from gslb.health.regions.uptimes import LostRegions
from gslb.health.services.probes import (
    NO_SERVER,
    Pair,
    ServiceProbe,
    listener_address,
    service_probe,
    shared,
    tcp_pool_probe,
)
from gslb.health.services.reports import SERVICE_CHECKS
from gslb.health.services.service_view import ServiceHealth
from gslb.model import Leadership, Plan, Region, RegionAddresses, RegionStatus, ServerTls, State
from gslb.model.identifiers import OverrideTarget, service_key
from gslb.model.problems import Problem
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.steering.restrictions import follows_leader, has_manual_failback

RATE_MAX = 100.0  # checks a second: 4 % of a core, and up to 40 % with TLS
RATE = 80.0  # checks a second in a steady state; the rest is for services whose state is changing
# The checks that wait for a frozen region must leave room for those of the others.
IN_FLIGHT_MAX = CONCURRENT_MAX + int(RATE_MAX * ACCEPTED_TIMEOUT_S)
# After a region has returned, its services have this time to pass their own checks.
RECOVERY_S = 20.0

log = logging.getLogger("gslb.control")


class ServiceMonitor(Component):
    """Runs this node's share of the service checks, and merges the results of other nodes.

    Each check tests one service in one region. The evaluator calls `evaluate` for each new Status.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        regions: RegionMonitor,
        members: Members,
        probe: SendProbe | None = None,
    ) -> None:
        self._plans = plans
        self._regions = regions
        self._members = members
        members.watch(lambda _: self._read_votes(time.monotonic()), SERVICE_CHECKS)
        self._is_edge = context.role == "edge"
        self.health = ServiceHealth(context.node, regions.health.region)
        # The probes of regions and servers need file descriptors, too.
        descriptors, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        self.probes = Probes(
            self._record_result,
            self._is_changing,
            concurrent_max=min(IN_FLIGHT_MAX, descriptors // 2),
            rate_max=RATE_MAX,
            probe=probe,
        )
        self._configured_probes: dict[Pair, ServiceProbe] = {}
        self._target_keys: Collection[Hashable] = ()
        self._reachable: dict[str, tuple[str, ...]] = {}  # by region
        self.addresses = AddressMonitor(
            regions.health, members, SERVICE_ADDRESSES, regions.addresses.reach, lambda: None
        )
        # Whether this node's own results have changed since the last evaluation.
        self._has_new_results = False
        self._down_services: set[OverrideTarget] = set()  # at the last evaluation
        # Detects the recovery of a `service@region`, for the setting `failback`.
        self._outages = LostRegions()
        self._region_down_at: dict[str, float] = {}  # within RECOVERY_S
        self.paused: Collection[str] = ()  # the services that may lack a database: see PauseControl
        self.in_maintenance: AbstractSet[str] = frozenset()  # see MaintenanceControl
        self._excused: set[Hashable] = set()  # the checks whose last failure that has hidden
        self._sharing: dict[Pair, list[str]] = {}  # the services that use each check

    def configure(self, plan: Plan) -> None:
        self.health.region = self._regions.health.region
        options = self._regions.health.options
        self._configured_probes = service_probes(self._plans.config, plan, options)
        # Workers must know the leader even without Redis, so this node can't rely on other observers.
        home = self.health.region
        always_checked = {
            (name, region)
            for name, region in self._configured_probes
            if follows_leader(plan.services[name].chain) and (name, home) in self._configured_probes
        }
        # A hold needs most voters, so more of them must check than are chosen in a large cluster.
        if home is None:
            always_checked |= {
                pair
                for pair in self._configured_probes
                if has_manual_failback(plan.services[pair[0]])
            }
        checked_as = {
            pair: checked
            for pair, checked in shared(self._configured_probes).items()
            if pair[1] != home or pair in always_checked
        }
        self.health.configure(
            checked_as,
            {pair: probe.options for pair, probe in self._configured_probes.items()},
            self._regions.observers,
            always_checked,
        )
        self._sharing = {}
        for (service, _), checked in checked_as.items():
            self._sharing.setdefault(checked, []).append(service)
        self._outages.keep_only(service_key(*pair) for pair in checked_as)
        self._reachable = self._find_reachable_addresses()
        self._set_targets()

    def _find_reachable_addresses(self) -> dict[str, tuple[str, ...]]:
        """Return where services are checked in each region that is probed by address."""
        return {name: one.reachable() for name, one in self._regions.addresses.targets.items()}

    def _set_targets(self) -> None:
        """Tell the probe runner which checks this node runs, at intervals that stay within RATE.

        The key of a check is its pair. If the service has several addresses there, one follows.
        """
        plan = self._plans.plan
        checked = {pair: self._configured_probes[pair] for pair in self.health.options}
        probes = {pair: checked[pair] for pair in self.health.observations}
        self.addresses.configure(
            {service_key(*pair): one.addresses for pair, one in checked.items() if one.addresses},
            {service_key(*pair): one.options for pair, one in probes.items() if one.addresses},
        )

        count = sum(len(one.addresses.all) if one.addresses else 1 for one in probes.values())
        interval_min_s = count / RATE
        targets: dict[Hashable, ProbeTarget] = {}
        for pair, probe in probes.items():
            _, region = pair
            if self._lacks_address(region):
                continue  # the region is down, and so are its services
            target = replace(
                for_monitoring(service_target(self._plans.config, plan, region, probe)),
                interval_s=max(probe.options.interval_s, interval_min_s),
                addresses=self.destinations(replace(plan.regions[region], url=probe.url)),
            )
            if probe.addresses is None:
                targets[pair] = target
            else:
                for address in probe.addresses.all:
                    key = (*pair, address) if len(probe.addresses.all) > 1 else pair
                    targets[key] = replace(target, addresses=(address,))
        self._target_keys = tuple(targets)
        self._excused &= targets.keys()
        self.probes.set_targets(targets)

    def _lacks_address(self, region: str) -> bool:
        """Return whether a region is a download mirror without a usable address.

        It must not be checked: the probe would resolve its name, and reach a rejected address.
        """
        return self._reachable.get(region) == () and self._plans.config.regions[region].is_mirror

    def destinations(self, region: Region) -> tuple[str, ...]:
        """Return where a check connects. `region` has the URL of the check."""
        plan = self._plans.plan
        section = self._plans.config.regions[region.name]
        is_same_host = urlsplit(region.url).hostname == urlsplit(section.url).hostname
        direct = direct_addresses(region, plan.services)
        if not (section.targets or is_same_host or direct):
            return ()
        if region.name == self.health.region:
            local = listener_address(region.url, plan.listeners)
            if local is not None:
                return (local,)
        if region.name in self._reachable or not section.is_probed_by_address:
            return self._reachable.get(region.name) or direct
        # This node doesn't probe the region, so it doesn't know which of the addresses work.
        return region.ipv4 or region.ipv6

    def _split(self, key: Hashable) -> tuple[Pair, str]:
        """Return the pair in the key of a check, and the service's own address or ""."""
        service, region, *named = cast("tuple[str, ...]", key)
        own = self._configured_probes[service, region].addresses
        return (service, region), (named or own.all)[0] if own else ""

    # Evidence

    def _record_result(self, key: Hashable, probe: ProbeResult, now: float) -> None:
        pair, address = self._split(key)
        _, region = pair
        observation = self.health.observations[pair]
        probe = self._pass_in_maintenance(key, pair, probe)
        if self._is_expected(pair, probe):
            return
        observation.passed.record(probe, now)
        if probe.has_stalled:
            probe = self._pass_if_overloaded(pair, address, probe, now)
        if address:
            targets = self.addresses.targets[service_key(*pair)]
            result = targets.record_probe(address, probe, now)
            observation.abstains = targets.is_out_of_reach
            if result is None:
                return
            probe = result
        elif region in self._regions.health.observations:
            observation.abstains = self._regions.health.observations[region].abstains
        if observation.abstains or self._awaits_address_move(pair, probe, now):
            return
        if not probe.ok:
            observation.has_stalled = probe.has_stalled
        responded = probe.ok or probe.has_replied
        if self.health.record_probe(pair, probe.ok, probe.reason, now, responded=responded):
            self._has_new_results = True

    def _pass_in_maintenance(self, key: Hashable, pair: Pair, probe: ProbeResult) -> ProbeResult:
        """Let a check pass if its region is there, and shows the page. That of a leader counts."""
        self._excused.discard(key)
        _, region = pair
        if probe.ok or not self.in_maintenance or region not in self._plans.config.balancers:
            return probe
        failover_services = self._regions.failover_services
        if not all(
            one in self.in_maintenance and one in failover_services for one in self._sharing[pair]
        ):
            return probe
        # A command gets the page like any client, so its failure says nothing about the servers.
        if not isinstance(self._configured_probes[pair].check.request(), Command):
            if not probe.failed_while_running:
                return probe
            self._excused.add(key)
        reason = f"{probe.reason}; ignored during the maintenance"
        return replace(probe, ok=True, reason=reason, may_be_overload=False, has_stalled=False)

    def excused_failures(self) -> set[Pair]:
        """Return the services and regions whose last check has only passed for their maintenance."""
        pairs = (self._split(key)[0] for key in self._excused)
        return {(service, pair[1]) for pair in pairs for service in self._sharing[pair]}

    def _is_expected(self, pair: Pair, probe: ProbeResult) -> bool:
        """Return whether to ignore a failed check because of a pause. That of a leader counts."""
        is_down = self.health.observations[pair].tracker.state is State.DOWN
        if is_down or not probe.failed_while_running:
            return False
        _, region = pair
        services = (name for name in self.paused if name in self._regions.failover_services)
        return any(self.health.shared.get((name, region)) == pair for name in services)

    def _pass_if_overloaded(
        self, pair: Pair, address: str, probe: ProbeResult, now: float
    ) -> ProbeResult:
        """See `RegionMonitor.pass_if_overloaded`. Served requests don't show who the leader is."""
        service, region = pair
        observation = self.health.observations[pair]
        state = observation.tracker.state
        if address:
            state = self.addresses.targets[service_key(*pair)].states[address]
        if state is not State.UP or service not in self._regions.failover_services:
            return probe
        return self._regions.pass_if_overloaded(probe, observation.passed, region, service, now)

    def _awaits_address_move(self, pair: Pair, probe: ProbeResult, now: float) -> bool:
        """Return whether to ignore a failed check because of one node. That of a leader counts."""
        service, region = pair
        if probe.ok or service not in self._regions.failover_services:
            return False
        has_reached_server = probe.has_replied and probe.excerpt != NO_SERVER
        delay_s = HEARTBEAT_DELAY_S if has_reached_server else SERVER_CHECK_DELAY_S
        tracker = self.health.observations[pair].tracker
        return self._regions.awaits_address_move(region, tracker, delay_s, now)

    def recheck_leader(self, service: str, leader: Leadership, since: float) -> bool:
        """Probe a service now. Return whether the checks begun after `since` confirm `leader`."""
        is_confirmed = leader.passing == [leader.region]
        for region in leader.checks:
            pair = self.health.shared[service, region]
            keys = {key for key in self._target_keys if self._split(key)[0] == pair}
            self.probes.hurry(keys)
            passing = self.probes.passing_since(keys, since)
            agrees = passing is not None and bool(passing) == (region == leader.region)
            # Where this node has no path, it can only go by the votes of others.
            is_confirmed &= agrees or self.health.is_out_of_reach(pair)
        return is_confirmed

    def _is_changing(self, key: Hashable) -> bool:
        pair, address = self._split(key)
        if address and self.addresses.targets[service_key(*pair)].is_changing(address):
            return True
        observation = self.health.observations[pair]
        return observation.ok is not None and observation.tracker.changing

    def _read_votes(self, now: float) -> None:
        """Read the results of other nodes, and run at once the checks that they put in doubt."""
        if suspect := self.health.read_votes(self._members.known.values(), now):
            by_address = [
                (*pair, address)
                for pair in suspect
                if (addresses := self._configured_probes[pair].addresses)
                for address in addresses.all
            ]
            self.probes.hurry({*suspect, *by_address})

    def report(self) -> Mapping[str, object]:
        if not self.health.options:
            return {}
        return {SERVICE_CHECKS.name: self.health.report(), **self.addresses.report()}

    # Evaluation

    def evaluate(self, regions: Mapping[str, RegionStatus], now: float) -> dict[str, RegionStatus]:
        """Return `Facts.services`, given the health of the regions, and log the changes."""
        if not self.health.options:
            return {}
        if self._has_new_results:  # one report for all changes: a failing region may cause hundreds
            self._has_new_results = False
            self._members.own_changed.send()
        self._read_votes(now)
        observers_changed = self.health.choose()
        reachable = self._find_reachable_addresses()
        if observers_changed or reachable != self._reachable:
            self._reachable = reachable
            self._set_targets()
        self.addresses.evaluate(now)
        region_health = self._regions.health
        # Other hosts can't check the services of a blocked region, so these follow the region.
        checkable = {name: regions[name] for name in regions.keys() - region_health.blocked}
        results = self.health.evaluate(
            checkable, region_health.suspects, isolated=region_health.sees_nothing
        )
        statuses = self.health.statuses(self._regions.failover_services, regions, results)
        self._log_changes(statuses, regions)
        return statuses | dict(self._still_served_over_tcp(checkable))

    def _still_served_over_tcp(
        self, regions: Mapping[str, RegionStatus]
    ) -> Iterator[tuple[str, RegionStatus]]:
        """Yield the services whose TCP pool works in a region that is down for lack of servers.

        Such a region still runs, and only its HTTP pools have decided its state.
        """
        for region in self._regions.health.without_servers & regions.keys():
            for name, service in self._regions.failover_services.items():
                if service.tcp_pool:
                    result = self.result(name, region, None)
                    if result.state is State.UP:
                        yield service_key(name, region), result

    def usable_addresses(self) -> dict[str, RegionAddresses]:
        """Return the part of `Status.addresses` for the services' own addresses."""
        changed = self.addresses.changed()
        if not changed:
            return {}
        return {
            service_key(*pair): changed[service_key(*checked)]
            for pair, checked in self.health.shared.items()
            if service_key(*checked) in changed
        }

    def result(self, service: str, region: str, before: RegionStatus | None) -> RegionStatus:
        """Return the result of a service's check alone: see `ServiceHealth.result`."""
        return self.health.result(
            (service, region), self._regions.health.suspects, before.state if before else None
        )

    def _log_changes(
        self, statuses: Mapping[str, RegionStatus], regions: Mapping[str, RegionStatus]
    ) -> None:
        """Log the changes in one line for each region, except for regions that are down."""
        down_before = self._down_services
        self._down_services = {
            OverrideTarget.parse(key)
            for key, status in statuses.items()
            if status.state is State.DOWN
        }
        changed: dict[tuple[str, bool], list[str]] = {}
        for target in sorted(down_before ^ self._down_services, key=str):
            region = target.region
            if region in regions and regions[region].state is not State.DOWN:
                changed.setdefault((region, target in self._down_services), []).append(
                    target.service
                )
        for (region, is_down), services in changed.items():
            names = some_names(services)
            if is_down:
                reason = statuses[service_key(services[0], region)].reason
                emit(
                    log,
                    "services",
                    region,
                    "down",
                    f"services are down in region {region}: {names}",
                    reason=reason,
                )
            else:
                text = f"services are up again in region {region}: {names}"
                emit(log, "services", region, "up", text, level=logging.INFO)

    def recovered(self, regions: Mapping[str, RegionStatus]) -> list[str]:
        """Return the services with a delayed `failback` that have just recovered, as `service@region`."""
        states = {}
        agreed = []
        passing = []
        members = self._members
        is_only_observer = not members.known and (members.is_connected or not members.has_store)
        for name, service in self._plans.plan.services.items():
            if not 0 < service.failback_s < math.inf or not self.health.options:
                continue
            for region in service.regions:
                if region.name not in regions or regions[region.name].state is not State.UP:
                    continue
                key = service_key(name, region.name)
                is_down = OverrideTarget(region.name, service=name) in self._down_services
                states[key] = State.DOWN if is_down else State.UP
                pair = name, region.name
                own = self.health.observation_of(pair)
                is_up_here = own is not None and own.tracker.state is State.UP
                if is_up_here or own is None:  # not every edge runs every check
                    passing.append(key)
                # When a link opens, the old votes from its other end outvote this node for a moment.
                if is_down and not is_up_here and (is_only_observer or self.health.agreed(*pair)):
                    agreed.append(key)
        return self._outages.observe(states, agreed, passing)

    def restore(self, saved: SavedServices) -> None:
        """Restore what `saved_state` returned in this node's last run."""
        down = frozenset(saved.services).intersection(self.health.options)
        self.health.down = down
        self.addresses.restore(saved.service_addresses)
        # As in `recovered`, the checks of a region that was down say nothing about its services.
        last_good = self._regions.health.last_good
        lost = {pair for pair in down if last_good.get(pair[1]) is not State.DOWN}
        self._outages.restore(
            [service_key(*pair) for pair, checked in self.health.shared.items() if checked in lost]
        )

    def saved_state(self) -> SavedServices:
        """Return the state that must survive a restart."""
        return SavedServices(sorted(self.health.down), self.addresses.down())

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        if not self._is_edge:
            return
        now = snapshot.now
        down_at = {name: at for name, at in self._region_down_at.items() if now - at < RECOVERY_S}
        for name, region in snapshot.status.regions.items():
            if region.state is State.DOWN:
                down_at[name] = now
        self._region_down_at = down_at
        yield from services_down(
            snapshot.plan.services.values(),
            snapshot.status,
            down_at,
            is_starting=snapshot.is_starting,
        )

        # The check of a `leader` service is meant to fail at all addresses but one.
        ignored = {
            owner
            for owner, addresses in self.addresses.health.sets.items()
            if addresses.region in down_at
            or OverrideTarget.parse(owner).service not in self._regions.failover_services
        }
        yield from address_problems(self.addresses.health, ignored)


def service_probes(config: Config, plan: Plan, options: ProbeOptions) -> dict[Pair, ServiceProbe]:
    """Return the check of each service in each of its regions. `options` has the defaults."""
    probes = {}
    ca = config.probe.ca
    for name, section in config.services.items():
        service = plan.services[name]
        for region in service.regions:
            if section.check is not None:
                probes[name, region.name] = service_probe(
                    service, region, section.check, options, ca
                )
            elif service.tcp_pool is not None:
                probes[name, region.name] = tcp_pool_probe(service.tcp_pool, region, options, ca)
    return probes


def service_target(config: Config, plan: Plan, region: str, probe: ServiceProbe) -> ProbeTarget:
    """Return the probe target for such a check, without the addresses to connect to."""
    token = token_for(config, plan, region)
    return ProbeTarget(
        probe.check_with(token),
        probe.url,
        probe.options.interval_s,
        probe.options.fast_interval_s,
        probe.options.timeout_s,
        tls=ServerTls(verify=probe.verify, ca=probe.ca),
        server_name=probe.server_name,
        own_host=plan.own_host,
        inverted=probe.inverted,
        token=token,
        token_suffix=probe.signature(plan.session_secret),
    )
