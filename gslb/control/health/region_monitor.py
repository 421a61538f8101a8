"""Monitors regions: an edge probes all of them, a region node those of health/regions/observers.py.

This module passes the results of probes and the reports of other nodes to health/regions/region_view.py,
which evaluates them. Region nodes of gslb are probed at `/.well-known/gslb`. A region with another
balancer is probed with its own `check`.
"""

import logging
import time
from collections.abc import Callable, Collection, Hashable, Iterator, Mapping
from dataclasses import replace
from urllib.parse import urlsplit

from gslb.common.events import emit
from gslb.common.logs import is_repeat
from gslb.common.nat import HAIRPIN_REMEDY, private_source
from gslb.config.compile.certificate_names import automatic_regions
from gslb.config.compile.region_names import direct_addresses
from gslb.config.compile.shared_hosts import shared_hosts
from gslb.config.schema.config import Config
from gslb.control.cluster.members import Member, Members
from gslb.control.health.address_monitor import AddressMonitor
from gslb.control.health.models import TUNNELS_LEFT, SavedRegions
from gslb.control.health.observed_weights import ObservedWeights
from gslb.control.health.probes import Probes
from gslb.control.health.problems.addresses import address_problems
from gslb.control.health.problems.mirrors import with_mirror_tickets
from gslb.control.health.problems.observers import Disagreements
from gslb.control.health.problems.regions import (
    RegionLosses,
    cluster_capacity_short,
    mass_failures,
    missing_evidence,
    targets_short,
    unconfirmed_regions,
)
from gslb.control.health.problems.restrictions import fences_down
from gslb.control.health.problems.services import UnservedServices
from gslb.control.health.problems.state_changes import StateChanges, flapping_regions
from gslb.control.health.responses import MonitoredRegion, RegionHealthSection
from gslb.control.health.target_names import TargetNames
from gslb.control.plans.component import Plans
from gslb.control.traffic.models import reported_rate
from gslb.health.check import CheckRule, ProbeResult
from gslb.health.probing.prober import for_monitoring
from gslb.health.probing.probes import ProbeTarget
from gslb.health.probing.runner import SendProbe
from gslb.health.regions.address_view import REGION_ADDRESSES
from gslb.health.regions.evidence import OWN_PROBE, Evidence
from gslb.health.regions.last_resort import Fences, last_resort
from gslb.health.regions.observers import region_observers
from gslb.health.regions.probe_options import ProbeOptions
from gslb.health.regions.quorum import SelfReportState
from gslb.health.regions.region_check import RegionCheck
from gslb.health.regions.region_reports import FAILURES, REGION_STATE, VIEW
from gslb.health.regions.region_view import RegionHealth
from gslb.health.regions.serving import ADDRESS_MOVE_S, HEARTBEAT_DELAY_S, may_be_address_move
from gslb.health.regions.slow_probes import PassedProbes, is_overload
from gslb.health.regions.targets import AddressSet, Reach, healthy_fraction, options_of
from gslb.health.regions.uptimes import LostRegions
from gslb.health.tracker import Tracker
from gslb.http.client_address import parse_address
from gslb.http.probe_token import FROM_EDGE, HELD, NOT_HELD
from gslb.model import (
    Plan,
    Region,
    RegionAddresses,
    RegionStatus,
    ServerTls,
    Service,
    State,
    Status,
)
from gslb.model.problems import Aspect, Problem, Subject
from gslb.runtime.coalesced_call import CoalescedCall
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.runtime.publisher import Publisher
from gslb.steering.restrictions import follows_leader, groups_by_key
from gslb.steering.traffic_weight import WeightEvidence

# How long a region counts as new at most. The limit is for a node that has lost its disk, and can't
# tell an outage from an installation.
INSTALLATION_MAX_S = 3600.0


log = logging.getLogger("gslb.control")


class RegionMonitor(Component):
    """Probes the regions, and combines the results with the reports of other nodes.

    The evaluator calls `evaluate` to get the health of every region for the next Status.
    `usable_addresses`, `recovered`, `share_evidence` and `last_resort` derive the rest.

    Args:
        context: The identity of the node.
        plans: Provides the current Plan and configuration.
        publisher: Provides the current Status.
        members: Has the views and self-reports of the other nodes.
        view_changed: Called when an observer's view of the regions has changed.
        probe: Sends one probe; by default, from this process.

    Attributes:
        new: The regions with `certificates: auto` that this node has never seen up, and since when
            it observes them. They can't be up before the edges run, so their problems don't page.
        observers: The regions that probe each region.
        failover_services: All except those with the policy `leader`, whose checks normally fail.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        publisher: Publisher,
        members: Members,
        view_changed: Callable[[], None],
        probe: SendProbe | None = None,
    ) -> None:
        self._plans = plans
        self._publisher = publisher
        self._members = members
        self._view_changed = view_changed
        members.watch(lambda _: view_changed(), VIEW)
        members.watch(self._on_self_report, REGION_STATE)
        self._context = context
        self.health = RegionHealth(
            context.node, ProbeOptions(), context.region or None, members.known, reported_rate
        )
        self.probes = Probes(self.record_probe, self._is_changing, probe=probe)
        self._outages = LostRegions()
        self._weights = ObservedWeights(self.health)
        self._losses = RegionLosses()
        self._disagreements = Disagreements()
        self._unserved = UnservedServices()
        self.new: dict[str, float] = {}
        self.observers: Mapping[str, frozenset[str]] = {}
        self._state_changes = StateChanges()
        self.failover_services: Mapping[str, Service] = {}
        self._fences: Fences = {}
        self._logged_down: set[str] = set()  # the services that the log says have no region
        self._mirrors: frozenset[str] = frozenset()
        self._is_held: Mapping[str, bool] = {}
        self._url_addresses: dict[str, str] = {}  # of the regions whose URL has one
        self._active_passive: set[str] = set()  # the regions of services that are never split
        self.addresses = AddressMonitor(
            self.health, members, REGION_ADDRESSES, Reach(), view_changed
        )
        self.names = TargetNames(context, plans, self._on_lookup)
        self._looked_up: set[str] = set()  # the host names whose results aren't applied yet
        self._apply_lookups_soon = CoalescedCall(self._apply_lookups)

    async def stop(self) -> None:
        self._apply_lookups_soon.cancel()

    def configure(self, plan: Plan) -> None:
        probe = self._plans.config.probe
        self.failover_services = {
            name: service
            for name, service in plan.services.items()
            if not follows_leader(service.chain)
        }
        self._fences = groups_by_key(plan.services.values())
        regions = {
            name: region for name, region in plan.regions.items() if name != self.health.region
        }
        sections = self._plans.config.regions
        # Regions with another balancer have their own check.
        rules = {
            name: section.check for name, section in sections.items() if section.check is not None
        }
        region_options = {name: _region_options(self._plans.config, name) for name in rules}
        self._mirrors = self._plans.config.mirrors
        added = regions.keys() - self.health.names
        automatic = added.intersection(automatic_regions(self._plans.config))
        self.new |= dict.fromkeys(automatic, time.monotonic())
        self.observers = region_observers(plan.regions.values(), self._plans.config.balancers)
        home = self._context.region
        unprobed = {name for name in regions if home and home not in self.observers[name]}
        self.health.configure(tuple(regions), probe, region_options, unprobed)
        self.health.shared_hosts = shared_hosts(self._plans.config)
        self._weights.configure(plan, external=rules.keys(), mirrors=self._mirrors)
        self.addresses.reach.keep(regions)
        self._outages.keep_only(regions)
        hosts = {name: urlsplit(region.url).hostname or "" for name, region in regions.items()}
        self._url_addresses = {name: host for name, host in hosts.items() if parse_address(host)}
        self._active_passive = {
            region.name
            for service in plan.services.values()
            for region in service.regions
            if service.is_active_passive and not region.of_service
        }
        self._set_targets(plan)

    def tell_holds(self, is_held: Mapping[str, bool]) -> None:
        """Let this edge's probes tell these regions whether they are held for any service."""
        if is_held != self._is_held:
            self._is_held = is_held
            self._set_targets(self._plans.plan)

    def _set_targets(self, plan: Plan) -> None:
        """Tell the probe runner which regions and which single addresses to probe."""
        config = self._plans.config
        observations = self.health.observations
        sets = {
            name: self._address_set(plan.regions[name])
            for name in self.health.names
            if config.regions[name].is_probed_by_address
        }
        probed = {name: one.options for name, one in observations.items() if name in sets}
        self.addresses.configure(sets, probed)

        probe_targets: dict[Hashable, ProbeTarget] = {}
        for name, observation in observations.items():
            target = for_monitoring(region_target(config, plan, name, observation.options))
            if self._context.role == "edge":
                mark = {True: HELD, False: NOT_HELD, None: b""}[self._is_held.get(name)]
                target = replace(target, token_suffix=(FROM_EDGE + mark).decode())
            if name not in sets:
                probe_targets[name] = target
                continue
            rule = config.regions[name].check
            for address in sets[name].all:
                probed_address = rule.address if rule is not None and rule.address else address
                key = name if len(sets[name].all) == 1 and rule is None else (name, address)
                probe_targets[key] = replace(target, addresses=(probed_address,))
        self.probes.set_targets(probe_targets)

    def _address_set(self, region: Region) -> AddressSet:
        internal = (*region.internal.ipv4, *region.internal.ipv6) if region.internal else ()
        is_active_passive = region.name in self._active_passive
        return AddressSet(region.name, self.names.addresses(region), internal, is_active_passive)

    def _address_of(self, key: Hashable) -> str:
        """Return the address that a probe's key stands for; "" if the region's URL is probed."""
        if isinstance(key, tuple):
            return str(key[1])
        addresses = self.addresses.health.sets.get(str(key))
        return addresses.all[0] if addresses else ""

    def _on_lookup(self, host: str) -> None:
        self._looked_up.add(host)
        self._apply_lookups_soon.request()

    def _apply_lookups(self) -> None:
        """Probe the current addresses of host names. A region without any address is down.

        Setting the targets takes time for every region, and each of hundreds of download mirrors has a name.
        So it is done once for a burst of lookups, and only if they have changed something.
        """
        plan = self._plans.plan
        now = time.monotonic()
        hosts = self._looked_up
        self._looked_up = set()
        old_sets = self.addresses.health.sets
        affected = [name for name in old_sets if not hosts.isdisjoint(plan.regions[name].names)]
        if any(map(self._has_changed, affected)):
            self._set_targets(plan)
        for name in affected:
            if name not in self.addresses.targets:
                continue
            region = plan.regions[name]
            addresses = self.addresses.health.sets[name]
            if not addresses.deciding:
                reason = (
                    self.names.problem(region)
                    or f"{', '.join(region.names)} has no address that clients can use"
                )
                for _ in range(self.health.observations[name].options.fall):
                    self._record_result(name, ProbeResult(False, reason), now)
            elif addresses.all != old_sets[name].all:
                self._view_changed()

    def _has_changed(self, region: str) -> bool:
        """Return whether a region has new addresses. Their TTL matters only for DNS answers."""
        old = self.addresses.health.sets[region]
        new = self._address_set(self._plans.plan.regions[region])
        return set(new.all) != set(old.all) if region in self._mirrors else new != old

    # Evidence

    def record_probe(self, key: Hashable, probe: ProbeResult, now: float) -> None:
        """Record the result of a probe of a region, or of one of its addresses."""
        name = _region_of(key)
        address = self._address_of(key)
        observation = self.health.observations[name]
        observation.passed.record(probe, now)
        state = (
            self.addresses.targets[name].states[address] if address else observation.tracker.state
        )
        if probe.has_stalled and state is State.UP:
            probe = self.pass_if_overloaded(probe, observation.passed, name, None, now)
        if not probe.ok:
            # An address that has an alternative leaves the answers at once: that moves no client.
            tracker: Tracker | None = observation.tracker
            if address:
                tracker = self.addresses.targets[name].tracker_if_last(address)
            if tracker is not None and self.awaits_address_move(
                name, tracker, HEARTBEAT_DELAY_S, now
            ):
                return

        if not address:
            self._record_result(name, probe, now)
            is_up = probe.ok and self.health.observations[name].tracker.state is State.UP
            if is_up and name in self._url_addresses:
                self.addresses.reach.record_answer(self._url_addresses[name], now)
            return

        targets = self.addresses.targets[name]
        if (
            targets.states[address] is State.UP
            and address in self.addresses.health.sets[name].deciding
            and self._weights.record_probe(name, probe, now)
        ):
            reason = f"{probe.reason}; ignored, because the region seems to be overloaded"
            probe = replace(probe, ok=True, reason=reason)
        result = targets.record_probe(address, probe, now)
        if result is not None:
            self.health.observations[name].abstains = targets.is_out_of_reach
            self._record_result(name, result, now)

    def pass_if_overloaded(
        self, probe: ProbeResult, passed: PassedProbes, region: str, service: str | None, now: float
    ) -> ProbeResult:
        """Turn a failed probe of a target that is up into a success, if it `is_overload`.

        If it were dropped instead, the region would seem silent, and delay the failover of others.
        """
        if not is_overload(probe, passed, self._members.of_region(region, now), service, now):
            return probe
        reason = f"{probe.reason}; ignored, because most clients are still served"
        if not is_repeat("slow_probes", region):
            text = f"checks of {service or 'the balancer'} in {region} time out, but it stays up"
            emit(log, "slow_probes", region, "ignored", text, reason=reason)
        return replace(probe, ok=True, reason=reason)

    def awaits_address_move(
        self, region: str, tracker: Tracker, delay_s: float, now: float
    ) -> bool:
        """Return whether to ignore a failed check, because only one node may have failed.

        Only the failure that would take the target down is ignored. So when the doubt ends, the
        next one decides. See `may_be_address_move` for `delay_s`.
        """
        nodes = [member for member in self._members.known.values() if member.region == region]
        if len(nodes) < 2:
            return False
        since = tracker.defer_failure(now, min(ADDRESS_MOVE_S, self.health.options.grace_period_s))
        if since is None or not may_be_address_move(nodes, since, now, delay_s):
            return False
        if now - since > delay_s and not is_repeat("address_move", region):
            text = f"checks of {region} fail, but its failover waits for up to {ADDRESS_MOVE_S:g} s"
            reason = "a node still serves, and may take over from the one that doesn't"
            emit(log, "address_move", region, "awaited", text, reason=reason)
        return True

    def _record_result(self, name: str, result: ProbeResult, now: float) -> None:
        """Record a result for a whole region, and announce it if this node's view has changed."""
        observation = self.health.observations[name]
        before = observation.ok is None, observation.tracker.state
        if not result.ok:
            observation.has_stalled = result.has_stalled
        self.health.record_probe(name, result.ok, result.reason, result.excerpt, now, result.took_s)
        if (observation.ok is None, observation.tracker.state) != before:
            self._view_changed()
            self._members.own_changed.send()
            if self._mirrors and name not in self._mirrors:
                self._probe_mirrors_if_cut_off()

    def _probe_mirrors_if_cut_off(self) -> None:
        """Probe the download mirrors at once if all other regions fail.

        They show whether this node has lost its network, but their results may be a minute old.
        """
        observations = self.health.observations
        if all(observations[name].ok is False for name in observations.keys() - self._mirrors):
            sets = self.addresses.health.sets
            self.probes.hurry({(name, one) for name in self._mirrors for one in sets[name].all})

    def _on_self_report(self, member: Member) -> None:
        """Probe a region at once if a node of it stops serving.

        Until then, the "up" in the last response counts, because another node may have sent it.
        """
        if member.get(REGION_STATE) is not SelfReportState.UP:
            name = member.region
            sets = self.addresses.health.sets
            addresses = sets[name].all if name in sets else ()
            self.probes.hurry([name, *((name, address) for address in addresses)])

    def _is_changing(self, key: Hashable) -> bool:
        name = _region_of(key)
        address = self._address_of(key)
        address_changing = bool(address) and self.addresses.targets[name].is_changing(address)
        return address_changing or self.health.observations[name].tracker.changing

    def complete(self) -> bool:
        """Return whether every region has been probed."""
        return all(observation.ok is not None for observation in self.health.observations.values())

    def report(self) -> Mapping[str, object]:
        """Return the results of this node's own probes."""
        payload: dict[str, object] = {
            VIEW.name: {name: state.value for name, state in self.health.own_view().items()},
            **self.addresses.report(),
        }
        if failures := self.health.own_failures():
            payload[FAILURES.name] = failures
        return payload

    def round_trips_s(self) -> dict[str, float]:
        """Return the round-trip time to each region that this node probes."""
        return {_region_of(key): seconds for key, seconds in self.probes.round_trips()}

    def failing(self) -> dict[str, str]:
        """Return the regions whose checks fail, with the reasons."""
        results = {name: self.health.by_checks(name) for name in self.health.names}
        return {name: reason for name, (state, reason) in results.items() if state is State.DOWN}

    # Evaluation

    def evaluate(self, now: float, drained: Collection[str] = ()) -> Mapping[str, RegionStatus]:
        """Like `RegionHealth.evaluate`, and log which regions are in their grace period."""
        kept_before = self.health.mass_failure.in_grace_period
        statuses = self.health.evaluate(now, drained)
        self.addresses.evaluate(now)
        self.new = {
            name: since
            for name, since in self.new.items()
            if name in statuses
            and self.health.last_good.get(name) is not State.UP
            and now - since < INSTALLATION_MAX_S
        }
        kept = self.health.mass_failure.in_grace_period
        for name in kept.keys() - kept_before.keys():
            text = f"region {name} is not marked down yet: all regions are failing at once"
            emit(log, "region", name, "grace_period", text, level=logging.ERROR, reason=kept[name])
        for name in (kept_before.keys() - kept.keys()) & statuses.keys():
            state = statuses[name].state.value
            emit(
                log,
                "region",
                name,
                state,
                f"region {name} follows its health checks again: it is {state}",
            )
        return statuses

    def share_evidence(
        self, regions: Mapping[str, RegionStatus], now: float
    ) -> dict[str, WeightEvidence]:
        """Return what decides the traffic weight of each region, given their states with overrides."""
        down: dict[str, set[str]] = {}
        for key in self.addresses.down():
            down.setdefault(key.owner, set()).add(key.address)
        targets = {
            name: healthy_fraction(one.published, down.get(name, set()))
            for name, one in self.addresses.health.sets.items()
        }
        return self._weights.evidence(regions, targets, now)

    def usable_addresses(self, regions: Mapping[str, RegionStatus]) -> dict[str, RegionAddresses]:
        """Return the part of `Status.addresses` for regions.

        If a name can't be resolved, its last addresses are used only while the region is up, since
        they may belong to somebody else by now. If this affects all regions, the fault is probably
        at this node, and is ignored.
        """
        plan = self._plans.plan
        named = [plan.regions[name] for name in self.health.names if plan.regions[name].names]
        usable = {region.name: self.names.addresses(region) for region in named}
        usable |= self.addresses.changed()
        static_only = {
            region.name: RegionAddresses(region.ipv4, region.ipv6)
            for region in named
            if region.name in self.health.observations
            and regions[region.name].state is State.DOWN
            and self.names.problem(region)
        }
        if len(static_only) < len(plan.regions):
            usable |= static_only
        # No answer has the addresses of a download mirror, and each change would discard cached decisions.
        # The front door only needs to know the family by which clients can't reach it.
        for name in self._mirrors & plan.regions.keys():
            current = usable.pop(name, None)
            known = current or plan.regions[name]
            if bool(known.ipv4) != bool(known.ipv6):
                usable[name] = RegionAddresses(lost=6 if known.ipv4 else 4)
            elif current and current.lost:
                usable[name] = RegionAddresses(lost=current.lost)
        return usable

    def recovered(self, regions: Mapping[str, RegionStatus]) -> list[str]:
        """Return the regions that have recovered from an outage, given their health."""
        health = self.health
        states = {name: status.state for name, status in regions.items()}
        agreed = health.agreed | health.without_servers if health.peers else states.keys()
        passing = (name for name, state in health.own_view().items() if state is State.UP)
        return self._outages.observe(states, agreed, passing)

    def find_last_resort(self, status: Status, now: float) -> dict[str, tuple[str, ...]]:
        """Return the regions of last resort for any Status, by this node's probes."""
        return last_resort(self.failover_services.values(), status, self.health, now, self._fences)

    def last_resort(
        self, plan: Plan, status: Status, now: float, served_last: Mapping[str, tuple[str, ...]]
    ) -> Mapping[str, tuple[str, ...]]:
        """Return `Status.last_resort`, and log when a service starts using it or recovers.

        `served_last` has the entries for services with a manual failback, which take precedence.
        """
        current = self.find_last_resort(status, now) | dict(served_last)
        names = current.keys() | self._logged_down
        services = {
            name for name in names if name in plan.services and not plan.services[name].home
        }
        for name in services & (current.keys() - self._logged_down):
            self._logged_down.add(name)
            text = f"no region of {name} is up: clients get the regions of last resort"
            emit(
                log,
                "service",
                name,
                "last resort",
                text,
                level=logging.ERROR,
                regions=", ".join(current[name]),
            )
        self._logged_down &= services
        # A service also loses its entry when the last of its regions stops answering.
        for name in self._logged_down - current.keys():
            results = (status.of(name, region.name) for region in plan.services[name].regions)
            if not self.health.isolated and any(one and one.state is State.UP for one in results):
                self._logged_down.remove(name)
                emit(log, "service", name, "up", f"a region of {name} is up again")
        return current

    def restore(self, saved: SavedRegions) -> None:
        """Restore what `saved_state` returned in this node's last run."""
        last_good = saved.regions
        self.health.restore(last_good)
        self.addresses.restore(saved.region_addresses)
        self.new = {name: since for name, since in self.new.items() if name not in last_good}
        down = {name for name, state in last_good.items() if state is State.DOWN}
        self._outages.restore(down.difference(saved.never_up))
        if saved.uptimes is not None:
            self.health.uptimes.restore(saved.uptimes, time.monotonic(), time.time())

    def saved_state(self) -> SavedRegions:
        """Return the state that must survive a restart. Regions that it omits are new then."""
        known = {
            name: state for name, state in self.health.last_good.items() if name not in self.new
        }
        uptimes = self.health.uptimes.saved_state(time.monotonic(), time.time())
        down = {name for name, state in known.items() if state is State.DOWN}
        never_up = sorted(down - self._outages.seen_up)
        return SavedRegions(known, uptimes, self.addresses.down(), never_up)

    # Problems

    def _nat_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        """Report a running region that may be on this edge's host, and has never answered it."""
        if self._context.region:
            return
        own = snapshot.plan.own_host.address
        for name in self.health.own_failures():
            observation = self.health.observations[name]
            if observation.was_reached:
                continue
            is_running = name in self.health.split or self.health.self_report(name, snapshot.now)
            for address in snapshot.plan.regions[name].ipv4:
                if is_running and own in (address, None) and private_source(address):
                    headline = f"{name} has never answered {{nodes}} at {address}"
                    subject = Subject(region=name, address=address, aspect=Aspect.NAT)
                    yield Problem("health_uncertain", subject, headline, (HAIRPIN_REMEDY,))

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        status = snapshot.status
        is_edge = self._context.role == "edge"
        yield from missing_evidence(
            self.health, status, self.new, is_edge=is_edge, is_starting=snapshot.is_starting
        )
        states = {name: region.state for name, region in status.regions.items()}
        forced = {name for name, region in status.regions.items() if region.forced}
        counts = self._state_changes.update(states, forced, snapshot.now)
        yield from flapping_regions(counts)
        if is_edge:
            problems = self._find_steering_problems(snapshot)
            services = snapshot.plan.services.values()
            yield from with_mirror_tickets(
                problems, self._mirrors, services, status, is_starting=snapshot.is_starting
            )

    def _find_steering_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        """Find the problems that only edges report."""
        status = snapshot.status
        services = snapshot.plan.services.values()

        def count_tunnels(region: str) -> int:
            nodes = self._members.of_region(region, snapshot.now)
            return sum(node.get(TUNNELS_LEFT) for node in nodes)

        yield from self._losses.update(
            status,
            services,
            self.health.restored,
            snapshot.now,
            is_starting=snapshot.is_starting,
            count_tunnels=count_tunnels,
        )
        forced = {name for name, region in status.regions.items() if region.forced}
        delayed = self.health.mass_failure.in_grace_period
        yield from mass_failures({name: delayed[name] for name in delayed if name not in forced})
        yield from unconfirmed_regions(
            [one for one in self.health.unconfirmed if one not in forced]
        )
        yield from self._disagreements.update(self.health)
        yield from self._nat_problems(snapshot)
        threshold = snapshot.rules.capacity_short.below
        installed = {
            name: region for name, region in snapshot.plan.regions.items() if name not in self.new
        }
        yield from cluster_capacity_short(installed, status, threshold)
        yield from targets_short(self._weights.lost_targets.lasting, status, threshold)
        yield from address_problems(self.addresses.health, ignored=self.new)
        yield from self._unserved.update(services, status, self.new, snapshot.now)
        if not snapshot.is_starting:
            yield from fences_down(services, status, self.new)

    # Status and metrics

    def evidence(self) -> dict[str, dict[str, Evidence]]:
        """Return the evidence for each region's status, and the addresses omitted from answers."""
        evidence = self.health.evidence(time.monotonic())
        for name in self.addresses.targets:
            probe = evidence[name][OWN_PROBE]
            message = probe.message + self.addresses.omitted_text(name)
            evidence[name][OWN_PROBE] = replace(probe, message=message)
        return evidence

    def describe(self) -> RegionHealthSection:
        evidence = self.evidence()
        regions = {
            name: MonitoredRegion(
                state=status.displayed_state,
                reason=status.reason + self.addresses.omitted_text(name),
                traffic_weight=status.traffic_weight,
                evidence=evidence.get(name, {}),
                targets=self.addresses.states(name),
            )
            for name, status in self._publisher.status.regions.items()
        }
        return RegionHealthSection(
            isolated=self.health.isolated,
            in_grace_period=dict(self.health.mass_failure.in_grace_period),
            suspect_observers=self.health.suspects,
            regions=regions,
        )

    def gauge(self, put: Callable[..., None]) -> None:
        status = self._publisher.status
        regions = status.regions
        for name, region_status in regions.items():
            put("gslb_region_up", region_status.state is State.UP, region=name)
            put("gslb_region_capacity_ratio", region_status.traffic_weight.total, region=name)
            for state in State:
                put(
                    "gslb_region_state",
                    region_status.displayed_state is state,
                    region=name,
                    state=state.value,
                )
        if not regions:
            return
        for service in self._plans.plan.services.values():
            if service.home:
                continue
            if follows_leader(service.chain):
                if service.name in status.leaders:
                    put(
                        "gslb_service_regions_up",
                        len(status.leaders[service.name].passing),
                        service=service.name,
                    )
                continue
            results = [status.of(service.name, region.name) for region in service.regions]
            up = [result for result in results if result is not None and result.state is State.UP]
            put("gslb_service_regions_up", len(up), service=service.name)


def _region_of(key: Hashable) -> str:
    """Return the region of a probe's key, which is its name, or (name, address)."""
    return str(key[0] if isinstance(key, tuple) else key)


def _region_options(config: Config, name: str) -> ProbeOptions:
    """Return how a region is probed."""
    section = config.regions[name]
    defaults = config.probe.for_mirrors() if section.is_mirror else config.probe
    return defaults if section.check is None else options_of(section.check, defaults)


def region_target(config: Config, plan: Plan, name: str, options: ProbeOptions) -> ProbeTarget:
    """Return the probe target for a region. `plan` must be compiled from `config`."""
    region = plan.regions[name]
    rule = config.regions[name].check or CheckRule(RegionCheck(region=name))
    url = rule.url + urlsplit(region.url).path if rule.url else region.url
    has_tls = url.startswith("https:") or rule.ca is not None or not rule.verify
    tls = ServerTls(verify=rule.verify, ca=rule.ca or config.probe.ca) if has_tls else None
    addresses = direct_addresses(region, plan.services)
    token = token_for(config, plan, name)
    return ProbeTarget(
        rule.check,
        url,
        options.interval_s,
        options.fast_interval_s,
        options.timeout_s,
        tls=tls,
        addresses=addresses,
        own_host=plan.own_host,
        inverted=rule.invert,
        token=token,
    )


def token_for(config: Config, plan: Plan, region: str) -> str:
    """Return the token for probes of a region; "" if another balancer serves it."""
    if plan.probe_tokens and region in config.balancers:
        return plan.probe_tokens[0].decode()
    return ""
