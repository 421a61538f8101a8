"""The safety rules that an override must not break, unless the operator uses --break-glass.

They are evaluated with what this node knows of the regions, without querying other nodes.

A region is failing once its errors are those of an outage, without the wait of `outage.for`, and
until its clients begin to return. Only a drill that is under way waits for `outage.for`, so that a
deployment doesn't fail it. Scanners that ask an idle standby for broken URLs don't count. Without
Redis, a node knows this for only about 30 services of each region.

An override that would be refused if the other regions were failing first waits for their next
reports: see request_evidence.py.

Each service is judged alone. An override goes ahead, with a note, if a working region remains
beside a failing one, or if the remaining regions have reported no recent requests.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import NamedTuple

from gslb.common.text import some_names
from gslb.control.overrides.models import RegionRisks
from gslb.control.overrides.resolution import Facts, resolve
from gslb.control.problems.stays import DrainedSpare
from gslb.health.overrides.index import OverrideIndex
from gslb.health.overrides.kinds import (
    Drain,
    ForceDown,
    Override,
    TakeOut,
    Weight,
    states_in,
    stops_clients,
    weights_in,
)
from gslb.health.overrides.safety_rules import ExclusionReason, SafetyRule, violated_rule
from gslb.health.regions.serving import NodeReport, serving_nodes
from gslb.health.services.leadership import possible_leaders
from gslb.model import (
    Factor,
    Leadership,
    OverrideTarget,
    RegionStatus,
    State,
    Status,
    TrafficWeight,
    service_key,
)
from gslb.model.identifiers import region_of_node
from gslb.model.steering import ClaimReadiness, Claims, RegionClaim, Service
from gslb.steering.claims import with_claim
from gslb.steering.restrictions import fenced_groups, follows_leader
from gslb.steering.spillover import zero_weight_regions
from gslb.steering.traffic_weight import WeightEvidence

# By region: the services with an outage there (rule 24). A region without a fresh report, or
# without requests, is missing.
FailingServices = Mapping[str, Collection[str]]


class _Exclusions:
    """Which regions take no new clients, given some facts. A name may be a claimed one, or "" for all."""

    def __init__(self, facts: Facts) -> None:
        self._facts = facts

    @cached_property
    def _status(self) -> Status:
        return resolve(self._facts, Status())

    @cached_property
    def _status_if_healthy(self) -> Status:
        regions = dict.fromkeys(self._facts.regions, RegionStatus(State.UP))
        return resolve(replace(self._facts, regions=regions, services={}), Status())

    def by_override(self, region: str, name: str) -> ExclusionReason | None:
        """Return why a region would take no new clients even if it were healthy."""
        status = self._look_up(self._status_if_healthy, region, name)
        if status.forced is State.DRAINING:
            return ExclusionReason.DRAINED
        if status.forced is State.DOWN:
            return ExclusionReason.FORCED_DOWN
        return None if status.traffic_weight.weight.value else ExclusionReason.ZERO_WEIGHT

    def of(self, regions: Iterable[str], name: str = "") -> dict[str, ExclusionReason]:
        """Return those of `regions` that take no new clients, each with the reason."""
        reasons = {}
        for region in regions:
            if reason := self.by_override(region, name):
                reasons[region] = reason
            elif self._look_up(self._status, region, name).state is State.DOWN:
                reasons[region] = ExclusionReason.UNHEALTHY
        return reasons

    def are_all_unavailable(self, regions: Iterable[str], name: str) -> bool:
        return all(self.of([region], name) for region in regions)

    def are_all_taken_out(self, regions: Iterable[str], name: str) -> bool:
        return all(self.by_override(region, name) for region in regions)

    def claims_of(self, name: str) -> Claims:
        return self._status.claims.get(name, ())

    def weights(self, regions: Iterable[str], name: str) -> dict[str, float]:
        """Return the traffic weight of each region; 0 unless it is a first choice for new clients."""
        statuses = {region: self._look_up(self._status, region, name) for region in regions}
        return {
            region: min(1.0, one.traffic_weight.in_dns)
            if one.state in {State.UP, State.UNKNOWN}
            else 0.0
            for region, one in statuses.items()
        }

    def _look_up(self, status: Status, region: str, name: str) -> RegionStatus:
        claim = next((one for one in status.claims.get(name, ()) if one.region == region), None)
        service = self._facts.plan.service_of(name) if claim else name
        of_service = status.of(service, region) or RegionStatus(State.UNKNOWN)
        if claim is None:
            return of_service
        weight = Factor(of_service.traffic_weight.weight.value * claim.weight)
        return replace(with_claim(claim, of_service), traffic_weight=TrafficWeight(weight))


class _Choice(NamedTuple):
    """The regions among which some clients of a service choose: all its regions, or a fence's.

    Attributes:
        name: The service, or a claimed name.
        failing: The regions that are known to fail its requests.
        before: The `weights` of the regions without the new override.
        after: The same with it.
    """

    name: str
    failing: set[str]
    before: dict[str, float]
    after: dict[str, float]

    @property
    def remaining(self) -> set[str]:
        return {region for region, weight in self.after.items() if weight}

    @property
    def lowers_a_weight(self) -> bool:
        return any(weight < self.before[region] for region, weight in self.after.items())

    def may_gain_clients(self, region: str) -> bool:
        return self.lowers_a_weight or self.after[region] > self.before[region]


@dataclass(frozen=True)
class SafetyCheck:
    """Checks a new override against the current state of the cluster.

    Create an instance for each request, and call `violation`. Each `_check_…` method returns a
    message if the `proposed` overrides break its rule, and None otherwise.

    Attributes:
        facts: The current ones.
        proposed: The overrides that would be active with the new one.
        rules: The key `safety` of the configuration.
        leaders: The leaders, by service.
        failing: What the regions report about their requests. Their checks may pass all the same.
        proposed_evidence: What takes the place of `facts.evidence`, if the override changes that.
    """

    facts: Facts
    proposed: Sequence[Override]
    rules: Sequence[SafetyRule]
    leaders: Mapping[str, Leadership]
    failing: FailingServices
    proposed_evidence: Mapping[str, WeightEvidence] | None = None

    def violation(self, new: Override) -> str | None:
        """Return the message of the first rule that this override would break, if any.

        For a pool or a server, both sets of overrides must be those of `with_lost_pools`. So a
        server's override breaks a rule only if it is the last usable one, and its pool's would.
        """
        target = new.parsed_target
        if target.pool or not stops_clients(new):
            may_move_clients = stops_clients(new) or isinstance(new, Weight)
            return (
                self._check_failing_regions(self._protected_services(), target)
                if may_move_clients
                else None
            )
        if isinstance(new, Drain):
            claims = self._claims_against_drain(target)
            if len(claims) < len(self.facts.claims):
                return replace(self, facts=replace(self.facts, claims=claims)).violation(new)

        services = list(self._protected_services())
        return (
            self._check_configured_rules(target)
            or self._check_fences(services)
            or self._check_leaders(new)
            or self._check_last_region(services, target)
            or self._check_failing_regions(services, target)
        )

    def risks(self) -> RegionRisks:
        """Return the failing regions that may gain clients, and those whose state is an assumption."""
        if self.facts.claims:  # a service stands for its claimed names, which may be thousands
            return replace(self, facts=replace(self.facts, claims={})).risks()
        failing: dict[str, set[str]] = {}
        unchecked = set[str]()
        reporting = self.failing.keys()
        doubtful = [
            service
            for service in self.facts.plan.services.values()
            if self._failing_regions(service) or not service.region_names <= reporting
        ]
        for choice in self._choices(doubtful):
            for region in choice.remaining & choice.failing:
                if choice.may_gain_clients(region):
                    failing.setdefault(region, set()).add(choice.name)
            others = choice.remaining - choice.failing
            if choice.lowers_a_weight and others.isdisjoint(reporting):
                unchecked |= others
        return RegionRisks(
            {one: sorted(failing[one]) for one in sorted(failing)}, sorted(unchecked)
        )

    @cached_property
    def _before(self) -> _Exclusions:
        return _Exclusions(self.facts)

    @cached_property
    def _after(self) -> _Exclusions:
        evidence = self.proposed_evidence or self.facts.evidence
        return _Exclusions(replace(self.facts, overrides=self.proposed, evidence=evidence))

    def _claims_against_drain(self, target: OverrideTarget) -> dict[str, Claims]:
        """Return the claims that may block a drain, by name.

        A name without another ready region doesn't: its clients stay, and a tenant could block any
        drain with it. `DrainCost.stranded_names` lists such names. But if a ready region is drained
        already, or has the weight 0, the clients could return to that one.
        """

        def is_withheld(name: str, claim: RegionClaim) -> bool:
            is_ready = claim.readiness is not ClaimReadiness.NONE
            reason = self._before.by_override(claim.region, name)
            return is_ready and reason in {ExclusionReason.DRAINED, ExclusionReason.ZERO_WEIGHT}

        return {
            name: claims
            for name, claims in self.facts.claims.items()
            if name == target.service or any(is_withheld(name, claim) for claim in claims)
        }

    def _check_configured_rules(self, target: OverrideTarget) -> str | None:
        """Check the rules under the key `safety` of the configuration."""
        if target.service:  # these rules are about whole regions
            return None
        capacities = {name: region.capacity for name, region in self.facts.plan.regions.items()}
        return violated_rule(self.rules, capacities, self._after.of(self.facts.plan.regions))

    def _check_fences(self, services: Iterable[Service]) -> str | None:
        """Check that every fence keeps a region, since its clients can go nowhere else."""
        for service in services:
            if service.home:
                continue
            for regions, locations in fenced_groups(service).items():
                if self._empties_fence(regions, service.name):
                    unavailable = self._after.of(sorted(regions), service.name)
                    return (
                        f"the fence of {service.name} for {some_names(locations)} would have no "
                        "region left, and its clients would still be sent to "
                        f"{_format_reasons(unavailable)}"
                    )
        return None

    def _empties_fence(self, regions: Collection[str], service: str) -> bool:
        """Return whether the new override takes out the last of these regions.

        A region is the last one if all others are down or taken out. If it is down itself, only
        those that are taken out count.
        """
        if not self._after.are_all_unavailable(regions, service):
            return False
        if self._after.are_all_taken_out(regions, service):
            return not self._before.are_all_taken_out(regions, service)
        return not self._before.are_all_unavailable(regions, service)

    def _check_leaders(self, new: Override) -> str | None:
        """Check that no service loses its leader, since its clients can go nowhere else.

        The health of its region doesn't matter: a leader keeps its clients while it is down, too.
        """
        for service, leadership in self.leaders.items():
            if (
                isinstance(new, ForceDown)
                and len(leadership.passing) + len(leadership.unchecked) > 1
            ):
                continue  # this is how an operator chooses among several leaders
            for region in possible_leaders(leadership):
                if self._before.by_override(region, service):
                    continue
                if not self._after.by_override(region, service):
                    continue
                effect = f"the leader of {service}, and would keep its clients"
                if region == leadership.region:
                    return f"{region} is {effect}: switch over first"
                return f"{region} may be {effect}: see gslb explain"
        return None

    def _check_last_region(self, services: Iterable[Service], target: OverrideTarget) -> str | None:
        """Check that every service keeps a region.

        A service without any would fail open, and send clients to all of its regions again.
        """
        for service in services:
            if service.home or follows_leader(service.chain):
                continue
            # The configuration doesn't tell an operator that only one region claims a name.
            is_claimed_target = service.takes_claims and service.name == target.service
            if len(service.regions) < 2 and not is_claimed_target:
                continue
            regions = [region.name for region in service.regions]
            if self._before.are_all_unavailable(regions, service.name):
                continue
            if self._after.are_all_unavailable(regions, service.name):
                unavailable = self._after.of(regions, service.name)
                return (
                    f"{service.name} would have no region left, and so send clients to all of "
                    f"them: {_format_reasons(unavailable)}"
                )
        return None

    def _check_failing_regions(
        self, services: Iterable[Service], target: OverrideTarget
    ) -> str | None:
        """Check that no clients lose their last region that is not known to fail their requests."""
        # One of the names that are claimed and overridden alike stands for all of them.
        alike = {
            (self.facts.plan.service_of(one.name), self._after.claims_of(one.name) or one.name): one
            for one in (services if any(self.failing.values()) else ())
            if self._failing_regions(one)
        }
        stranded = [choice for choice in self._choices(alike.values()) if self._strands(choice)]
        if not stranded:
            return None
        names = some_names({choice.name for choice in stranded})
        regions = some_names({one for each in stranded for one in each.remaining & each.failing})
        text = f"clients of {names} would be left with {regions}, where their requests fail"
        if not target.service and (own := sorted(self.failing.get(target.region, ()))):
            pair = service_key(own[0], target.region)
            text += (
                f". To move only the clients that fail in {target.region}, use the target {pair}"
            )
        return text

    def _strands(self, choice: _Choice) -> bool:
        """Whether clients leave a working region, and only failing regions have room for them."""
        service = self.facts.plan.service_of(choice.name)
        others = choice.before.keys() - choice.failing
        lowered = {region for region in others if choice.after[region] < choice.before[region]}
        # A region that is down may still have a weight, as during the `failover_delay`.
        working = (one for one in lowered if _health(self.facts, service, one) is not State.DOWN)
        takers = choice.remaining - lowered
        return bool(takers) and takers <= choice.failing and any(working)

    def _failing_regions(self, service: Service) -> set[str]:
        name = self.facts.plan.service_of(service.name)
        return {region for region, names in self.failing.items() if name in names}

    def _choices(self, services: Iterable[Service]) -> Iterator[_Choice]:
        for service in services:
            if service.home or follows_leader(service.chain):
                continue
            regions = service.region_names - zero_weight_regions(service.chain)
            for group in (regions, *map(regions.intersection, fenced_groups(service))):
                before = self._before.weights(group, service.name)
                after = self._after.weights(group, service.name)
                yield _Choice(service.name, self._failing_regions(service), before, after)

    def _protected_services(self) -> Iterator[Service]:
        """Yield the services, and claimed names as services of the regions that claim them."""
        services = self.facts.plan.services
        yield from (each for name, each in services.items() if name not in self.facts.claims)
        for name, claims in self.facts.claims.items():
            if service := services.get(self.facts.plan.service_of(name)):
                claimants = {claim.region for claim in claims}
                regions = tuple(region for region in service.regions if region.name in claimants)
                yield replace(service, name=name, regions=regions)


def drained_spares(
    facts: Facts, failing: FailingServices, service: str, instead_of: str
) -> list[DrainedSpare]:
    """Return the regions of a service that pass their checks, but that an operator has taken out.

    Those with a manual failback are left out, because their data may be stale. So are those of a
    drill, which ends by itself. There are none if a working region other than `instead_of` is in use.
    """
    services = facts.plan.services
    indexes = OverrideIndex(states_in(facts.overrides)), OverrideIndex(weights_in(facts.overrides))
    spares = []
    for region in sorted(services[service].region_names) if service in services else ():
        is_failing = region == instead_of or service in failing.get(region, ())
        if is_failing or _health(facts, service, region) is not State.UP:
            continue
        overrides = [one for index in indexes if (one := index.of_service(service, region))]
        if not any(map(stops_clients, overrides)):
            return []
        if services[service].has_manual_failback_in(region):
            continue
        for override in filter(stops_clients, overrides):
            if isinstance(override, TakeOut | Weight) and not override.lease_id:
                # The end of a region's drain also ends the holds of its other services.
                ends_holds = not override.parsed_target.service and any(
                    one.has_manual_failback_in(region) for one in services.values()
                )
                spares.append(DrainedSpare(region, override, ends_holds))
    return spares


def _health(facts: Facts, service: str, region: str) -> State:
    health = Status(regions=facts.regions, services=facts.services).of(service, region)
    return health.state if health else State.UNKNOWN


def last_node_violation(
    node: str, reports: Mapping[str, NodeReport], active: Iterable[Override]
) -> str | None:
    """Return a message unless another node would serve the region after the drain of `node`.

    Args:
        node: The name of the node.
        reports: Those of its region's nodes.
        active: The overrides. The reports may not show the latest ones yet.
    """
    drained = {node, *(override.target for override in active if isinstance(override, Drain))}
    after = {name: replace(one, is_drained=name in drained) for name, one in reports.items()}
    if serving_nodes(after) - drained:
        return None
    return (
        f"no other node of {region_of_node(node)} is serving, so {node} would keep its clients: "
        "bring one up, or drain the region"
    )


def _format_reasons(reasons: Mapping[str, ExclusionReason]) -> str:
    return ", ".join(f"{name} ({reason})" for name, reason in reasons.items())
