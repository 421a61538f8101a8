"""The safety rules that an override must not break, unless the operator uses --break-glass.

They are evaluated with what this node knows of the regions, without querying other nodes.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

from gslb.common.text import some_names
from gslb.control.overrides.models import OverrideRequest
from gslb.control.overrides.requests import apply_request
from gslb.health.overrides import (
    Drain,
    ExclusionReason,
    Exclusions,
    Override,
    Overrides,
    SafetyRule,
    violated_rule,
)
from gslb.health.regions.serving import NodeReport, serving_nodes
from gslb.health.services.leadership import possible_leaders
from gslb.model import Leadership, OverrideTarget, Plan, State, Status
from gslb.model.identifiers import region_of_node
from gslb.model.steering import ClaimReadiness, Claims, RegionClaim, Service
from gslb.steering.restrictions import fenced_groups, follows_leader


@dataclass(frozen=True)
class SafetyCheck:
    """Checks a new override against the current state of the cluster.

    Create an instance for each request, and call `violation`. It applies the override to a copy of
    the current ones. Each `_check_…` method then returns a message if that copy breaks its rule,
    and None otherwise.

    Attributes:
        plan: The current Plan.
        status: The current Status.
        rules: The key `safety` of the configuration.
        leaders: The leaders, by service.
        current: The overrides without the new one.
        now_ms: The time on the node's clock.
    """

    plan: Plan
    status: Status
    rules: Sequence[SafetyRule]
    leaders: Mapping[str, Leadership]
    current: Overrides
    now_ms: int

    def violation(self, request: OverrideRequest) -> str | None:
        """Return the message of the first rule that this override would break, if any.

        Overrides of servers never break one.

        Raises:
            ChangeRefused: There are too many overrides to add this one.
        """
        target, action = OverrideTarget.parse(request.target), request.action
        if target.pool or not (
            action in {"drain", "down"} or (action, request.percent) == ("weight", 0)
        ):
            return None
        if action == "drain":
            claims = self._claims_against_drain(target)
            if len(claims) < len(self.status.claims):
                narrowed = replace(self, status=replace(self.status, claims=claims))
                return narrowed.violation(request)

        overrides = Overrides("probe")
        overrides.merge(self.current.rows(), self.now_ms)
        apply_request(
            overrides, request.model_copy(update={"lease": None, "duration": None}), self.now_ms
        )
        proposed = Exclusions(overrides, self.now_ms)
        services = list(self._protected_services())
        return (
            self._check_configured_rules(proposed, target)
            or self._check_fences(proposed, services)
            or self._check_leaders(proposed, action)
            or self._check_last_region(proposed, services, target)
        )

    @cached_property
    def _before(self) -> Exclusions:
        return Exclusions(self.current, self.now_ms)

    def _claims_against_drain(self, target: OverrideTarget) -> dict[str, Claims]:
        """Return the claims that may block a drain, by name.

        A name without another ready region doesn't: its clients stay, and a tenant could block any
        drain with it. `DrainCost.stranded_names` lists such names. But if a ready region is drained
        already, or has the weight 0, the clients could return to that one.
        """

        def is_withheld(name: str, claim: RegionClaim) -> bool:
            is_ready = claim.readiness is not ClaimReadiness.NONE
            reason = self._before.reason(claim.region, State.UP, name)
            return is_ready and reason in {ExclusionReason.DRAINED, ExclusionReason.ZERO_WEIGHT}

        return {
            name: claims
            for name, claims in self.status.claims.items()
            if name == target.service or any(is_withheld(name, claim) for claim in claims)
        }

    def _check_configured_rules(self, proposed: Exclusions, target: OverrideTarget) -> str | None:
        """Check the rules under the key `safety` of the configuration."""
        if target.service:  # these rules are about whole regions
            return None
        capacities = {name: region.capacity for name, region in self.plan.regions.items()}
        return violated_rule(
            self.rules, capacities, self._unavailable_regions(proposed, self.plan.regions)
        )

    def _check_fences(self, proposed: Exclusions, services: Iterable[Service]) -> str | None:
        """Check that every fence keeps a region, since its clients can go nowhere else."""
        for service in services:
            if service.home:
                continue
            for regions, locations in fenced_groups(service).items():
                if self._empties_fence(proposed, regions, service.name):
                    unavailable = self._unavailable_regions(proposed, sorted(regions), service.name)
                    return (
                        f"the fence of {service.name} for {some_names(locations)} would have no "
                        "region left, and its clients would still be sent to "
                        f"{_format_reasons(unavailable)}"
                    )
        return None

    def _empties_fence(self, proposed: Exclusions, regions: Collection[str], service: str) -> bool:
        """Return whether `proposed` takes out the last of these regions.

        A region is the last one if all others are down or taken out. If it is down itself, only
        those that are taken out count.
        """
        if not self._are_all_unavailable(proposed, regions, service):
            return False
        if self._are_all_taken_out(proposed, regions, service):
            return not self._are_all_taken_out(self._before, regions, service)
        return not self._are_all_unavailable(self._before, regions, service)

    def _check_leaders(self, proposed: Exclusions, action: str) -> str | None:
        """Check that no service loses its leader, since its clients can go nowhere else.

        The health of its region doesn't matter: a leader keeps its clients while it is down, too.
        """
        for service, leadership in self.leaders.items():
            if action == "down" and len(leadership.passing) + len(leadership.unchecked) > 1:
                continue  # this is how an operator chooses among several leaders
            for region in possible_leaders(leadership):
                if self._is_taken_out(self._before, region, service):
                    continue
                if not self._is_taken_out(proposed, region, service):
                    continue
                effect = f"the leader of {service}, and would keep its clients"
                if region == leadership.region:
                    return f"{region} is {effect}: switch over first"
                return f"{region} may be {effect}: see gslb explain"
        return None

    def _check_last_region(
        self, proposed: Exclusions, services: Iterable[Service], target: OverrideTarget
    ) -> str | None:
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
            if self._are_all_unavailable(self._before, regions, service.name):
                continue
            if self._are_all_unavailable(proposed, regions, service.name):
                unavailable = self._unavailable_regions(proposed, regions, service.name)
                return (
                    f"{service.name} would have no region left, and so send clients to all of "
                    f"them: {_format_reasons(unavailable)}"
                )
        return None

    def _protected_services(self) -> Iterator[Service]:
        """Yield the services, and claimed names as services of the regions that claim them."""
        services = self.plan.services
        yield from (each for name, each in services.items() if name not in self.status.claims)
        for name, claims in self.status.claims.items():
            if service := services.get(self.plan.service_of(name)):
                claimants = {claim.region for claim in claims}
                regions = tuple(region for region in service.regions if region.name in claimants)
                yield replace(service, name=name, regions=regions)

    def _state(self, service: str, region: str) -> State:
        """Return the state of a region for a service or a claimed name."""
        if claims := self.status.claims.get(service):
            ready = {claim.region for claim in claims if claim.readiness is not ClaimReadiness.NONE}
            if region not in ready:
                return State.DOWN
            service = self.plan.service_of(service)
        status = self.status.of(service, region)
        return State.UNKNOWN if status is None else status.state

    def _unavailable_regions(
        self, overrides: Exclusions, regions: Iterable[str], service: str = ""
    ) -> dict[str, ExclusionReason]:
        """Return the regions that take no new clients (of `service`), each with the reason."""
        reasons = {}
        for name in regions:
            state = self._state(service, name)
            if reason := overrides.reason(name, state, service):
                reasons[name] = reason
        return reasons

    def _are_all_unavailable(
        self, overrides: Exclusions, regions: Collection[str], service: str
    ) -> bool:
        return all(self._unavailable_regions(overrides, [region], service) for region in regions)

    def _is_taken_out(self, overrides: Exclusions, region: str, service: str) -> bool:
        """Return whether `overrides` keep new clients from a region, even if it is healthy."""
        return overrides.reason(region, State.UP, service) is not None

    def _are_all_taken_out(
        self, overrides: Exclusions, regions: Iterable[str], service: str
    ) -> bool:
        return all(self._is_taken_out(overrides, region, service) for region in regions)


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
