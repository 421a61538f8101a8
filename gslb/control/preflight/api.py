"""The endpoints for the checks before a drill.

The command can't find these facts itself. Only a node has the Redis URLs, the probes' CAs and the
recent clients, and the operator's machine may reach neither the regions nor the name servers.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from typing import cast
from urllib.parse import urlsplit

from pydantic import Field

from gslb.admin.api import PREFLIGHT_PATH, PREFLIGHT_PROBES_PATH
from gslb.admin.handlers import Operations
from gslb.admin.request_schema import ChangeQuery
from gslb.common.resolver.client import NoReply, system_resolvers
from gslb.common.resolver.referral import referral_mismatches
from gslb.config.files.zone_names import nameservers, zone_of
from gslb.config.schema.cluster import StateSection
from gslb.config.schema.config import Config
from gslb.control.dns.dnssec.keys import PARALLEL_ZONES_MAX
from gslb.control.dns.dnssec.queries import KeyQueries, is_local_edge
from gslb.control.health.service_monitor import ServiceMonitor, service_target
from gslb.control.plans.component import Plans
from gslb.control.plans.plan_comparison import locator_of
from gslb.control.preflight.models import PROBES_MAX, TakeoverFacts, ZoneServers
from gslb.control.preflight.takeover import public_tcp_listeners, requested_hosts, takeovers
from gslb.control.rollout.models import ProbeRound
from gslb.control.rollout.readiness_probes import ReadinessTarget, at_each, probe_once
from gslb.control.rollout.server_precheck import ServerPreCheck
from gslb.errors import ChangeRefused
from gslb.health.check import Check, CheckRule
from gslb.health.checks.tcp import TcpCheck
from gslb.health.probing.probes import ProbeTarget
from gslb.health.services.probes import service_probe
from gslb.http.request import host_name
from gslb.model import Leadership
from gslb.model.redis_url import parse_redis_url
from gslb.model.units import host_port
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext

PAGE_TIMEOUT_S = 5.0  # a page may be much slower than a health check
ZONES_MAX_S = 25.0  # zones that take longer are reported as not checked


class PreflightQuery(ChangeQuery):
    """The parameters of `POST /preflight`."""

    region: str = Field(description="the region that would be lost")


class PreflightProbesQuery(ChangeQuery):
    """The parameters of `POST /preflight/probes`."""

    targets: str = Field(
        description="each as `region/service/host` or `region:port`, separated by commas"
    )


class PreflightApi(Component):
    """Collects facts about the loss of a region."""

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        services: ServiceMonitor,
        precheck: ServerPreCheck,
        leaders: Callable[[], Mapping[str, Leadership]],
    ) -> None:
        self._context = context
        self._plans = plans
        self._services = services
        self._precheck = precheck
        self._leaders = leaders

    def add_routes(self, api: Operations) -> None:
        # They change nothing, but a reader must not be able to make a node send requests.
        summary = "Find what would remain without a region"
        api.change("POST", PREFLIGHT_PATH, summary, self._facts, self._no_facts)
        summary = "Request the `drill.path` of services, or try TCP ports, once"
        api.change("POST", PREFLIGHT_PROBES_PATH, summary, self._probe, self._probe_nothing)

    def _no_facts(self) -> TakeoverFacts:
        return TakeoverFacts((), (), {})

    def _probe_nothing(self) -> ProbeRound:
        return ProbeRound()

    async def _facts(self, query: PreflightQuery) -> TakeoverFacts:
        config = self._plans.config
        plan = self._plans.plan
        if query.region not in plan.regions:
            raise ChangeRefused(f"unknown region {query.region!r}", 404, "region")
        recent = self._plans.recent.networks()
        leaders = dict(self._leaders())
        services = await self._plans.in_thread(
            lambda: list(takeovers(plan, locator_of(plan), recent, leaders, query.region))
        )
        zones = {zone for one in services if (zone := zone_of(one.name, config.zones))}
        servers = await self._zone_servers(config, sorted(zones))
        return TakeoverFacts(services, servers, _redis_hosts(config.state))

    async def _zone_servers(self, config: Config, zones: list[str]) -> list[ZoneServers]:
        found = {zone: _configured_servers(config, zone) for zone in zones}
        semaphore = asyncio.Semaphore(PARALLEL_ZONES_MAX)

        async def query(zone: str) -> None:
            async with semaphore:
                with contextlib.suppress(NoReply):
                    found[zone] = await _delegated_servers(config, zone)

        if not is_local_edge(self._context.dns_listen):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(ZONES_MAX_S):
                    await asyncio.gather(*map(query, zones))
        return list(found.values())

    async def _probe(self, query: PreflightProbesQuery) -> ProbeRound:
        names = query.targets.split(",")
        if len(names) > PROBES_MAX:
            raise ChangeRefused(f"at most {PROBES_MAX} targets are allowed", 400, "targets")
        targets: list[ReadinessTarget] = []
        for name in names:
            targets += self._page_targets(name) if "/" in name else self._port_targets(name)
        return ProbeRound(await probe_once(self._precheck, targets))

    def _port_targets(self, name: str) -> Iterator[ReadinessTarget]:
        """Yield a probe that only connects, for each address of a `region:port`."""
        config = self._plans.config
        plan = self._plans.plan
        region_name, _, port_text = name.partition(":")
        listeners = {one: public_tcp_listeners(config, plan, one) for one in plan.regions}
        ports = {str(port) for own in listeners.values() for _, port in own}
        if region_name not in listeners or port_text not in ports:
            raise ChangeRefused(f"unknown target {name!r}", 404, "targets")

        port = int(port_text)
        region = plan.regions[region_name]
        url = f"http://{host_port(urlsplit(region.url).hostname or '', port)}"
        check = cast("Check", TcpCheck())  # the registry adds its name
        target = ProbeTarget(check, url, 0, 0, PAGE_TIMEOUT_S, own_host=plan.own_host)
        # A listener may be only for a service that has an address of its own.
        of_services = {
            address
            for service in config.services.values()
            for address in service.addresses.get(region_name, ())
            if (address, port) in listeners[region_name]
        }
        for one in at_each(target, sorted(of_services) or self._services.destinations(region)):
            yield ReadinessTarget(one.host, (name, one.host), one, region_name, name)

    def _page_targets(self, name: str) -> Iterator[ReadinessTarget]:
        """Yield a probe for each address at which clients reach a `region/service/host`."""
        config = self._plans.config
        plan = self._plans.plan
        region_name, _, rest = name.partition("/")
        service_name, _, host = rest.partition("/")
        section = config.services.get(service_name)
        if (
            section is None
            or region_name not in section.regions
            or host not in requested_hosts(plan.services[service_name], section)
        ):
            raise ChangeRefused(f"unknown target {name!r}", 404, "targets")

        service = replace(plan.services[service_name], name=host_name(host), aliases=())
        region = next(one for one in service.regions if one.name == region_name)
        checks = section.check, config.regions[region_name].check
        ca = next((check.ca for check in checks if check and check.ca), config.probe.ca)
        probe = service_probe(service, region, CheckRule(section.drill.check()), config.probe, ca)
        target = replace(service_target(config, plan, region_name, probe), timeout_s=PAGE_TIMEOUT_S)
        if not probe.server_name:
            # Without TLS, an eavesdropper could use it to pass the access rules for this page.
            target = replace(target, token_suffix=None)

        addresses = self._services.destinations(replace(region, url=probe.url))
        for one in at_each(target, probe.addresses.all if probe.addresses else addresses):
            yield ReadinessTarget(one.host, (name, one.host), one, region_name, name)


def _configured_servers(config: Config, zone: str) -> ZoneServers:
    hosts = nameservers(config.zones[zone], zone)
    addresses = (address for host, glue in hosts.items() for address in glue or (host,))
    return ZoneServers(zone, None, dict.fromkeys(addresses))


async def _delegated_servers(config: Config, zone: str) -> ZoneServers:
    """Follow the parent's referral as a resolver does. Raises `NoReply` if there is none."""
    configured = nameservers(config.zones[zone], zone)
    queries = KeyQueries(zone, config.probe.resolvers or system_resolvers())
    views = list(filter(None, (await queries.parent_servers()).values()))
    if not views:
        raise NoReply("no server of the parent zone answers")

    # Take the best referral, because one of the parent's servers may lag behind.
    compared = (
        (view, list(referral_mismatches(configured, view.nameservers, view.glue))) for view in views
    )
    view, mismatches = min(compared, key=lambda pair: (not pair[0].nameservers, len(pair[1])))
    answers = await queries.answering(view.addresses(configured))
    return ZoneServers(zone, bool(view.nameservers), answers, list(map(str, mismatches)))


def _redis_hosts(state: StateSection) -> dict[str, list[str]]:
    urls = {"redis": state.redis, "sessions_redis": tuple(filter(None, [state.sessions_redis]))}
    return {
        key: [host for url in listed for host, _ in parse_redis_url(url).hosts]
        for key, listed in urls.items()
        if listed
    }
