"""Judges whether a cluster could do without one of its regions.

Each check has three outcomes. Missing evidence is neither a success nor a finding: a parent zone
that doesn't answer says nothing about the delegation, and so is `Unchecked`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass

from gslb.common.text import some_names
from gslb.config.compile.shared_hosts import regions_by_address
from gslb.config.schema.config import Config
from gslb.config.validate.access_notes import RouteTable
from gslb.config.validate.route_differences import route_differences
from gslb.control.overrides.previews import OverridePreview
from gslb.control.preflight.models import ServiceTakeover, TakeoverFacts, ZoneServers
from gslb.control.preflight.takeover import requested_hosts
from gslb.control.rollout.models import TargetResult
from gslb.control.status.cluster_responses import ClusterResponse
from gslb.model import OverrideTarget, Plan
from gslb.steering.restrictions import follows_leader
from gslb.tools.drill.admin import DrilledEdgeStatus

# These alerts count even if they don't page: the server that is meant to remain may be the dead one.
REDUNDANCY_RULES = frozenset({"name_server_unreachable", "store_unreachable"})


@dataclass(frozen=True, slots=True)
class PreflightFinding:
    """A reason not to start a drill.

    Attributes:
        name: The value for `--accept`, such as `route/new-york/www.example.com`.
        can_accept: False if the drill could lose data, undo an override, or break a safety rule.
    """

    name: str
    text: str
    can_accept: bool = True
    is_accepted: bool = False


@dataclass(frozen=True, slots=True)
class Checked:
    """Something that is in order."""

    text: str


@dataclass(frozen=True, slots=True)
class Unchecked:
    """Something for which there is no evidence."""

    text: str


Outcomes = Iterator[PreflightFinding | Checked | Unchecked]


def state_findings(status: DrilledEdgeStatus) -> Iterator[PreflightFinding]:
    """Yield what prevents any drill, also a local one."""
    for name, region in status.regions.items():
        if region.state != "up":
            text = f"region {name} is {region.state}: {region.reason}"
            yield PreflightFinding(f"region-down/{name}", text)
    if status.stale:
        yield PreflightFinding("stale", "the node is stale")
    if status.isolated:
        yield PreflightFinding("isolated", "the node is isolated")
    # A drained server doesn't prevent a drill.
    for one in status.overrides:
        if not OverrideTarget.parse(one.target).pool:
            text = f"an override is active: {one.action} {one.target} by {one.author}"
            yield PreflightFinding(f"override/{one.target}", text, can_accept=False)


class PreflightChecks:
    """The checks for the loss of `region`."""

    def __init__(self, config: Config, plan: Plan, region: str, facts: TakeoverFacts) -> None:
        self._config = config
        self._plan = plan
        self._region = region
        self._facts = facts
        self._moving = [service for service in facts.services if service.receivers]
        self._receivers = sorted({name for one in self._moving for name in one.receivers})
        self._regions_at = regions_by_address(config)

    def cluster(self, status: DrilledEdgeStatus) -> Outcomes:
        findings = list(state_findings(status))
        for alert in status.alerts:
            if alert.has_fired and (alert.level == "page" or alert.rule in REDUNDANCY_RULES):
                text = f"an alert is active: {alert.rule} {alert.subject}"
                is_ticket = alert.level != "page"  # a page would end the drill at once
                findings.append(PreflightFinding(f"alert/{alert.rule}", text, can_accept=is_ticket))
        yield from findings
        if not findings:
            yield Checked("all regions are up, and no alert pages")

    def failover(self, preview: OverridePreview) -> Outcomes:
        """Check that the clients of each service may move, and have somewhere to go."""
        if not preview.allowed:
            yield PreflightFinding("safety", preview.violation, can_accept=False)
        for takeover in self._facts.services:
            name = takeover.name
            service = self._plan.services[name]
            if follows_leader(service.chain):
                yield Unchecked(f"{name} follows its leader, which a drill doesn't switch")
            elif not takeover.receivers:
                text = f"no other region would get the clients of {name}"
                yield PreflightFinding(f"no-standby/{name}", text)
            elif service.is_active_passive and takeover.has_clients:
                text = (
                    f"{name} has a manual failback, and what its users write to the standby during "
                    "a drill would be lost. Make a planned switchover instead: see "
                    "docs/howto/drills.md#manual-failback"
                )
                yield PreflightFinding(f"manual-failback/{name}", text, can_accept=False)

    # Responses

    def probe_targets(self) -> list[str]:
        """Return what `responses` needs. The drilled region shows what a good response is."""
        return [
            f"{region}/{service.name}/{host}"
            for service in self._moving
            for host in self._hosts(service)
            for region in (self._region, *service.receivers)
        ]

    def _hosts(self, service: ServiceTakeover) -> list[str]:
        name = service.name
        return requested_hosts(self._plan.services[name], self._config.services[name])

    def responses(self, results: Iterable[TargetResult]) -> Outcomes:
        """Check that the receivers serve each `drill.path`. HTTPS needs a valid certificate."""
        by_target: dict[str | None, list[TargetResult]] = {}
        for result in results:
            by_target.setdefault(result.scope, []).append(result)

        for region in self._receivers:
            served = []
            for service in self._received_by(region):
                for host in self._hosts(service):
                    page = host + self._config.services[service.name].drill.path
                    at_home = by_target.get(f"{self._region}/{service.name}/{host}", [])
                    there = by_target.get(f"{region}/{service.name}/{host}", [])
                    failed = [result for result in there if not result.ok]
                    if worse := [result for result in failed if _is_worse(result, at_home)]:
                        text = f"{region} ({worse[0].target}) fails for {page}: {worse[0].reason}"
                        yield PreflightFinding(f"response/{region}/{service.name}", text)
                    elif failed:
                        yield Unchecked(
                            f"{page} fails in {region} ({failed[0].reason}), but also in "
                            f"{self._region}; check the service's `drill.path`"
                        )
                    elif there:
                        served.append(page)
                    else:
                        yield Unchecked(f"{page} in {region}: the edge has no route to it")
            if served:
                yield Checked(f"{region} serves {some_names(served)}")

    def _received_by(self, region: str) -> list[ServiceTakeover]:
        return [service for service in self._moving if region in service.receivers]

    # Routes

    def routes(self) -> Outcomes:
        tables = {
            name: RouteTable(balancer, self._plan.regions[name], self._plan.services)
            for name, balancer in self._config.balancers.items()
        }
        for region in self._receivers:
            if external := {self._region, region} - tables.keys():
                reason = f"another balancer serves {some_names(external)}"
                yield Unchecked(f"the routes and access rules of {region}: {reason}")
                continue
            findings = dict.fromkeys(
                PreflightFinding(f"{kind}/{region}/{one.name}", f"{one.name}: {region} {text}")
                for one in self._received_by(region)
                for host in (one.name, *self._plan.services[one.name].aliases)
                for kind, text in route_differences(tables[self._region], tables[region], host)
            )
            yield from findings or [Checked(f"{region} has matching routes and access rules")]

    # Capacity

    def remaining_capacity(self, share_min: float) -> Outcomes:
        weights = {name: region.capacity for name, region in self._plan.regions.items()}
        if not all(weights.values()):
            weights = dict.fromkeys(weights, 1.0)
        share = 1 - weights[self._region] / sum(weights.values())
        if share < share_min:
            text = (
                f"{share:.0%} of the capacity would be left, at least {share_min:.0%} is required"
            )
            yield PreflightFinding("min-capacity", text)

    def load(self, preview: OverridePreview, cluster: ClusterResponse) -> Outcomes:
        """Check that each receiver has room for its own requests, and its part of the moved ones."""
        rates = {region.name: region.requests_per_s for region in cluster.regions}
        gains = {one.name: max(0.0, one.share_after - one.share) for one in preview.regions}
        total_gain = sum(gains.values())
        moved_per_s = rates.get(self._region)
        for region in self._receivers:
            capacity = self._plan.regions[region].capacity
            own_per_s = rates.get(region)
            if not capacity:
                yield Unchecked(f"the load of {region}: it has no `capacity`")
            elif not moved_per_s or own_per_s is None:
                yield Unchecked(f"the load of {region}: no requests were measured")
            else:
                part = gains[region] / total_gain if total_gain else 1 / len(self._receivers)
                rate = own_per_s + part * moved_per_s
                text = (
                    f"{region} would get {rate:,.0f} requests a second, "
                    f"and its `capacity` is {capacity:,g}"
                )
                fits = rate <= capacity
                yield Checked(text) if fits else PreflightFinding(f"capacity/{region}", text)

    # What else runs in the region

    def name_servers(self) -> Outcomes:
        for servers in self._facts.zones:
            zone = servers.zone
            if servers.is_delegated is None:
                yield Unchecked(
                    f"the delegation of {zone}: there is no answer from its parent zone"
                )
            if servers.is_delegated is False:
                text = f"the parent zone has no NS records for {zone}"
                yield PreflightFinding(f"delegation/{zone}", text)
            else:
                yield from self._remaining_name_servers(servers)

    def _remaining_name_servers(self, servers: ZoneServers) -> Outcomes:
        zone = servers.zone
        configured = {one for glue in self._config.zones[zone].nameservers.values() for one in glue}
        # One of our own addresses may be silent only for this edge, as behind NAT.
        remaining = [
            address
            for address, answers in servers.answers.items()
            if not self._is_lost(address) and (answers is not False or address in configured)
        ]
        if not remaining:
            text = f"no name server would answer for {zone} without {self._region}"
            yield PreflightFinding(f"name-servers/{zone}", "; ".join((text, *servers.mismatches)))
        elif answering := [address for address in remaining if servers.answers[address]]:
            yield self._located(f"a name server of {zone}", answering)
        elif servers.is_delegated:
            reason = f"the edge has no answer from {some_names(remaining)}"
            yield Unchecked(f"whether a name server of {zone} remains: {reason}")

    def redis(self) -> Outcomes:
        for key, hosts in self._facts.redis_hosts.items():
            if remaining := {host for host in hosts if not self._is_lost(host)}:
                yield self._located(f"a host of `state.{key}`", remaining)
            elif hosts:
                text = f"all servers in `state.{key}` run on hosts of {self._region}"
                yield PreflightFinding(key.replace("_", "-"), text)

    def _is_lost(self, address: str) -> bool:
        return self._region in self._regions_at.get(address, ())

    def _located(self, what: str, addresses: Collection[str]) -> Checked | Unchecked:
        """Say where servers run. One with a host of its own may still be in the region's site."""
        if regions := {name for one in addresses for name in self._regions_at.get(one, ())}:
            return Checked(f"{what} remains in {some_names(regions)}")
        reason = (
            f"the site of {some_names(addresses)} is unknown; one must be outside {self._region}"
        )
        return Unchecked(f"whether {what} remains: {reason}")


def _is_worse(failed: TargetResult, at_home: Sequence[TargetResult]) -> bool:
    """Return whether a failure would be new to clients. Many APIs answer `/` with 404 everywhere."""
    return any(one.ok or (one.has_replied and one.reason != failed.reason) for one in at_home)
