"""An edge's side of readiness.py: it sends its usual probes once, as some revision defines them."""

import asyncio
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from hashlib import sha256
from itertools import starmap
from typing import NamedTuple

from gslb.config.schema.config import Config
from gslb.control.health.name_servers import name_server_target, name_server_targets
from gslb.control.health.region_monitor import region_target
from gslb.control.health.service_monitor import RATE_MAX, service_probes, service_target
from gslb.control.rollout.models import TargetResult
from gslb.control.rollout.readiness import ROUND_MAX_S
from gslb.control.rollout.server_precheck import ServerPreCheck
from gslb.health.check import ProbeResult
from gslb.health.probing.probes import ProbeTarget
from gslb.health.regions.region_check import RegionCheck
from gslb.health.services.probes import LOOPBACK
from gslb.model import Plan
from gslb.model.findings import ConfigFinding
from gslb.runtime.sockets import split
from gslb.steering.restrictions import follows_leader

# A burst of TLS handshakes must not make the regular health checks time out.
SERVICES_MAX = 60  # in all regions together
SPREAD_MAX_S = 2.0


class ReadinessTarget(NamedTuple):
    """A probe, with its name in messages and in a finding. See TargetResult for the rest."""

    text: str
    subject: tuple[str, ...]
    probe: ProbeTarget
    region: str | None = None
    scope: str | None = None


def readiness_targets(
    config: Config, plan: Plan, regions: Collection[str]
) -> Iterator[ReadinessTarget]:
    """Yield a target for each address of the name servers, of these regions and their services."""
    for server, probe in name_server_targets(config).items():
        text = f"{server.host} at {server.address} ({server.transport})"
        yield ReadinessTarget(text, ("dns", server.address), probe)

    checks = service_probes(config, plan, config.probe)
    for name in sorted(config.balancers.keys() & regions):
        region = plan.regions[name]
        is_by_address = config.regions[name].is_probed_by_address
        published = (*region.ipv4, *region.ipv6) if is_by_address else ()
        internal = (*region.internal.ipv4, *region.internal.ipv6) if region.internal else ()
        target = region_target(config, plan, name, config.probe)
        for probe in at_each(target, (*published, *internal) if published else ()):
            text = f"{name} at {probe.host} ({probe.url})"
            yield ReadinessTarget(text, (name, probe.host), probe, name)
            if probe.tls is not None:
                yield from _certificate_targets(config, plan, name, probe)

        services = sorted(service for service, checked_in in checks if checked_in == name)
        for service in _first_services(services, config):
            check = checks[service, name]
            # A check that begins to find the leader counts as new: it should fail at a standby.
            purpose = ["leader"] if follows_leader(plan.services[service].chain) else []
            addresses = check.addresses.all if check.addresses else published
            for probe in at_each(service_target(config, plan, name, check), addresses):
                text = f"{service} in {name} at {probe.host}"
                subject = name, probe.host, service, *purpose
                yield ReadinessTarget(text, subject, probe, name, service)


def _first_services(services: Sequence[str], config: Config) -> Sequence[str]:
    return services[: max(1, SERVICES_MAX // len(config.balancers))]


def _certificate_targets(
    config: Config, plan: Plan, region: str, probe: ProbeTarget
) -> Iterator[ReadinessTarget]:
    """Repeat a region's probe with the names of its services. No canary sees a failed handshake."""
    services = sorted(name for name, one in config.services.items() if region in one.regions)
    for service in _first_services(services, config):
        host = plan.services[service].public_name
        named = replace(probe, check=RegionCheck(region=region, host=host), server_name=host)
        text = f"HTTPS for {host} in {region} at {probe.host}"
        subject = region, probe.host, service, "tls"
        yield ReadinessTarget(text, subject, named, region, f"{service}/tls")


def own_dns_target(config: Config, edge: str, listen: Sequence[str]) -> Iterator[ReadinessTarget]:
    """Yield port 53 of this edge's host, for zones without glue, and NAT without hairpinning."""
    if listen and config.zones:
        host, _ = split(listen[0])
        probe = name_server_target(min(config.zones), LOOPBACK.get(host, host), "TCP")
        yield ReadinessTarget(f"port 53 of {edge}", ("dns", edge), probe, scope=edge)


def at_each(target: ProbeTarget, addresses: Collection[str]) -> list[ProbeTarget]:
    """Return a probe for each address, or the target itself if there is none."""
    return [replace(target, addresses=(address,)) for address in addresses] or [target]


async def probe_once(
    precheck: ServerPreCheck, targets: Collection[ReadinessTarget]
) -> list[TargetResult]:
    """Return the results within ROUND_MAX_S, except where this host has no route."""

    async def probe(index: int, target: ReadinessTarget) -> ProbeResult:
        try:
            async with asyncio.timeout(ROUND_MAX_S):
                await asyncio.sleep(index * min(1 / RATE_MAX, SPREAD_MAX_S / len(targets)))
                return await precheck.probe(target.probe)
        except TimeoutError:
            return ProbeResult(False, "no response")

    results = await asyncio.gather(*starmap(probe, enumerate(targets)))
    return [
        _described(target, result)
        for target, result in zip(targets, results, strict=True)
        if not result.lacks_route
    ]


def _described(target: ReadinessTarget, result: ProbeResult) -> TargetResult:
    probe = target.probe
    definition = repr((target.subject, probe.url, probe.check, probe.tls))
    if target.region is None and target.scope:  # it follows the revision that the edge uses
        definition = target.text
    return TargetResult(
        id=sha256(definition.encode()).hexdigest()[:16],
        finding=ConfigFinding.of("unreachable", *target.subject, text="").name,
        target=target.text,
        region=target.region,
        scope=target.scope,
        ok=result.ok,
        reason=result.reason,
        has_replied=result.has_replied,
    )
