"""Judges whether a cluster could do without one of its regions.

Each check has three outcomes. Missing evidence is neither a success nor a finding: a parent zone
that doesn't answer says nothing about the delegation, and so is `Unchecked`.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property

from gslb.common.text import some_names
from gslb.config.compile.shared_hosts import regions_by_address
from gslb.config.requests.table import RouteTable, route_tables
from gslb.config.schema.alerts import traits_of
from gslb.config.schema.config import Config
from gslb.config.validate.route_differences import route_differences
from gslb.control.overrides.preview_responses import OverridePreview
from gslb.control.preflight.models import ServiceTakeover, TakeoverFacts, ZoneServers
from gslb.control.preflight.takeover import public_tcp_listeners, requested_hosts
from gslb.control.rollout.models import TargetResult
from gslb.control.status.cluster_responses import ClusterResponse
from gslb.http.request import Request
from gslb.model import OverrideTarget, Plan
from gslb.model.regions import family_of
from gslb.steering.restrictions import follows_leader
from gslb.tools.drill.admin import DrilledEdgeStatus
from gslb.tools.drill.switchover import Switchover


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
        self.switchover = Switchover(config, plan, region, self._moving)

    def cluster(self, status: DrilledEdgeStatus) -> Outcomes:
        findings = list(state_findings(status))
        for alert in status.alerts:
            if alert.has_fired and (alert.level == "page" or traits_of(alert.rule).blocks_drills):
                text = f"an alert is active: {alert.rule} {alert.subject}"
                is_ticket = alert.level != "page"  # a page would end the drill at once
                findings.append(PreflightFinding(f"alert/{alert.rule}", text, can_accept=is_ticket))
        yield from findings
        if not findings:
            yield Checked("all regions are up, and no alert pages")

    def failover(self, preview: OverridePreview) -> Outcomes:
        """Check that the clients of each service may move, and have somewhere to go."""
        violation = preview.violation_as_standby if self.switchover.led else preview.violation
        if violation:
            yield PreflightFinding("safety", violation, can_accept=False)
        for takeover in self._facts.services:
            name = takeover.name
            if follows_leader(self._plan.services[name].chain) and not takeover.has_clients:
                yield Unchecked(f"{name} follows its leader, which a drill doesn't switch")
            elif not takeover.receivers:
                text = f"no other region would get the clients of {name}"
                yield PreflightFinding(f"no-standby/{name}", text)

    def active_passive(self, *, is_dry_run: bool) -> Outcomes:
        """Keep a live drill from the services that only a switchover may move (rules 27 and 34)."""
        led, manual = self.switchover.led, self.switchover.manual
        if is_dry_run:
            if names := [*led, *manual]:
                yield Unchecked(f"the standby's data for {some_names(names)}, and writes to it")
            return
        remedy = "Make a planned switchover instead: --dry-run prints its steps"
        for name in led:
            text = f"{self._region} leads {name}, and a drill moves no database. {remedy}"
            yield PreflightFinding(f"leader/{name}", text, can_accept=False)
        for name in manual:
            text = (
                f"{name} has a manual failback, and what its users write to the standby during "
                f"a drill would be lost. {remedy}"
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
        by_target = _by_target(results)
        for region in self._receivers:
            served = []
            for service in self._received_by(region):
                for host in self._hosts(service):
                    drill = self._config.services[service.name].drill
                    page = host + drill.path
                    at_home = by_target.get(f"{self._region}/{service.name}/{host}", [])
                    there = by_target.get(f"{region}/{service.name}/{host}", [])
                    failed = [result for result in there if not result.ok]
                    if worse := [result for result in failed if _is_worse(result, at_home)]:
                        text = f"{region} ({worse[0].target}) fails for {page}: {worse[0].reason}"
                        yield PreflightFinding(f"response/{region}/{service.name}", text)
                    elif self._was_challenged(region, host, drill.path, there):
                        yield Unchecked(
                            f"{page} in {region}: it needs a login; set the service's `drill.path` "
                            "to a path with `auth: none`"
                        )
                    elif failed:
                        body = " and `drill.body`" if drill.body else ""
                        yield Unchecked(
                            f"{page} fails in {region} ({failed[0].reason}), but also in "
                            f"{self._region}; check the service's `drill.path`{body}"
                        )
                    elif not there:
                        yield Unchecked(f"{page} in {region}: the edge has no route to it")
                    elif self._may_forward_probe(service.name, region):
                        yield Unchecked(
                            f"{page} in {region}: another balancer may have forwarded the request "
                            "to the leader"
                        )
                    else:
                        served.append(page)
            if served:
                yield Checked(f"{region} serves {some_names(served)}")

    def _was_challenged(
        self, region: str, host: str, target: str, results: Sequence[TargetResult]
    ) -> bool:
        """A redirect to the sign-in page passes the probe, although no server has seen it."""
        if region not in self._tables or not any(one.ok or one.has_replied for one in results):
            return False
        request = Request(b"GET", host, target.encode(), b"", b"")
        return self._tables[region].login_route(request) is not None

    def _may_forward_probe(self, service: str, region: str) -> bool:
        """Our own nodes don't, because the probe is marked as a health check."""
        has_own_addresses = region in self._config.services[service].addresses
        is_external = region not in self._config.balancers or has_own_addresses
        return is_external and follows_leader(self._plan.services[service].chain)

    def _received_by(self, region: str) -> list[ServiceTakeover]:
        return [service for service in self._moving if region in service.receivers]

    # TCP listeners

    def tcp_targets(self) -> list[str]:
        """Return what `tcp_listeners` needs."""
        needed = self._needed_ports()
        return sorted(
            {f"{one}:{port}" for port, region in needed for one in (self._region, region)}
        )

    def _needed_ports(self) -> list[tuple[int, str]]:
        """Pair each public port with its receivers. Only an address of its own names a service."""
        shared = self._plan.regions[self._region]
        owners = defaultdict[str, list[ServiceTakeover]](list)
        for service in self._facts.services:
            for address in self._config.services[service.name].addresses.get(self._region, ()):
                if address not in (*shared.ipv4, *shared.ipv6):
                    owners[address].append(service)
        needed = {
            (port, region)
            for host, port in public_tcp_listeners(self._config, self._plan, self._region)
            for service in owners.get(host, self._moving)
            for region in service.receivers
        }
        return sorted(needed)

    def _tcp_ports(self, region: str) -> list[int]:
        return sorted({port for _, port in public_tcp_listeners(self._config, self._plan, region)})

    def tcp_listeners(self, results: Iterable[TargetResult]) -> Outcomes:
        """Check each public port at the regions that would get its clients."""
        by_target = _by_target(results)
        for port, region in self._needed_ports():
            name = f"tcp/{region}/{port}"
            at_home = by_target.get(f"{self._region}:{port}", [])
            there = by_target.get(f"{region}:{port}", [])
            failed = [result for result in there if not result.ok]
            families = {family_of(result.target) for result in at_home if result.ok}
            if region in self._config.balancers and port not in self._tcp_ports(region):
                yield PreflightFinding(name, f"{region} has no public TCP listener on port {port}")
            elif worse := [result for result in failed if family_of(result.target) in families]:
                text = f"{region} ({worse[0].target}) fails for TCP port {port}: {worse[0].reason}"
                yield PreflightFinding(name, text)
            elif reached := [result.target for result in there if result.ok]:
                yield Checked(
                    f"{region} ({some_names(reached)}) accepts connections on TCP port {port}"
                )
            else:
                yield Unchecked(f"TCP port {port} of {region}: the edge can't reach it")

    # Routes

    @cached_property
    def _tables(self) -> dict[str, RouteTable]:
        return route_tables(self._config, self._plan)

    def routes(self) -> Outcomes:
        tables = self._tables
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
                estimated = "an estimated " if part < 1 and not preview.measured else ""
                text = (
                    f"{region} would get {estimated}{rate:,.0f} requests a second, "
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


def _by_target(results: Iterable[TargetResult]) -> dict[str | None, list[TargetResult]]:
    by_target: dict[str | None, list[TargetResult]] = {}
    for result in results:
        by_target.setdefault(result.scope, []).append(result)
    return by_target


def _is_worse(failed: TargetResult, at_home: Sequence[TargetResult]) -> bool:
    """Return whether a failure would be new to clients. Many APIs answer `/` with 404 everywhere."""
    return any(one.ok or (one.has_replied and one.reason != failed.reason) for one in at_home)
