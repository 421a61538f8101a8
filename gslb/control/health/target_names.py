"""Periodically resolves the host names in regions' targets and in ALIAS records.

Their last good addresses are saved across restarts.
"""

import asyncio
import ipaddress
import logging
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from functools import partial
from urllib.parse import urlsplit

from gslb.balancer.own_address import is_loopback, is_own_address
from gslb.common.events import emit
from gslb.common.json_documents import JsonObject, json_fields
from gslb.common.resolver import dns64
from gslb.common.resolver.client import NoReply, lookup, system_resolvers
from gslb.common.resolver.dns_query import DnsReply
from gslb.common.resolver.names import ADDRESSES_MAX, ResolvedName, renewed, restored
from gslb.common.tasks import keep_running
from gslb.config.schema.config import Config
from gslb.control.health.responses import ResolvedTarget, TargetNamesSection
from gslb.control.plans.component import Plans
from gslb.edge.dns.aliases import alias_targets, host_names, unproven_aliases, unproven_services
from gslb.errors import ConfigProblem
from gslb.http.client_address import parse_address
from gslb.model import TTL_MAX_S, Plan, Region, RegionAddresses, Service
from gslb.model.problems import Problem, Subject
from gslb.model.units import port_of
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext

RETRY_S = 5.0  # the time until the next lookup after a failure
PAUSE_MAX_S = 300.0  # the longest time between two lookups, even if the TTL is longer
SAVE_INTERVAL_S = 600.0  # how often the time of the last good reply is saved, for the next start
UNUSED_NAMES_MAX = 1000  # names of earlier Plans whose addresses are kept, for a rollback
UNRESOLVED_S = 600.0  # a region's target without a good reply for this time is a problem

log = logging.getLogger("gslb.control")


class TargetNames(Component):
    """Keeps the addresses of the host names in a node's Plan up to date.

    Each name has a task that resolves it again when its TTL expires. If a lookup fails, the last
    good addresses are kept. `addresses` and `aliases` return the results without any I/O.
    """

    def __init__(
        self, context: NodeContext, plans: Plans, looked_up: Callable[[str], None]
    ) -> None:
        """`looked_up` is called with a name after each lookup."""
        self._context = context
        self._plans = plans
        self._on_lookup = looked_up
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._aliases: set[str] = set()
        self._region_names: set[str] = set()
        # Results for names that only earlier Plans or the next one use. The newest comes last.
        self._unused_names: dict[str, ResolvedName] = {}
        self._saved_at = 0.0
        self.known: dict[str, ResolvedName] = {}  # results for the names of the current Plan
        self.nat64_prefix: ipaddress.IPv6Network | None = None  # known if a resolver does DNS64
        context.directory.restore("targets", self._restore)

    def _restore(self, saved: JsonObject) -> None:
        self.known = {name: restored(entry) for name, entry in saved.items()}

    def configure(self, plan: Plan) -> None:
        """Start resolving the names of a new Plan, and stop resolving those that it lacks."""
        self._aliases = alias_targets(plan) if self._context.role == "edge" else set()
        self._region_names = {name for region in plan.regions.values() for name in region.names}
        names = self._region_names | self._aliases
        for name in self._tasks.keys() - names:
            self._tasks.pop(name).cancel()
        cached = self._unused_names | self.known
        self.known = {name: cached.get(name, ResolvedName()) for name in sorted(names)}
        unused = [
            (name, resolved)
            for name, resolved in cached.items()
            if name not in names and resolved.at
        ]
        self._unused_names = dict(unused[-UNUSED_NAMES_MAX:])
        for name in names - self._tasks.keys():
            self._tasks[name] = keep_running(
                f"the addresses of {name}", partial(self._keep_resolving, name)
            )

    async def stop(self) -> None:
        for task in self._tasks.values():
            task.cancel()

    async def resolve_new(self, config: Config) -> list[ConfigProblem]:
        """Resolve the new host names of a configuration before it is applied.

        Returns:
            A problem for each new ALIAS and each service that would have no address.
        """
        if self._context.role != "edge":
            return []
        old = self._plans.plan
        new = await self._plans.draft(config)
        aliases = unproven_aliases(old, new)
        services = unproven_services(old, new)
        names = {name for region in new.regions.values() for name in region.names}
        names -= self._region_names
        names |= {name for service in services.values() for name in host_names(service)}
        names |= {alias.target for alias in aliases if alias.is_outside}
        resolved = await self._resolve_ahead(sorted(names), config, new)

        failures = []
        for alias in aliases:
            reason = "it has no address in our zones"
            if alias.is_outside:
                reason = resolved[alias.target].problem
            if reason:
                text = f"the target {alias.target} of its new ALIAS can't be resolved: {reason}"
                failures.append((alias.owner, text))
        for name, service in services.items():
            if reason := self._no_address_reason(service, resolved):
                failures.append((name, f"it would have no address: {reason}"))
        folder = str(self._context.config_directory)
        remedy = "correct it, or reload when it can be resolved"
        return [ConfigProblem(folder, 0, name, text, remedy) for name, text in failures]

    async def _resolve_ahead(
        self, names: list[str], config: Config, plan: Plan
    ) -> dict[str, ResolvedName]:
        """Resolve names, and cache their addresses for the next Plan.

        Returns:
            The results of these lookups alone, without addresses from earlier ones.
        """
        results = {}
        all_replies = await asyncio.gather(*(self._look_up(name, config, plan) for name in names))
        for name, replies in zip(names, all_replies, strict=True):
            results[name] = renewed(ResolvedName(), replies, time.time())
            cache = self.known if name in self.known else self._unused_names
            if results[name].at or name in cache:
                cache[name] = renewed(cache.get(name, ResolvedName()), replies, time.time())
        if names:
            self._save()
        return results

    def _no_address_reason(self, service: Service, resolved: Mapping[str, ResolvedName]) -> str:
        """Return why the host names of a service's regions yield no address; "" if they do."""
        for region in service.regions:
            addresses = self._addresses_of(region, (resolved[name] for name in region.names))
            if addresses.ipv4 or (addresses.ipv6 and service.has(6)):
                return ""
        unusable = "it has no address that clients can use"
        return "; ".join(
            f"{name}: {resolved[name].problem or unusable}" for name in sorted(host_names(service))
        )

    async def _keep_resolving(self, name: str) -> None:
        """Resolve one name repeatedly, and log and save the changes of its addresses."""
        while True:
            replies = await self._look_up(name, self._plans.config, self._plans.plan)
            previous = self.known[name]
            current = renewed(previous, replies, time.time())
            self.known[name] = current
            has_changed = (current.ipv4, current.ipv6) != (previous.ipv4, previous.ipv6)
            if current.problem and current.problem != previous.problem:
                text = f"the target {name} can't be resolved"
                if current.ipv4 or current.ipv6:
                    limit = "" if name in self._aliases else " for a day"
                    text += f"; its last known addresses stay in use{limit}"
                emit(log, "target", name, "unresolved", text, reason=current.problem)
            elif has_changed:
                addresses = [*current.ipv4, *current.ipv6]
                text = f"the target {name} has new addresses"
                emit(log, "target", name, "resolved", text, level=logging.INFO, addresses=addresses)
            if has_changed or time.monotonic() - self._saved_at >= SAVE_INTERVAL_S:
                self._save()
            self._on_lookup(name)
            await asyncio.sleep(RETRY_S if current.problem else min(current.ttl_s, PAUSE_MAX_S))

    async def _look_up(self, name: str, config: Config, plan: Plan) -> dict[str, DnsReply | str]:
        ipv4, ipv6 = await asyncio.gather(
            _query(name, "A", config, plan), _query(name, "AAAA", config, plan)
        )
        if isinstance(ipv6, DnsReply) and ipv6.addresses:
            ipv6 = await self._without_synthesized(ipv6)
        return {"A": ipv4, "AAAA": ipv6}

    async def _without_synthesized(self, ipv6: DnsReply) -> DnsReply:
        """Remove the records of DNS64 from a reply."""
        try:
            # Ask the same resolver, because the others may not do DNS64.
            reply = await lookup([ipv6.resolver], dns64.IPV4_ONLY_NAME, "AAAA")
            prefixes = dns64.find_prefixes(reply.addresses)
        except NoReply:  # internal resolvers often refuse that name
            prefixes = {self.nat64_prefix} if self.nat64_prefix else set()

        if prefixes:
            self.nat64_prefix = min(prefixes)
        elif ipaddress.IPv6Address(ipv6.addresses[0]) in dns64.WELL_KNOWN_PREFIX:
            self.nat64_prefix = self.nat64_prefix or dns64.WELL_KNOWN_PREFIX
        return replace(ipv6, addresses=dns64.native_addresses(ipv6.addresses, prefixes))

    def _save(self) -> None:
        self._saved_at = time.monotonic()
        cached = self._unused_names | self.known
        self._context.directory.save(
            "targets",
            {name: json_fields(resolved) for name, resolved in cached.items() if resolved.at},
        )

    # Addresses

    def addresses(self, region: Region) -> RegionAddresses:
        """Return a region's static addresses, and the usable addresses of its host names."""
        return self._addresses_of(region, map(self._last_result, region.names))

    def _addresses_of(self, region: Region, names: Iterable[ResolvedName]) -> RegionAddresses:
        now = time.time()
        ipv4: list[str] = []
        ipv6: list[str] = []
        ttl_s = TTL_MAX_S
        for resolved in names:
            if resolved.usable(now):
                ipv4 += [address for address in resolved.ipv4 if self._is_usable(address, region)]
                ipv6 += [address for address in resolved.ipv6 if self._is_usable(address, region)]
                ttl_s = min(ttl_s, resolved.ttl_s)
        return RegionAddresses(
            (*region.ipv4, *ipv4[:ADDRESSES_MAX]), (*region.ipv6, *ipv6[:ADDRESSES_MAX]), ttl_s
        )

    def aliases(self) -> dict[str, RegionAddresses]:
        """Return `Status.aliases`: the last good addresses of the ALIAS targets.

        They are used however old they are, because there is no other source for them.
        """
        return self.alias_addresses(self._aliases)

    def alias_addresses(self, names: Iterable[str]) -> dict[str, RegionAddresses]:
        """Like `aliases`, for any targets of the current Plan or the next one."""
        targets = {name: self._last_result(name) for name in names}
        return {
            name: RegionAddresses(resolved.ipv4, resolved.ipv6, resolved.ttl_s)
            for name, resolved in targets.items()
            if resolved.at
        }

    def _last_result(self, name: str) -> ResolvedName:
        return self.known.get(name) or self._unused_names.get(name) or ResolvedName()

    def _is_usable(self, address: str, region: Region) -> bool:
        """Return whether clients can use an address.

        It must not be this node itself or link-local, and may be a loopback address only if the
        region's `url` is one, too.
        """
        url = urlsplit(region.url)
        parsed = parse_address(address)
        if parsed is None or parsed.is_link_local:
            return False
        port = port_of(url)
        is_local = is_loopback(address) and not is_loopback(url.hostname or "")
        is_this_node = is_own_address(address, port, self._plans.own_addresses)
        return not (is_local or is_this_node or parsed.is_unspecified or parsed.is_multicast)

    def problem(self, region: Region) -> str:
        """Return why the host names of a region can't be resolved now; "" if they can."""
        names = [(name, self.known.get(name, ResolvedName())) for name in region.names]
        return "; ".join(
            f"{name}: {resolved.problem}" for name, resolved in names if resolved.problem
        )

    # For operators

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        """Report the names that can't be resolved."""
        for name, resolved in self.known.items():
            is_outdated = resolved.at and time.time() - resolved.at > UNRESOLVED_S
            affects_region = name in self._region_names and resolved.problem and is_outdated
            affects_alias = name in self._aliases and resolved.has_failed
            if not (affects_region or affects_alias):
                continue
            headline = f"The target {name} can't be resolved at {{nodes}}"
            if resolved.at:
                details = (resolved.problem, "its last known addresses are in use")
                yield Problem("target_unresolved", Subject(aspect=name), headline, details)
            else:
                details = (resolved.problem, "its ALIAS records have no address")
                yield Problem("target_unresolved", Subject(aspect=name), headline, details, "page")

    def describe(self) -> TargetNamesSection:
        targets = {
            name: ResolvedTarget((*resolved.ipv4, *resolved.ipv6), resolved.problem)
            for name, resolved in self.known.items()
        }
        return TargetNamesSection(targets)


async def _query(name: str, kind: str, config: Config, plan: Plan) -> DnsReply | str:
    """Return the reply to a query for the record type `kind`, or an error message."""
    try:
        reply = await lookup(config.probe.resolvers or system_resolvers(), name, kind)
    except NoReply as error:
        return str(error)
    service = next((alias for alias in reply.aliases if alias in plan.services), "")
    if service:
        return f"it points back to the service {service}: write the name of the region's balancer"
    return reply
