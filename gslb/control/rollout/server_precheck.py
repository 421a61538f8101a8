"""Checks the servers of a new configuration before it is applied.

A region node refuses a configuration that would leave clients without servers. Envoy calls this
"warming", and does it before it uses a new cluster. An edge does the same with regions.

For example, a revision changes the port of the pool web in dublin from 8080 to 8008. The node probes
the servers at 8008, and none answers. It then probes those at 8080 again. If they answer, the change is
to blame, which is the finding `no-servers/dublin/web`. If they don't, clients have nothing to lose,
and there is no finding: an outage must not block the changes that might end it.
"""

import asyncio
import contextlib
import logging
import math
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from gslb.balancer.availability import by_pool, eligible
from gslb.balancer.own_address import is_loopback
from gslb.common.resolver.client import NoReply
from gslb.config.schema.config import Config
from gslb.config.schema.region import RegionFile
from gslb.control.health.prober_process import RemoteProber
from gslb.control.health.probes import Probes
from gslb.control.health.region_monitor import region_target
from gslb.control.health.servers.targets import server_targets
from gslb.control.plans.component import Plans
from gslb.control.rollout.empty_pools import lost_pools
from gslb.control.rollout.sign_on_check import SignOnCheck
from gslb.errors import KubernetesError, TlsError
from gslb.health.check import CHECKS, ProbeResult
from gslb.health.probing.prober import Prober
from gslb.health.probing.probes import ProbeTarget
from gslb.health.probing.timeout import DEFAULT_MAX_S
from gslb.health.regions.probe_options import ProbeOptions
from gslb.health.tracker import Tracker
from gslb.http.tls.material import TlsSecrets
from gslb.model import UNIX, HealthCheck, Plan, Pool, Server, ServerKey, ServerTls, State
from gslb.model.findings import ConfigFinding
from gslb.runtime.context import NodeContext
from gslb.runtime.publisher import Publisher
from gslb.runtime.sockets import is_local, split
lazy from gslb.control.balancing.servers.discovery import resolve
lazy from gslb.http.tls.loader import read_authorities, read_pair

# A server must pass its check within this time, unless its failures decide sooner.
PROBING_MAX_S = 10.0
LISTED_MAX = 20  # pools in a message
_PROBE_OPTIONS = ProbeOptions(timeout_s=DEFAULT_MAX_S)

log = logging.getLogger("gslb.control")


class ServerPreCheck:
    """Finds out whether clients would still have servers with another configuration.

    Before a reload, `findings` probes the servers of the new configuration. Some mistakes only show
    once it is in use, so the rollout also calls `watch` when it applies the configuration, and then
    polls `lost_servers` to decide whether to go back.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        publisher: Publisher,
        prober: Prober | RemoteProber,
    ) -> None:
        self._prober = prober
        self._context = context
        self._plans = plans
        self._publisher = publisher
        self.sign_on = SignOnCheck(self.probe, lambda: publisher.status)
        # The dead pools that were already compared with the previous configuration.
        self._compared_dead_pools: Collection[str] = ()

    async def findings(self, config: Config) -> list[ConfigFinding]:
        """Find out whether clients would lose this node, or their last server, with `config`.

        A region node also checks that a new `auth.forward` refuses a request without a login.
        At an edge, it checks that no region that is up would go down. Only what changes is probed,
        so most reloads wait for nothing.
        """
        check = self._check_regions if self._context.role == "edge" else self._check_pools
        return [*self._check_addresses(config), *await check(config)]

    def unusable_addresses(self, config: Config) -> Sequence[str]:
        """Return the new addresses of DNS or of the listeners, if none that the host has is left."""

        def exists(address: str) -> bool:
            return address.startswith(UNIX) or is_local(split(address)[0])

        for old, new in self._client_addresses(config):
            if new and any(map(exists, old)) and not any(map(exists, new)):
                return new
        return ()

    def _client_addresses(self, config: Config) -> Iterable[tuple[Sequence[str], Sequence[str]]]:
        """Yield the active and the new addresses of DNS, and then those of the listeners."""
        old = self._context.settings(self._plans.config)
        new = self._context.settings(config)
        yield old.dns_listen, new.dns_listen
        yield [each.address for each in old.listeners], [each.address for each in new.listeners]

    def _check_addresses(self, config: Config) -> Iterator[ConfigFinding]:
        """Find new addresses with which a node would start, but get no clients."""

        def hosts(of: Config) -> set[str]:
            settings = self._context.settings(of)
            listen = [settings.admin, *settings.dns_listen]
            listen += [listener.address for listener in settings.listeners]
            return {split(address)[0] for address in listen if not address.startswith(UNIX)}

        def is_public(addresses: Sequence[str]) -> bool:
            return any(
                not (each.startswith(UNIX) or is_loopback(split(each)[0])) for each in addresses
            )

        for old, new in self._client_addresses(config):
            if new and is_public(old) and not is_public(new):
                text = f"listen: only this host can reach {', '.join(new)}"
                yield ConfigFinding.of("only-loopback", new[0], text=text)
        for host in sorted(hosts(config) - hosts(self._plans.config)):
            if not is_local(host):
                text = f"listen: this machine doesn't have the address {host}"
                yield ConfigFinding.of("missing-address", host, text=text)

    async def _check_pools(self, config: Config) -> list[ConfigFinding]:
        old = self._plans.plan
        new = await self._plans.draft(config)
        dead = self._dead_pools()
        unchanged = set(map(_check_inputs, _pools(old)))
        changed = []
        initial_servers = {}
        for drafted in _pools(new):
            if _check_inputs(drafted) not in unchanged:
                pool = await _with_discovered(drafted)
                changed.append(pool)
                if pool.discovery is not None and not drafted.servers:
                    initial_servers[pool.discovery] = pool.servers
        self._plans.set_initial_servers(initial_servers)

        failing = dict.fromkeys(dead - {pool.name for pool in changed}, "its servers are down")
        failing |= await self._probe_pools(changed)
        pools = {pool.name: pool for pool in (*_pools(new), *changed)}
        return [
            *await self._find_lost_pools(old, dead, new, failing),
            *await self.sign_on.findings(old, new, pools),
        ]

    async def _check_regions(self, config: Config) -> list[ConfigFinding]:
        """Find regions that are up, but fail with the probes of `config`, as after a typo."""
        before = self._plans.config.regions
        states = self._publisher.status.regions
        changed = [
            name
            for name in config.regions.keys() & before.keys() & states.keys()
            if states[name].state is State.UP
            and _probe_settings(config.regions[name]) != _probe_settings(before[name])
        ]
        if not changed:
            return []
        plan = await self._plans.draft(config)
        targets = [region_target(config, plan, name, _PROBE_OPTIONS) for name in changed]
        for index, name in enumerate(changed):
            rule = config.regions[name].check
            region = plan.regions[name]
            if config.regions[name].is_probed_by_address:
                own = (*region.ipv4, *region.ipv6)
                addresses = (rule.address,) if rule is not None and rule.address else own
                targets[index] = replace(targets[index], addresses=addresses)
        results = await asyncio.gather(*map(self.probe, targets))
        return [
            ConfigFinding.of(
                "region-down",
                name,
                text=f"region {name}: it is up, but not with this configuration: {result.reason}",
            )
            for name, result in zip(changed, results, strict=True)
            if not result.ok
        ]

    async def probe(self, target: ProbeTarget) -> ProbeResult:
        """Probe a target of any configuration, and once more if that fails."""
        if target.tls is not None:
            self._load_keys([target.tls])
        first = await self._prober.probe(target)
        return first if first.ok else await self._prober.probe(target)

    def _load_keys(self, settings: Collection[ServerTls]) -> None:
        """Give the prober the certificates and CAs that only the new configuration has."""
        needed = _read_keys(settings)
        loaded = self._prober.keys
        if (
            needed.pairs.keys() - loaded.pairs.keys()
            or needed.authorities.keys() - loaded.authorities.keys()
        ):
            self._prober.certify(
                TlsSecrets(
                    {**needed.pairs, **loaded.pairs}, {**needed.authorities, **loaded.authorities}
                )
            )

    # During a trial

    def watch(self) -> None:
        """Start to watch the servers, just before a new configuration is applied."""
        self._compared_dead_pools = ()

    async def lost_servers(self) -> list[ConfigFinding]:
        """Return why clients have lost their last server with the new configuration.

        The result is empty if the confirmed configuration has no server for them either, since then
        the change is not to blame.

        Raises:
            ConfigError: The confirmed configuration can't be loaded.
        """
        dead = self._dead_pools()
        if dead <= set(self._compared_dead_pools):
            return []
        self._compared_dead_pools = dead
        confirmed, _ = await self._plans.read(self._plans.revisions.confirmed)
        old = await self._plans.draft(confirmed)
        current = self._plans.plan
        # A pool that is new may not have found its servers yet.
        pools = [await _with_discovered(pool) for pool in _pools(current) if pool.name in dead]
        return await self._find_lost_pools(old, (), current, await self._probe_pools(pools))

    async def _find_lost_pools(
        self, old: Plan, dead: Collection[str], new: Plan, failing: Mapping[str, str]
    ) -> list[ConfigFinding]:
        """Report the pools that leave clients without a server in `new`, but not in `old`.

        `dead` and `failing` are the pools of `old` and of `new` that are known to have no server.
        The servers of `old` are probed again, since they may really have died meanwhile.
        """
        if not lost_pools(old, new, dead, failing):
            return []
        lost = lost_pools(old, new, {*dead, *await self._probe_pools(_pools(old))}, failing)
        if not lost:
            log.info(
                "the servers of %s are down with the previous configuration, too",
                ", ".join(sorted(failing)[:LISTED_MAX]),
            )
        text = "with this configuration, clients have no server"
        region = self._context.region  # all regions read the same files
        return [
            ConfigFinding.of(
                "no-servers", region, name, text=f"pool {name} in {region}: {text}: {failing[name]}"
            )
            for name in lost
        ]

    async def _probe_pools(self, pools: Iterable[Pool]) -> dict[str, str]:
        """Probe pools, and return those in which too few servers pass, with the last error."""
        checked = [_with_check(pool) for pool in pools]
        failing = {pool.name: "it has no servers" for pool in checked}
        # For each pool without a result yet: how many more of its servers must pass.
        passes_needed = {pool.name: _servers_needed(pool) for pool in checked if pool.servers}
        # For each pool: how many of its servers have no result yet, and so may still pass.
        undecided_servers = {pool.name: len(pool.servers) for pool in checked}
        trackers: dict[Hashable, Tracker] = {
            str(ServerKey(pool.name, server.id)): Tracker(1, (server.health or health).fall)
            for pool in checked
            if (health := pool.health) is not None
            for server in pool.servers
        }
        done = asyncio.Event()

        def on_result(key: Hashable, result: ProbeResult, now: float) -> None:
            pool, server = ServerKey.parse(str(key))
            before = trackers[key].state
            after = trackers[key].observe(result.ok, now)
            if pool in passes_needed:
                if after is State.UP:
                    passes_needed[pool] -= 1
                if before is State.UNKNOWN and after is not None:
                    undecided_servers[pool] -= 1
                if not result.ok:
                    failing[pool] = f"{server}: {result.reason}"
                if passes_needed[pool] <= 0:
                    del failing[pool]
                if passes_needed[pool] <= 0 or undecided_servers[pool] < passes_needed[pool]:
                    del passes_needed[pool]
            if not passes_needed:
                done.set()

        if trackers:
            self._load_keys([tls for pool in checked for tls in pool.configured_tls])
            probes = Probes(on_result, changing=lambda _: True, probe=self._prober.probe)
            probes.set_targets(server_targets(checked))
            await probes.run()
            try:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(PROBING_MAX_S):
                        await done.wait()
            finally:
                await probes.stop()
        return failing

    def _dead_pools(self) -> set[str]:
        """Return the active pools that have no usable server, or too few."""
        states = by_pool(self._publisher.status.servers)
        dead = set()
        for pool in _pools(self._plans.plan):
            # The other pools have all their servers.
            if pool.name in states or not any(server.weight for server in pool.servers):
                eligibility = eligible(pool, states[pool.name], {})
                if not eligibility.available or not eligibility.servers:
                    dead.add(pool.name)
        return dead


async def _with_discovered(pool: Pool) -> Pool:
    """Return the pool; if it has no servers yet, with those that discovery finds."""
    if pool.servers or pool.discovery is None:
        return pool
    with contextlib.suppress(NoReply, KubernetesError):
        servers, _ = await resolve(pool.discovery)
        return replace(pool, servers=servers)
    return pool


def _pools(plan: Plan) -> Collection[Pool]:
    return plan.balancer.pools.values() if plan.balancer is not None else ()


def _check_inputs(pool: Pool) -> Hashable:
    """Return all that decides whether the servers of a pool pass their checks."""
    servers = frozenset(_usable_servers(pool))
    return pool.name, servers, pool.health, pool.tls, pool.proxy_protocol, pool.client_scheme


def _usable_servers(pool: Pool) -> Iterable[Server]:
    """Yield the servers that can get requests, reduced to what matters for their checks."""
    return (
        Server(server.id, server.host, server.port, protocol=server.protocol, health=server.health)
        for server in pool.servers
        if server.weight > 0 and not server.draining
    )


def _with_check(pool: Pool) -> Pool:
    """Return the pool with the servers that can get requests, and at least a TCP check."""
    return replace(
        pool,
        health=pool.health or HealthCheck(CHECKS.get("tcp")()),
        servers=tuple(_usable_servers(pool)),
    )


def _servers_needed(pool: Pool) -> int:
    """Return how many servers must be up for clients to be served."""
    if pool.panic == "fail":
        return max(1, math.ceil(pool.panic_threshold * len(pool.servers)))
    return 1


def _probe_settings(region: RegionFile) -> tuple[object, ...]:
    """Return the settings that decide where and how a region is probed."""
    return region.url, region.addresses, region.targets, region.check


def _read_keys(settings: Collection[ServerTls]) -> TlsSecrets:
    """Load the certificates and CAs of these settings. If one can't be read, its checks fail."""
    if not any(tls.pair or tls.ca for tls in settings):
        return TlsSecrets()
    pairs = {}
    authorities = {}
    for tls in settings:
        with contextlib.suppress(TlsError):
            if tls.pair is not None:
                pairs[tls.pair] = read_pair(tls.pair)
            if tls.ca:
                authorities[tls.ca] = read_authorities(tls.ca).pem
    return TlsSecrets(pairs, authorities)
